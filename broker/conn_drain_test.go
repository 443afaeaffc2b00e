package broker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A balancer that has noticed that the node will drain may cut connections before the
// node sends their clients away: no will fires for those who come back in time.
func TestAnnouncedNodeKeepsWillsBack(t *testing.T) { onVirtualTime(t, testAnnouncedNodeKeepsWillsBack) }
func testAnnouncedNodeKeepsWillsBack(t *testing.T) {
	c := newCluster(t, 2, Config{})
	n := c.nodes[0]
	w := connect(t, c.nodes[1], 5, "watch").subscribe(sub("will", 1))
	cut := func(p *peer) {
		t.Helper()
		p.conn.Close()
		until(t, func() bool { return n.broker.Stats().Connected == 0 }, "the connection does not end")
		c.settle()
	}
	n.broker.AnnounceDrain(false)
	cut(connect(t, n, 5, "a", persistent, withWill("will", "a is gone", 1, false)))
	if p := connect(t, c.nodes[1], 5, "a", persistent, withWill("will", "a is gone", 1, false)); !p.connack.SessionPresent {
		t.Error("the session is gone")
	}
	cut(connect(t, n, 4, "b", withWill("will", "b is gone", 1, false))) // it is still let in
	w.quiet()
	n.broker.Undrain()
	cut(connect(t, n, 5, "c", persistent, withWill("will", "c is gone", 1, false)))
	w.wantMessages("will", "c is gone")
}

// A node that does not come back says so: MQTT 5, sections 3.2.2.2 and 3.14.2.1.
func TestDrainForGood(t *testing.T) {
	for _, tt := range []struct {
		name, reference string
		forGood         bool
		want            byte
	}{
		{"for a time", "other.example:8883", false, codec.ReasonUseAnotherServer},
		{"for good", "other.example:8883", true, codec.ReasonServerMoved},
		{"for good, and nobody knows where to", "", true, codec.ReasonServerShuttingDown},
	} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			n := newCluster(t, 1, Config{ServerReference: tt.reference}).nodes[0]
			p := connect(t, n, 5, "p", persistent)
			n.broker.AnnounceDrain(tt.forGood)
			require.NoError(t, n.broker.Drain(t.Context(), 0))
			if d := p.expect(packets.Disconnect); d.ReasonCode != tt.want || d.Properties.ServerReference != tt.reference {
				t.Errorf("DISCONNECT 0x%02X %q", d.ReasonCode, d.Properties.ServerReference)
			}
			connectRaw(t, n, 5, "q").unanswered()
			// What it announced is over with the drain.
			n.broker.Undrain()
			again := connect(t, n, 5, "p", persistent)
			if n.broker.ShedClients(t.Context(), 1) != 1 || again.expect(packets.Disconnect).ReasonCode != codec.ReasonUseAnotherServer {
				t.Error("a node that stays sends clients away for good")
			}
		})
	}
}

// A drain that is taken back sends nobody away any more.
func TestDrainThatIsCancelled(t *testing.T) { onVirtualTime(t, testDrainThatIsCancelled) }
func testDrainThatIsCancelled(t *testing.T) {
	for _, rate := range []int{0, 1} {
		n := newCluster(t, 1, Config{}).nodes[0]
		p := connect(t, n, 5, "p", persistent)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.broker.Drain(ctx, rate); !errors.Is(err, context.Canceled) {
			t.Errorf("a cancelled drain: %v", err)
		}
		p.quiet()
		n.broker.Undrain()
		connect(t, n, 5, "q")
	}
}

// The node has recorded the end of a drained connection, but has not told the client yet, when its DISCONNECT arrives.
func TestDisconnectThatCrossesADrain(t *testing.T) {
	const asksForWill = 0x04
	for name, tt := range map[string]struct {
		reason            byte
		returns, wantWill bool
	}{
		"normal":                      {},
		"with a will":                 {reason: asksForWill, wantWill: true},
		"with a will, and it returns": {reason: asksForWill, returns: true},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 2, Config{DrainGrace: 5})
			n, watcher := c.nodes[0], connect(t, c.nodes[1], 5, "watcher").subscribe(sub("will", 1))
			p := connect(t, n, 5, "p", persistent, withWill("will", "gone", 1, false))
			n.hold(func(it *logpb.Item) bool { return it.GetRelease() != nil })
			drained := make(chan error)
			go func() { drained <- n.broker.Drain(t.Context(), 0) }()
			n.awaitHeld(1)
			p.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Disconnect}, ReasonCode: tt.reason})
			c.settle()
			n.releaseHeld()
			require.NoError(t, <-drained)
			if watcher.quiet(); tt.returns {
				connect(t, c.nodes[1], 5, "p", persistent)
			}
			time.Sleep(6 * time.Second) // outlasts the grace of 5 s
			if watcher.publish("tick", "", 1, false); tt.wantWill {
				watcher.wantMessages("will", "gone")
			}
			watcher.quiet()
		})
	}
}
