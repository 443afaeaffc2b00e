package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func TestExpiryZeroWaitsBehindAFullWindow(t *testing.T) {
	onVirtualTime(t, testExpiryZeroWaitsBehindAFullWindow)
}
func testExpiryZeroWaitsBehindAFullWindow(t *testing.T) {
	for _, filter := range []string{"a", "$share/g/a"} {
		for qos := range byte(3) {
			c := newCluster(t, 2, Config{})
			s, p := connect(t, c.nodes[0], 5, "s", receiveMaximum(1)), connect(t, c.nodes[1], 5, "p")
			s.subscribe(sub(filter, 2))
			p.publish("a", "first", 1, false)
			first := s.expect(packets.Publish)
			p.write(p.frame("a", "zero", codec.PublishOptions{QoS: qos, PacketID: 8, HasExpiry: true}))
			if qos > 0 {
				p.next()
			}
			c.skew.Store(60_000)
			c.settle()
			s.ack(codec.TypePuback, first.PacketID, 0)
			if got := s.message(); string(got.Payload) != "zero" || got.Properties.MessageExpiryInterval != 0 {
				t.Errorf("%s at QoS %d: got %q with expiry %d", filter, qos, got.Payload, got.Properties.MessageExpiryInterval)
			}
		}
	}
}
