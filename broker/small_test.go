package broker

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// A client that takes only small packets gets a CONNACK without what says a default,
// and the answer that it is too small where that does not fit either. No packet is
// ever larger than it says [MQTT-3.1.2-24].
func TestSmallestMaximumPacketSize(t *testing.T) { onVirtualTime(t, testSmallestMaximumPacketSize) }
func testSmallestMaximumPacketSize(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	type answer struct {
		Closed  bool // without a word
		Reason  byte
		Flags   bool // the CONNACK says that retained messages and so on are available
		Session bool // there is one
	}
	for size := range 60 {
		if size == 0 {
			continue // a protocol error
		}
		p := connectRaw(t, n, 5, "small", func(p *packets.Packet) { p.Properties.MaximumPacketSize = uint32(size) })
		var got, want answer
		if a := p.next(); a == nil {
			got.Closed = true
		} else {
			got.Reason, got.Flags = a.ReasonCode, a.Properties.RetainAvailableFlag
			b, err := codec.AppendPacket(nil, a)
			if err != nil || len(b) > size {
				t.Errorf("%d: the CONNACK has %d bytes %v", size, len(b), err)
			}
		}
		got.Session = n.broker.findClient("small") != nil
		switch {
		case size < 5:
			want.Closed = true
		case size < 16:
			want.Reason = codec.ReasonPacketTooLarge
		default:
			want.Flags, want.Session = size >= 24, true
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("Maximum Packet Size %d (-want +got):\n%s", size, d)
		}
		if got.Session {
			p.quiet()
			p.disconnect()
		}
		p.conn.Close()
	}
}
