package bridge

import (
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func (r *rig) request(payload string, wait time.Duration) {
	r.with(func() {
		m := &session.Message{Topic: "gate", Payload: []byte(payload), QoS: 1, Deadline: time.Now().Add(wait).UnixMilli()}
		r.store(m)
		r.queue = append(r.queue, fsm.Queued{Pos: r.pos, Message: m})
		r.launch()
	})
}

func TestRequestThatTimesOutInTheRelayIsDropped(t *testing.T) {
	rigged(t, "topics: ['# out 2']", func(r *rig) {
		r.publish("a", "before", 2, false)
		r.request("late", 0)
		late := r.pos
		r.request("in time", time.Hour)
		r.publish("a", "after", 1, false)
		r.mustConnect()
		r.with(func() {
			if len(r.queue) > 0 || !slices.Equal(r.expired, []uint16{uint16(late)}) {
				t.Errorf("%d messages are still queued, and %v have expired", len(r.queue), r.expired)
			}
		})
		r.saw("out a=before", "out gate=in time", "out a=after")
	})
}
