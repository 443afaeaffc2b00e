package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// While the disks are nearly full nothing is stored, and what makes room or
// needs none goes on.
func TestScarce(t *testing.T) { onVirtualTime(t, testScarce) }
func testScarce(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "sub", persistent).subscribe(sub("#", 2))
	p := connect(t, n, 5, "pub")
	p.publish("r/1", "kept", 1, true)
	s.wantMessages("r/1", "kept")
	// Taken before, unacknowledged as far as the client knows.
	p.write(p.frame("x", "twice", codec.PublishOptions{QoS: 2, PacketID: 7}))
	p.expect(packets.Pubrec)
	s.wantMessages("x", "twice")

	n.diskLow.Store(true)
	for qos, typ := range []byte{1: packets.Puback, 2: packets.Pubrec} {
		if qos == 0 {
			continue
		}
		for _, retain := range []bool{false, true} {
			p.write(p.frame("x", "no", codec.PublishOptions{QoS: byte(qos), PacketID: uint16(qos), Retain: retain}))
			if a := p.expect(typ); a.ReasonCode != codec.ReasonQuotaExceeded {
				t.Errorf("QoS %d, retain %v: reason 0x%02X", qos, retain, a.ReasonCode)
			}
		}
	}
	p.write(p.frame("x", "twice", codec.PublishOptions{QoS: 2, PacketID: 7, Dup: true}))
	if a := p.expect(packets.Pubrec); a.ReasonCode >= 0x80 {
		t.Errorf("a repeated QoS 2 message: reason 0x%02X", a.ReasonCode)
	}
	p.ack(packets.Pubrel, 7, 0)
	p.expect(packets.Pubcomp)
	p.write(p.frame("x", "live", codec.PublishOptions{}))
	s.wantMessages("x", "live")
	p.write(p.frame("r/2", "live", codec.PublishOptions{Retain: true}))
	s.wantMessages("r/2", "live")
	p.write(p.frame("r/1", "", codec.PublishOptions{QoS: 1, PacketID: 9, Retain: true}))
	if a := p.expect(packets.Puback); a.ReasonCode >= 0x80 {
		t.Errorf("a clear: reason 0x%02X", a.ReasonCode)
	}
	s.wantMessages("r/1", "")
	s.unsubscribe("#")
	other := connect(t, n, 5, "other", persistent).subscribe(sub("r/+", 1))
	other.quiet() // nothing is retained

	old := connect(t, n, 4, "old")
	old.write(old.frame("x", "no", codec.PublishOptions{QoS: 1, PacketID: 1}))
	old.closed(0)
	n.diskLow.Store(false)
	p.write(p.frame("x", "yes", codec.PublishOptions{QoS: 1, PacketID: 2}))
	if a := p.expect(packets.Puback); a.ReasonCode >= 0x80 {
		t.Errorf("afterwards: reason 0x%02X", a.ReasonCode)
	}
}

// Where retained messages have all that they may take, no new topic gets one. Those that
// are there can be replaced and cleared, and all else goes on.
func TestRetainedFull(t *testing.T) { onVirtualTime(t, testRetainedFull) }
func testRetainedFull(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "sub").subscribe(sub("#", 1))
	p := connect(t, n, 5, "pub")
	publish := func(topic, payload string, qos byte, want byte) {
		t.Helper()
		p.write(p.frame(topic, payload, codec.PublishOptions{QoS: qos, PacketID: 7, Retain: true}))
		if qos > 0 {
			if a := p.expect(packets.Puback); a.ReasonCode != want {
				t.Errorf("%s: reason 0x%02X, want 0x%02X", topic, a.ReasonCode, want)
			}
		}
		if want < 0x80 {
			s.wantMessages(topic, payload)
		}
	}
	publish("old", "1", 1, 0)
	n.retainedFull.Store(true)
	publish("new", "no", 1, codec.ReasonQuotaExceeded)
	publish("new", "live", 0, 0)
	publish("old", "2", 1, 0)
	p.publish("new", "not retained", 1, false)
	s.wantMessages("new", "not retained")
	late := connect(t, n, 5, "late").subscribe(sub("#", 1))
	late.wantMessages("old", "2")
	late.quiet()
	publish("old", "", 1, 0)
	publish("old", "is new", 1, codec.ReasonQuotaExceeded)
	n.retainedFull.Store(false)
	publish("new", "yes", 1, 0)
}
