package fsm

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// receiver is a client's session with a queue of what the client itself has sent.
type receiver struct {
	*tape
	epoch uint64
}

func newReceiver(r *tape) *receiver {
	_, e := r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
	r.subscribe("a", "c", e, 2, "#")
	return &receiver{r, e}
}

// again is the client that comes back.
func (r *receiver) again() {
	_, r.epoch = r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
}

// send publishes with QoS 2 and reports whether that was taken for a new message.
func (r *receiver) send(id uint32, topic, payload string) bool {
	r.t.Helper()
	res := r.admin("a", &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: "c", Epoch: r.epoch, Topic: topic, Payload: []byte(payload), Qos: 2, PacketId: id,
	}}})
	if res.Err != nil {
		r.t.Fatal(res.Err)
	}
	return !res.Duplicate
}

// A device that lost its state begins its packet ids anew, while its session still has
// those of before.
func TestPacketIDUsedAnew(t *testing.T) {
	r := newReceiver(newTape(t))
	r.send(5, "t", "A")
	r.again()
	for _, s := range []struct {
		topic, payload string
		isNew          bool
	}{
		{"t", "A", false}, // whoever sends again after the loss of a connection
		{"t", "B", true},
		{"t", "B", false},
		{"u", "B", true},
		{"u", "B", false},
		{"uB", "", true}, // other names, same bytes
	} {
		if got := r.send(5, s.topic, s.payload); got != s.isNew {
			t.Errorf("%s %q: new %v, want %v", s.topic, s.payload, got, s.isNew)
		}
	}
	equal(t, "queue", r.queue("c", 0), []string{"A", "B", "B", ""})
	r.reopen()
	if r.send(5, "uB", "") {
		t.Error("a message is taken twice after a restart")
	}
	if !r.send(5, "t", "A") {
		t.Error("a message is lost after a restart")
	}
}

// What was received before the cluster was upgraded is known by its packet id alone.
func TestPacketIDFromBeforeTheUpgrade(t *testing.T) {
	old := newTape(t)
	old.level = levelHandover - 1
	old.up("a")
	old.up("b")
	r := newReceiver(old)
	r.send(5, "t", "A")
	if r.send(5, "t", "B") {
		t.Error("an old log has another outcome")
	}
	old.level = levelHandover
	old.up("a")
	old.up("b")
	r.again()
	if r.send(5, "t", "A") {
		t.Error("a message is taken twice over the upgrade")
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Rel{Rel: &logpb.Rel{Client: "c", Epoch: r.epoch, PacketId: 5}}})
	if !r.send(5, "t", "B") || r.send(5, "t", "B") || !r.send(5, "t", "C") {
		t.Error("a packet id that was released is not as a new one")
	}
}
