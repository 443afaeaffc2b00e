package alarm

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
)

func TestConnectorAlarms(t *testing.T) {
	now := time.Now()
	running := connector.Run{State: connector.Running}
	for name, c := range map[string]struct {
		state connector.State
		want  []string
	}{
		"well":         {connector.State{Run: running, Counts: &connector.Counts{Dropped: 5}}, nil},
		"briefly down": {connector.State{Run: connector.Run{State: connector.Waiting, Since: now}}, nil},
		"rejecting":    {connector.State{Run: connector.Run{State: connector.Waiting, Since: now, Rejecting: true}}, []string{"warning connector_waiting"}},
		"paused":       {connector.State{Run: connector.Run{State: connector.Paused}, Backlog: 1, Oldest: now.Add(-time.Hour)}, []string{"warning connector_paused"}},
		"dropping":     {connector.State{Run: running, Refused: 1, Counts: &connector.Counts{LastDrop: now}}, []string{"warning connector_refused", "critical connector_dropping"}},
		"dropped once": {connector.State{Run: running, Counts: &connector.Counts{LastDrop: now.Add(-connectorDropAlarmPeriod)}}, nil},
	} {
		var got []string
		o := &api.Overview{At: now}
		o.Connectors = []connector.State{c.state}
		for _, a := range connectorAlarms(o) {
			got = append(got, a.Level+" "+a.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestConnectorAlarmForOneFailingMessage(t *testing.T) {
	for ahead, want := range map[int]string{0: "checking whether one message is the cause", 2: "has accepted 2 later messages"} {
		o := &api.Overview{At: time.Now()}
		o.Connectors = []connector.State{{Name: "robot", Run: connector.Run{
			State: connector.Waiting, Since: o.At.Add(-time.Minute), Problem: "errcode 40058", Checking: true, AcceptedAhead: ahead,
		}}}
		all := connectorAlarms(o)
		for _, part := range []string{want, "errcode 40058", "connector skip robot"} {
			if len(all) != 1 || !strings.Contains(all[0].Text, part) {
				t.Errorf("%+v does not say %q", all, part)
			}
		}
	}
}
