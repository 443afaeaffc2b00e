package broker

import (
	"maps"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func TestQoS0ThatIsNotRecordedIsReported(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		c, pub := recordingCluster(t, 1)
		n := c.nodes[0]
		s := connect(t, n, 5, "sub").subscribe(sub("#", 0))
		send := func(topic string, retain bool) {
			pub.write(pub.frame(topic, "x", codec.PublishOptions{Retain: retain}))
			s.wantMessages(topic, "x")
		}
		send("p/recorded", false)
		n.diskLow.Store(true)
		pub.write(pub.frame("$delayed/5/p/delayed", "x", codec.PublishOptions{}))
		send("p/plain", false)
		send("p/retained", true)
		send("no/history", false)

		got := maps.Collect[any, any](n.unrecorded.Range)
		if want := (map[any]any{"p/delayed": fsm.GapStorageFull, "p/plain": fsm.GapStorageFull, "p/retained": fsm.GapStorageFull}); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
