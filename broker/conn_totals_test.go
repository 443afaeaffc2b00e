package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func TestConnectionTotals(t *testing.T) { onVirtualTime(t, testConnectionTotals) }
func testConnectionTotals(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s, p := connect(t, n, 5, "s"), connect(t, n, 5, "p")
	s.subscribe(sub("#", 0))
	n.deny(func(publish bool, topic string) bool { return publish && topic == "in" || !publish && topic == "out" })
	totals := func(id string) Totals { return *n.broker.ClientStates([]string{id})[0].Totals }
	want := totals("p").BytesIn
	for _, topic := range []string{"in", "out", "out", "a", "a"} {
		frame := p.frame(topic, "x", codec.PublishOptions{})
		want += int64(len(frame))
		p.write(frame)
	}
	s.skipTo(packets.Publish)
	s.skipTo(packets.Publish)
	if got := totals("p"); got.MessagesIn != 5 || got.BytesIn != want || got.DroppedIn != 1 || got.MessagesOut != 0 || got.DroppedOut != 0 {
		t.Errorf("the publisher has %+v, and sent %d bytes", got, want)
	}
	if got := totals("s"); got.MessagesOut != 2 || got.DroppedOut != 2 || got.MessagesIn != 0 || got.DroppedIn != 0 {
		t.Errorf("the subscriber has %+v", got)
	}
	until(t, func() bool { return totals("s").BytesOut+totals("p").BytesOut == n.broker.Stats().BytesOut }, "the written bytes are not counted")
}
