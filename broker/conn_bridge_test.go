package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// connectBridge connects as Mosquitto's bridge does, with protocol level 0x84.
func connectBridge(t testing.TB, n *node, id string, opts ...option) *peer {
	t.Helper()
	c := dial(t, n, 4)
	b, err := codec.AppendPacket(nil, connectPacket(4, id, opts...))
	require.NoError(t, err)
	b[8] |= 0x80
	c.write(b)
	return c.wantConnack(0)
}

// texts are n messages as "topic payload QoS retain", in the order of the text.
func (c *peer) texts(n int) []string {
	c.t.Helper()
	var all []string
	for range n {
		m := c.message()
		all = append(all, fmt.Sprintf("%s %s %d %v", m.TopicName, m.Payload, m.FixedHeader.Qos, m.FixedHeader.Retain))
	}
	slices.Sort(all)
	return all
}

// A bridge gets what others publish once, retained as it was published, and nothing of
// its own; so does its session on another node, which only knows what the log says.
func TestBridgeSubscriptions(t *testing.T) { onVirtualTime(t, testBridgeSubscriptions) }
func testBridgeSubscriptions(t *testing.T) {
	c := newCluster(t, 2, Config{})
	other := connect(t, c.nodes[1], 5, "other")
	plain := connect(t, c.nodes[1], 4, "plain").subscribe(sub("#", 2))
	b := connectBridge(t, c.nodes[0], "edge.hq", persistent).subscribe(sub("#", 2), sub("a/+", 1)) // they overlap
	publish := func(p *peer, text string) (want []string) {
		for qos := range byte(3) {
			for _, retain := range []bool{false, true} {
				topic := fmt.Sprintf("a/%d%v", qos, retain)
				p.publish(topic, text, qos, retain)
				want = append(want, fmt.Sprintf("%s %s %d %v", topic, text, qos, retain))
			}
		}
		return want
	}
	for _, at := range c.nodes {
		if at != c.nodes[0] {
			b.disconnect()
			b = connectBridge(t, at, "edge.hq", persistent)
			if !b.connack.SessionPresent {
				t.Fatal("the session is gone")
			}
		}
		want := publish(other, "in")
		if d := cmp.Diff(want, b.texts(6)); d != "" {
			t.Errorf("at %s the bridge gets (-want +got):\n%s", at.id, d)
		}
		publish(b, "out")
		b.quiet()
		for _, m := range plain.texts(12) {
			if strings.HasSuffix(m, "true") {
				t.Errorf("another client gets %q, retained", m)
			}
		}
		plain.quiet()
	}
	// What waits for it while it is away, and the retained messages of a new SUBSCRIBE.
	b.disconnect()
	publish(other, "later")
	b = connectBridge(t, c.nodes[0], "edge.hq", persistent)
	if d := cmp.Diff([]string{"a/1false later 1 false", "a/1true later 1 true", "a/2false later 2 false", "a/2true later 2 true"}, b.texts(4)); d != "" {
		t.Errorf("what waited (-want +got):\n%s", d)
	}
	b.publish("a/1true", "own", 1, true)
	b.subscribe(sub("#", 2))
	if d := cmp.Diff([]string{"a/0true later 0 true", "a/2true later 2 true"}, b.texts(2)); d != "" {
		t.Errorf("what was retained (-want +got):\n%s", d)
	}
	b.quiet()
}

// A bridge says on $SYS whether it is connected, by default: it needs no rule for
// that, and may say nothing else there.
func TestBridgeState(t *testing.T) { onVirtualTime(t, testBridgeState) }
func testBridgeState(t *testing.T) {
	const own, others = "$SYS/broker/connection/edge.hq/state", "$SYS/broker/connection/edge.x/state"
	c := newCluster(t, 2, Config{})
	n := c.nodes[0]
	n.deny(func(publish bool, _ string) bool { return publish })
	c.nodes[1].broker.SetSys("$SYS/broker/uptime", []byte("7 seconds"))
	w := connect(t, c.nodes[1], 5, "watch").subscribe(sub("$SYS/#", 1))
	w.wantMessages("$SYS/broker/uptime", "7 seconds")
	for _, tt := range []struct {
		name    string
		connect func(opts ...option) *peer
	}{
		{"a bridge", func(opts ...option) *peer { return connectBridge(t, n, "edge.hq", opts...) }},
		{"one that does not say so", func(opts ...option) *peer { return connect(t, n, 5, "edge.hq", opts...) }},
	} {
		b := tt.connect(withWill(own, "0", 1, true))
		b.publish(own, "1", 1, true)
		w.wantMessages(own, "1")
		late := connect(t, c.nodes[1], 4, "late", persistent).subscribe(sub("$SYS/broker/#", 1))
		if d := cmp.Diff([]string{own + " 1 1 true", "$SYS/broker/uptime 7 seconds 0 true"}, late.texts(2)); d != "" {
			t.Errorf("%s: a later subscriber gets (-want +got):\n%s", tt.name, d)
		}
		late.quiet()
		late.unsubscribe("$SYS/broker/#")
		late.disconnect()
		b.conn.Close()
		w.wantMessages(own, "0")
	}
	// What is refused ends nothing.
	b := connectBridge(t, n, "edge.hq", withWill(others, "0", 1, true))
	for _, m := range [][2]string{{others, "1"}, {own, "more than a state"}, {"$SYS/broker/uptime", "1"}, {"status/edge", "1"}} {
		b.publish(m[0], m[1], 1, true)
	}
	b.quiet()
	b.conn.Close()
	b = connectBridge(t, n, "edge.hq", withWill("status/edge", "0", 1, true)) // notification_topic
	b.quiet()
	if got := n.refusals(refusedWill); got != 2 {
		t.Errorf("%d wills are counted as refused, want 2", got)
	}
	b.conn.Close()
	until(t, func() bool { return n.broker.Stats().Connected == 0 }, "the connection does not end")
	w.quiet()
}

func TestBridgeGetsTwentyQoS2MessagesAtATime(t *testing.T) {
	onVirtualTime(t, testBridgeGetsTwentyQoS2MessagesAtATime)
}
func testBridgeGetsTwentyQoS2MessagesAtATime(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	b := connectBridge(t, n, "edge.hq", persistent).subscribe(sub("a", 2))
	p := connect(t, n, 5, "p")
	for i := range maxBridgeInflight + 1 {
		p.publish("a", fmt.Sprint(i), 2, false)
	}
	first := b.expect(packets.Publish)
	for range maxBridgeInflight - 1 {
		b.expect(packets.Publish)
	}
	b.quiet()
	b.acknowledge(first)
	if got := string(b.expect(packets.Publish).Payload); got != fmt.Sprint(maxBridgeInflight) {
		t.Errorf("the message after the window is %q", got)
	}
}
