package broker

import (
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func (c *peer) wantPuback(t *testing.T, topic string, want byte) {
	t.Helper()
	c.write(c.frame(topic, "1", codec.PublishOptions{QoS: 1, PacketID: 7}))
	if got := c.expect(packets.Puback).ReasonCode; got != want {
		t.Errorf("%s: reason 0x%02X, want 0x%02X", topic, got, want)
	}
}

func TestDelayedPublish(t *testing.T) { onVirtualTime(t, testDelayedPublish) }
func testDelayedPublish(t *testing.T) {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	c.putSetting("delayed.max_messages", "3")
	n.deny(func(publish bool, topic string) bool { return publish && topic != "a" })
	s, p := connect(t, n, 5, "s"), connect(t, n, 5, "p")
	s.subscribe(sub("#", 1), sub("$delayed/#", 1))
	p.wantPuback(t, "$delayed/0/a", codec.ReasonTopicNameInvalid)
	p.wantPuback(t, "$delayed/60/b", codec.ReasonNotAuthorized)
	p.wantPuback(t, "$delayed/60/$SYS/broker/connection/p/state", codec.ReasonNotAuthorized)
	p.publish("$delayed/60/a", "0", 0, false)
	p.wantPuback(t, "$delayed/60/a", codec.ReasonSuccess)
	p.publish("$delayed/60/a", "2", 2, false)
	p.wantPuback(t, "$delayed/60/a", codec.ReasonQuotaExceeded)

	old := connect(t, n, 4, "old")
	old.write(old.frame("$delayed/60/a", "no", codec.PublishOptions{QoS: 1, PacketID: 1}))
	old.closed(0)
	s.quiet()

	c.skew.Store(62_000)
	p.publish("a", "now", 1, false)
	s.wantMessages("a", "0", "1", "2", "now")
}

func TestDelayedIsRefusedAsAWill(t *testing.T) { onVirtualTime(t, testDelayedIsRefusedAsAWill) }
func testDelayedIsRefusedAsAWill(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	w := connectRaw(t, n, 5, "w", withWill("$delayed/60/a", "gone", 1, false))
	if got := w.expect(packets.Connack).ReasonCode; got != codec.ReasonTopicNameInvalid {
		t.Errorf("a delayed will: reason 0x%02X", got)
	}
}
