package fsm

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// groupOf returns one entry with the batches of the given entries.
func groupOf(entries ...*logpb.Entry) *logpb.Entry {
	group := &logpb.Packs{}
	for _, e := range entries {
		group.Packs = append(group.Packs, e.GetPack())
	}
	return &logpb.Entry{Command: &logpb.Entry_Packs{Packs: group}}
}

func groupPublish(client string, epoch uint64, payload string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: client, Epoch: epoch, Topic: "grouped", Payload: []byte(payload), Qos: 1,
	}}}
}

// goldenGroupCommit queues messages of two nodes from one entry.
func goldenGroupCommit(r *tape) {
	r.away("grouped-reader", "grouped")
	_, onA := r.connect("a", &logpb.Claim{Client: "grouped-a"})
	_, onB := r.connect("b", &logpb.Claim{Client: "grouped-b"})
	r.apply(groupOf(r.pack("b", groupPublish("grouped-b", onB, "1")), r.pack("a", groupPublish("grouped-a", onA, "2"))))
}

func TestEachBatchOfAGroupIsJudgedAlone(t *testing.T) {
	r := newTape(t)
	r.away("reader", "grouped")
	_, onA := r.connect("a", &logpb.Claim{Client: "x"})
	_, onB := r.connect("b", &logpb.Claim{Client: "y"})
	first := r.pack("b", groupPublish("y", onB, "1"))
	second := r.pack("a", groupPublish("x", onA, "2"), groupPublish("x", onA, "3"))
	r.pack("b") // this one is lost, so the next comes too early
	early := r.pack("b", groupPublish("y", onB, "too early"))
	before := r.store.Commands()
	r.events = nil
	r.apply(groupOf(first, first, early, second))

	equal(t, "the queue", r.queue("reader", 0), []string{"1", "2", "3"})
	if n := r.store.Commands() - before; n != 3 {
		t.Errorf("%d commands were counted, want 3", n)
	}
	var results []int
	for _, e := range r.events {
		if e.Kind == EventResult && e.Number == second.GetPack().Number && e.Result.Err == nil {
			results = append(results, e.Item)
		}
	}
	if !slices.Equal(results, []int{0, 1}) {
		t.Errorf("this node got results for the commands %v of its batch, want 0 and 1", results)
	}
}

func TestTrimIsFoundInAGroup(t *testing.T) {
	r := newTape(t)
	trim := r.pack("a", &logpb.Item{Kind: &logpb.Item_Trim{Trim: &logpb.Trim{}}})
	if other := r.pack("b"); !readsQueues(groupOf(other, trim)) || readsQueues(groupOf(other)) {
		t.Error("only the group with a trim needs a new Pebble batch")
	}
}
