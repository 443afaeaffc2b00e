package fsm

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// TestWillOfBridge: a bridge needs no rule to say that its connection is down; below
// levelHandover, where some member would not let it, it does not.
func TestWillOfBridge(t *testing.T) {
	for _, tt := range []struct {
		level uint32
		topic string
		want  int
	}{
		{levelHandover, "$SYS/broker/connection/edge/state", 1},
		{levelHandover, "$SYS/broker/connection/other/state", 0},
		{levelHandover - 1, "$SYS/broker/connection/edge/state", 0},
	} {
		r := newTape(t)
		r.level = tt.level
		r.up("a")
		_, epoch := r.connect("a", &logpb.Claim{Client: "edge", CleanStart: true, Protocol: 4, Will: will(tt.topic, 0)})
		r.apply(r.pack("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "edge", Epoch: epoch, Will: true}}}))
		if got := r.published(tt.topic); got != tt.want {
			t.Errorf("level %d: the will to %s fired %d times, want %d", tt.level, tt.topic, got, tt.want)
		}
	}
}
