package bridge

import (
	"context"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// queueLooping queues a message that has already passed through the remote broker.
func (r *rig) queueLooping(qos byte) (q fsm.Queued) {
	r.with(func() {
		m := &session.Message{Topic: "a/loop", Payload: []byte("x"), QoS: qos}
		m.Properties, _ = addVia(m, "here/b", "")
		r.store(m)
		q = fsm.Queued{Pos: r.pos, Message: m}
		r.queue = append(r.queue, q)
		r.launch()
	})
	return q
}

func TestFilteredMessagesAreCounted(t *testing.T) {
	rigged(t, "topics: [a/# out 2, b/# in 1]", func(r *rig) {
		committed, save := make(chan struct{}), r.SaveFiltered
		r.SaveFiltered = func(ctx context.Context, positions []uint64) error {
			<-committed
			return save(ctx, positions)
		}
		r.mustConnect()
		first, second := r.queueLooping(1), r.queueLooping(2)
		r.publish("a/next", "1", 1, false)
		r.far.out <- rawmqtt.Publish{Topic: "no/line", QoS: 1, ID: 1}.Packet(r.far.Version)
		r.saw("out a/next=1")
		if len(r.queue) != 2 || r.notForwarded != 3 {
			t.Errorf("before the count is committed, %d messages wait, and %d were not forwarded", len(r.queue), r.notForwarded)
		}
		close(committed)
		r.saw()

		r.with(func() { r.queue = append(r.queue, first) }) // Its acknowledgement was lost.
		r.mustConnect()
		if want := []uint64{uint64(first.Pos), uint64(second.Pos)}; len(r.queue) > 0 || !slices.Equal(r.savedFiltered, want) {
			t.Errorf("%d messages wait; counted %v, want %v", len(r.queue), r.savedFiltered, want)
		}
	})
}

func TestRetainedValueThatLosesIsCounted(t *testing.T) {
	rigged(t, "topics: [a/# both 1]", func(r *rig) {
		r.publish("a/x", "ours", 1, true)
		r.replays("a/x", "theirs")
		r.mustConnect()
		r.saw("out a/x=ours retained")
		if r.notForwarded != 1 {
			t.Errorf("%d messages were counted", r.notForwarded)
		}
	})
}
