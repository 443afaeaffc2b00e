package broker

import (
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func isClaim(it *logpb.Item) bool { return it.GetClaim() != nil }

// A socket in memory shows a close only to its reader, as a proxy or a WebSocket can.
func TestAbandonedLoginLeavesTheDeviceOnline(t *testing.T) {
	will := withWill("status", "offline", 1, true)
	for name, c := range map[string]struct{ abandon, afterConnack func(*node, *peer) }{
		"it closes": {abandon: func(_ *node, p *peer) { p.conn.Close() }},
		"it has sent more packets": {abandon: func(_ *node, p *peer) {
			p.write(p.frame("reading", "1", codec.PublishOptions{}))
			p.conn.Close()
		}},
		// The close arrives just within crossingTime.
		"its close crosses CONNACK": {afterConnack: func(_ *node, p *peer) { time.Sleep(900 * time.Millisecond); p.conn.Close() }},
		"its node drains":           {abandon: func(n *node, _ *peer) { n.broker.draining.Store(true) }},
		"its node loses its lease": {abandon: func(n *node, _ *peer) {
			n.broker.SetServing(false)
			time.Sleep(n.broker.Config().NoLeaseTimeout + time.Second)
		}},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			cl := newCluster(t, 2, Config{})
			slow, watcher := cl.nodes[0], connect(t, cl.nodes[1], 5, "watcher").subscribe(sub("status", 1))
			slow.hold(isClaim)
			first := connectRaw(t, slow, 4, "first", will)
			time.Sleep(2 * time.Second)
			if c.abandon != nil {
				c.abandon(slow, first)
			}
			second := connect(t, cl.nodes[1], 4, "second", will)
			second.publish("status", "online", 1, true)
			slow.releaseHeld()
			if cl.settle(); c.afterConnack != nil {
				c.afterConnack(slow, first)
			}
			time.Sleep(2 * time.Minute)
			second.publish("tick", "", 1, true) // It advances the cluster's time beyond any grace period.
			if slow.store.Session("first") != nil {
				t.Fatal("the abandoned login still has its session")
			}
			watcher.wantMessages("status", "online")
			watcher.quiet()
			second.conn.Close()
			watcher.wantMessages("status", "offline")
		})
	}
}

func TestClientThatVanishesAfterConnackHasItsWill(t *testing.T) {
	will := withWill("status", "offline", 1, true)
	for name, c := range map[string]struct {
		login, life time.Duration
		hasSibling  bool // It has the same will, and connects during the login.
		silent      bool // The device sends nothing after CONNECT.
	}{
		"after a slow login":                    {login: 2 * time.Second},
		"after a quick login, beside a sibling": {hasSibling: true},
		"long after a slow login":               {login: 2 * time.Second, life: 10 * time.Second, hasSibling: true},
		"without a word":                        {login: 2 * time.Second, life: time.Second, hasSibling: true, silent: true},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			cl := newCluster(t, 2, Config{})
			watcher := connect(t, cl.nodes[1], 5, "watcher").subscribe(sub("status", 1))
			cl.nodes[0].hold(isClaim)
			device := connectRaw(t, cl.nodes[0], 4, "device", will)
			if time.Sleep(c.login + time.Millisecond); c.hasSibling {
				connect(t, cl.nodes[1], 4, "sibling", will)
			}
			cl.nodes[0].releaseHeld()
			if device.wantConnack(0); !c.silent {
				device.ping()
			}
			time.Sleep(c.life)
			device.conn.Close()
			closed := time.Now()
			watcher.wantMessages("status", "offline")
			if watcher.quiet(); time.Since(closed) > 0 {
				t.Errorf("the will took %v", time.Since(closed))
			}
		})
	}
}

func TestSlowLoginOfAClientThatDoesNotWait(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, 2, Config{})
		watcher := connect(t, cl.nodes[1], 5, "watcher").subscribe(sub("status", 1))
		cl.nodes[0].hold(isClaim)
		device := connectRaw(t, cl.nodes[0], 4, "device", withWill("status", "offline", 1, true))
		device.write(device.frame("status", "asleep", codec.PublishOptions{Retain: true}))
		device.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Disconnect}})
		device.conn.Close()
		time.Sleep(2 * time.Second)
		cl.nodes[0].releaseHeld()
		watcher.wantMessages("status", "asleep")
		watcher.quiet()
	})
}

// The node of the first connection does not say in time how it ended, so the abandoned claim must take it over.
func TestAbandonedTakeoverSparesTheNextConnection(t *testing.T) {
	for name, returns := range map[string]bool{"the device returns": true, "the device is gone": false} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			cl := newCluster(t, 3, Config{})
			will := withWill("status", "offline", 1, true)
			connect(t, cl.nodes[0], 4, "device", will).publish("status", "online", 1, true)
			cl.nodes[0].broker.SetApplied(0)
			cl.nodes[1].hold(isClaim)
			abandoned := connectRaw(t, cl.nodes[1], 4, "device", will)
			time.Sleep(takeoverTimeout + staleClaimTimeout + time.Second)
			abandoned.conn.Close()
			want := "offline"
			if returns {
				want = "online"
				next := connect(t, cl.nodes[2], 4, "device", will)
				next.publish("status", want, 1, true)
				defer next.quiet()
			}
			cl.nodes[1].releaseHeld()
			cl.settle()
			connect(t, cl.nodes[2], 5, "watcher").subscribe(sub("status", 1)).wantMessages("status", want)
		})
	}
}

func TestSlowLoginSparesANewerConnection(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, 2, Config{})
		proceed := make(chan struct{})
		cl.nodes[0].login.Store(&ConnInfo{AwaitTurn: func(func() bool) func() { <-proceed; return func() {} }})
		first := connectRaw(t, cl.nodes[0], 4, "device")
		time.Sleep(staleClaimTimeout + time.Second)
		second := connect(t, cl.nodes[1], 4, "device")
		close(proceed)
		first.unanswered()
		second.quiet()
	})
}
