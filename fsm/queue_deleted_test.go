package fsm

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestDeletionsAreReported(t *testing.T) {
	r := newTape(t)
	reported := func(kind EventKind) (n uint64) {
		for _, e := range r.events {
			if e.Kind == kind {
				n += e.Number
			}
		}
		return n
	}
	r.away("reader", "a", "b", "empty")
	r.away("idle", "empty")
	_, p := r.connect("a", &logpb.Claim{Client: "p"})
	for _, topic := range []string{"a", "a", "b", "b", "b"} {
		r.publish("a", "p", p, topic, "x", 1)
	}
	r.mustApply(&logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: "p", Epoch: p, Topic: "status", Payload: []byte("on"), Retain: true, Expiry: new(uint32(5)),
	}}})
	_, epoch := r.connect("a", &logpb.Claim{Client: "reader", Expiry: 100})
	r.mustApply(&logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: "reader", Epoch: epoch, Filters: []string{"a", "empty"}}}})
	unsubscribed := reported(EventUnsubscribed)
	r.release("a", &logpb.Release{Client: "reader", Epoch: epoch})
	r.elapse(200 * time.Second)
	equal(t, "unsubscribed, ended and expired", []uint64{unsubscribed, reported(EventSessionEnded), reported(EventRetainedExpired)}, []uint64{2, 3, 1})

	_, epoch = r.connect("a", &logpb.Claim{Client: "lock", User: "removed", Will: &logpb.Will{Topic: "$SYS/lock"}})
	r.release("a", &logpb.Release{Client: "lock", Epoch: epoch, Will: true})
	equal(t, "denied wills", []int{r.count(EventWillDenied)}, []int{1})
}
