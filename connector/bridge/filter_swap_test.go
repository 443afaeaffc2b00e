package bridge

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// edited gives the bridge a session with an old filter, and notes each SUBSCRIBE and UNSUBSCRIBE.
func (r *rig) edited(old string, handover func(*end, *rawmqtt.Packet)) {
	r.present, r.remote = true, &logpb.Remote{Filters: []string{old}}
	r.behave(func(e *end, p *rawmqtt.Packet) bool {
		for _, s := range p.Subscriptions {
			r.note("%s %s %d", rawmqtt.TypeName(p.Type), s.Filter, s.Options&3)
		}
		if len(p.Subscriptions) > 1 {
			handover(e, p)
		}
		return len(p.Subscriptions) > 1
	})
}

func TestHandoverDiscardsOnlySecondCopies(t *testing.T) {
	rigged(t, "topics: [a/+ in 2]", func(r *rig) {
		r.edited("a/#", func(e *end, p *rawmqtt.Packet) { e.answer(p) })
		noting := r.quirk
		r.behave(func(e *end, p *rawmqtt.Packet) bool {
			if p.Type != rawmqtt.UNSUBSCRIBE {
				return noting(e, p)
			}
			// Payload and QoS: pairs in either order, an equal message, and messages without a twin.
			for i, m := range []string{"a0", "a2", "b2", "b0", "b2", "b0", "c0", "d2", "d2", "e0"} {
				e.out <- rawmqtt.Publish{Topic: "a/x", Payload: []byte(m[:1]), QoS: m[1] - '0', ID: uint16(i + 1)}.Packet(5)
			}
			return false
		})
		r.mustConnect()
		r.saw("SUBSCRIBE a/+ 2", "SUBSCRIBE a/# 0", "SUBSCRIBE a/+ 2",
			"in a/x=a", "in a/x=b", "in a/x=b", "in a/x=c", "in a/x=d", "in a/x=d", "in a/x=e")
	})
}

func TestHandoverFetchesValuesOnce(t *testing.T) {
	rigged(t, "topics: [a/+ in 2]", func(r *rig) {
		r.progress.loaded = true
		r.progress.remoteBehind.Store(true)
		handling := byte(0)
		r.edited("a/#", func(e *end, p *rawmqtt.Packet) { handling = p.Subscriptions[0].Options >> 4; e.answer(p) })
		if r.mustConnect(); handling != 2 {
			r.t.Errorf("the handover has Retain Handling %d", handling)
		}
	})
}

func TestHandoverIsTriedOnce(t *testing.T) {
	rigged(t, "topics: [a/+ in 2]", func(r *rig) {
		r.edited("a/#", func(e *end, _ *rawmqtt.Packet) { e.hangUp() })
		r.says(r.connect(), "closed the connection")
		r.saw("SUBSCRIBE a/+ 2", "SUBSCRIBE a/# 0")
		r.mustConnect()
		r.saw("SUBSCRIBE a/+ 2", "UNSUBSCRIBE a/# 0")
	})
}

func TestNoHandoverWhereItCouldLose(t *testing.T) {
	for _, keys := range []string{"version: 3.1.1, topics: [a/# in 2]", "topics: [a/# in 2, a/b in 2]"} {
		rigged(t, keys, func(r *rig) {
			r.edited("a/b", func(e *end, p *rawmqtt.Packet) { e.answer(p) })
			r.mustConnect()
			r.saw("SUBSCRIBE a/# 2", "UNSUBSCRIBE a/b 0")
		})
	}
}
