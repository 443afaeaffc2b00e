package fsm

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func sinkOf(name string, filters ...string) *logpb.Item {
	put := &logpb.ConnectorPut{Name: name, Spec: []byte("{}"), Sealed: []byte("sealed"), Qos0: filters}
	for _, f := range filters {
		put.Subscriptions = append(put.Subscriptions, &logpb.Subscription{Filter: f, Qos: 1, RetainHandling: 2})
	}
	return &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: put}}
}

func removalOf(name string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_ConnectorRemove{ConnectorRemove: &logpb.ConnectorRemove{Name: name}}}
}

func (r *tape) note(name string, n *logpb.ConnectorNote) {
	n.Name, n.Version = name, r.store.Connectors()[name].Version
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: n}})
}

func (r *tape) runs(name string, version uint64) error {
	res, _ := r.connect("a", &logpb.Claim{Client: ConnectorClient(name), User: ConnectorUser, Expiry: 1<<32 - 1, Connector: version})
	return res.Err
}

func (r *tape) wantQueue(client string, want ...string) {
	r.t.Helper()
	if got := r.queue(client, r.store.state.sessions[client].cursorPos()); !slices.Equal(got, want) {
		r.t.Errorf("%s is owed %q, want %q", client, got, want)
	}
}

// goldenConnectors has a connector that runs, with presence, a message of QoS 0 and a refused one,
// and one that is gone.
func goldenConnectors(r *tape) {
	r.admin("a", sinkOf("gone", "sunk/#"))
	r.admin("a", sinkOf("sink", "sunk/#", "$presence/#"))
	require.NoError(r.t, r.runs("sink", r.store.Connectors()["sink"].Version))
	r.set("presence", "retained")
	_, epoch := r.connect("a", &logpb.Claim{Client: "here/\"", Expiry: 100})
	at := r.publish("a", "here/\"", epoch, "sunk/a", "bad", 1).Pos
	r.publish("a", "here/\"", epoch, "sunk/a", "zero", 0)
	r.leave("a", "here/\"", epoch)
	r.note("sink", &logpb.ConnectorNote{RefusedAt: uint64(at), Refused: &logpb.AdminPublish{Topic: "$refused/sink/sunk/a", Qos: 1, Payload: []byte("bad")}})
	r.note("sink", &logpb.ConnectorNote{Sealed: []byte("anew"), Remote: &logpb.Remote{Cluster: "c", Filters: []string{"f"}}})
	r.admin("a", removalOf("gone"))
}

// One node has a connector at a time, in its newest version, and no client has its sessions.
func TestConnectorIsFenced(t *testing.T) {
	r := newTape(t)
	r.connect("a", &logpb.Claim{Client: ConnectorClient("taken"), Expiry: 100})
	if res := r.admin("a", sinkOf("taken", "a")); !errors.Is(res.Err, ErrRefused) {
		t.Errorf("a connector takes a client's session: %v", res.Err)
	}
	first := uint64(r.admin("a", sinkOf("k", "a")).Pos)
	for i, want := range []error{nil, ErrHeld} {
		if r.admin("a", sinkOf("k", "a")); r.runs("k", first) != want {
			t.Errorf("claim %d: want %v", i, want)
		}
	}
	second := uint64(r.admin("a", sinkOf("k", "a", "b")).Pos)
	if r.count(EventEnded) != 1 || r.runs("k", first) != ErrHeld || r.runs("k", second) != nil {
		t.Error("a change does not end the old version and let the new one run")
	}
	for _, client := range []string{ConnectorClient("k"), RefusedClient("k")} {
		claim, _ := r.connect("a", &logpb.Claim{Client: client, User: ConnectorUser, CleanStart: true})
		end := r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: client}}})
		if claim.Err != ErrForeignSession || !errors.Is(end.Err, ErrRefused) {
			t.Errorf("%s: a claim gets %v, an end %v", client, claim.Err, end.Err)
		}
	}
	if r.admin("a", removalOf("k")); r.runs("k", second) != ErrHeld || r.store.Counts().Sessions != 1 {
		t.Error("something of it stays")
	}
	r.same()
}

// QoS 0 waits for a connector, beyond the limit of a session, and pushes out nothing of another one.
func TestConnectorQueue(t *testing.T) {
	r := newTape(t)
	r.set("queue.max_messages", "3")
	r.away("other", "a/#")
	r.admin("a", sinkOf("k", "a/#", "a/+"))
	if !r.store.Queues("a/b") || r.store.Queues("b") {
		t.Error("QoS 0 takes the wrong road")
	}
	_, epoch := r.connect("a", &logpb.Claim{Client: "p"})
	bad := r.publish("a", "p", epoch, "a/b", "bad", 1).Pos
	for i := range 5 {
		r.publish("a", "p", epoch, "a/b", fmt.Sprint(i), 0)
	}
	r.plan(r.store.NewTrimmer())
	r.admin("a", sinkOf("k", "a/#"))
	r.wantQueue("other", "bad")
	r.wantQueue(ConnectorClient("k"), "bad", "0", "1", "2", "3", "4")
	for range 2 {
		r.note("k", &logpb.ConnectorNote{RefusedAt: uint64(bad), Refused: &logpb.AdminPublish{Topic: RefusedTopic("k"), Qos: 1, Payload: []byte("bad")}})
	}
	r.wantQueue(RefusedClient("k"), "bad")
	r.wantQueue(ConnectorClient("k"), "0", "1", "2", "3", "4")
	r.same()
}
