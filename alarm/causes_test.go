package alarm

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestCauseIsAboutTheNamedQueue(t *testing.T) {
	const waiting = "connector_waiting"
	space := func(id fsm.QueueID, shared ...fsm.QueueID) api.Alarm {
		s := SpaceShortage{Used: 9, Limit: 10, Queue: &fsm.LargeQueue{ID: id, Held: fsm.SessionSet{Client: id.Session}}}
		for _, other := range shared {
			s.Shared = &SharedBacklog{Count: 2, Named: []fsm.QueueHolder{{ID: id}, {ID: other}}}
		}
		return s.alarm(nil)
	}
	refusing := func(queue string) api.Alarm { return refusingAlarms(fsm.FullQueues{queue: ""})[0] }
	naming := func(kind, name string) api.Alarm { return api.Alarm{Kind: kind, Count: 1, Devices: []string{name}} }
	others := []api.Alarm{
		{Kind: shareStalled, About: "$acme:pool"}, {Kind: waiting, About: "archive"}, naming(consumerGone, "erp"), naming(shareFailing, "$share/resize/images"),
	}
	for name, c := range map[string]struct {
		effect api.Alarm
		want   string
	}{
		"the connector refuses":          {refusing("$connect/archive"), waiting},
		"it refuses one tenant":          {refusing("$tenant/acme/$connect/archive"), waiting},
		"another connector refuses":      {refusing("$connect/db"), ""},
		"the group refuses":              {refusing("$share/$acme:pool/jobs/#"), shareStalled},
		"the park's group of that name":  {refusing("$share/pool/jobs/#"), ""},
		"the connector takes the space":  {space(fsm.QueueID{Connector: "archive"}), waiting},
		"its refused messages do":        {space(fsm.QueueID{Connector: "archive", Refused: true}), ""},
		"the group does":                 {space(fsm.QueueID{Group: "$acme:pool"}), shareStalled},
		"the consumer does":              {space(fsm.QueueID{Session: "erp"}), consumerGone},
		"a session named like the queue": {space(fsm.QueueID{Session: "archive"}), ""},
		"many sessions do":               {space(fsm.QueueID{}), ""},
		"a session and the connector do": {space(fsm.QueueID{Session: "tablet"}, fsm.QueueID{Connector: "archive"}), waiting},
		"a session is nearly full":       {naming(queueNearLimit, "tablet"), ""},
		"a session loses messages":       {naming(messagesDropped, "tablet"), ""},
		"the group loses messages":       {naming(messagesDropped, "$share/$acme:pool/jobs/#"), shareStalled},
		"the failing group stalls":       {api.Alarm{Kind: shareStalled, About: "resize"}, shareFailing},
		"another group stalls":           {api.Alarm{Kind: shareStalled, About: "mail"}, ""},
	} {
		c.effect.Level = api.AlarmCritical // It stays the first.
		all := slices.Concat([]api.Alarm{c.effect}, others)
		if sortAndGroup(all); all[0].CausedBy != c.want {
			t.Errorf("%s: the cause is %q, want %q", name, all[0].CausedBy, c.want)
		}
	}
}
