package fsm

import (
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const birthTopic = "spBv1.0/g/NBIRTH/n"

func sparkplugSink(filter string) *logpb.Item {
	item := sinkOf("spb", filter)
	item.GetConnectorPut().Births = true
	return item
}

func (r *tape) announce(topic, payload string) session.Pos {
	return r.admin("a", &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Qos: 1, Payload: []byte(payload)}}}).Pos
}

func (r *tape) wantBirth(topic string, before session.Pos, want string) {
	r.t.Helper()
	got := ""
	if err := r.store.Birth("spb", topic, before, func(_ session.Pos, payload []byte) { got = string(payload) }); err != nil || got != want {
		r.t.Errorf("the birth to %s before %d is %q, %v, want %q", topic, before, got, err, want)
	}
}

func goldenBirths(r *tape) {
	r.admin("a", sparkplugSink("spBv1.0/#"))
	r.announce(birthTopic, "born")
}

func TestBirthsAreFoundByPosition(t *testing.T) {
	const end = session.Pos(1 << 62)
	r := newTape(t)
	r.announce(birthTopic, "early")
	r.admin("a", sparkplugSink("spBv1.0/g/#"))
	var at []session.Pos
	for i := range 3 * spareBirths {
		at = append(at, r.announce(birthTopic, strconv.Itoa(i)))
	}
	for _, topic := range []string{"spBv1.0/other/NBIRTH/n", "spBv1.0/g/NDATA/n"} {
		r.announce(topic, "x")
		r.wantBirth(topic, end, "")
	}
	r.wantBirth(birthTopic[:len(birthTopic)-1], end, "")
	r.wantBirth(birthTopic, at[0], "")
	for i := range at {
		r.wantBirth(birthTopic, at[i]+1, strconv.Itoa(i)) // all may be needed while they wait
	}

	restarted, err := loadState(r.store.gen.Load().db, "a")
	if err != nil || restarted.connectors.births["spb"].bytes != r.store.state.connectors.births["spb"].bytes {
		t.Errorf("a restart counts the births differently: %v", err)
	}

	last := at[len(at)-1]
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Trim{Trim: &logpb.Trim{Reason: TrimTotalMessages, All: uint64(last)}}})
	r.announce(birthTopic, "new")
	r.wantBirth(birthTopic, at[2*spareBirths], "")
	r.wantBirth(birthTopic, at[2*spareBirths]+1, strconv.Itoa(2*spareBirths))

	// A birth is missed between two edits.
	r.admin("a", sparkplugSink("spBv1.0/other/#"))
	r.announce(birthTopic, "missed")
	r.admin("a", sparkplugSink("spBv1.0/#"))
	r.wantBirth(birthTopic, end, "")
	r.wantBirth(birthTopic, last+1, strconv.Itoa(len(at)-1))

	r.admin("a", removalOf("spb"))
	r.wantBirth(birthTopic, last+1, "")
}
