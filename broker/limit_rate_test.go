package broker

import (
	"strings"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func TestByteRateHoldsForAnyMessageSize(t *testing.T) {
	const limit, hour = 10 << 10, int64(time.Hour)
	for _, size := range []int{100, 2 << 10, limit, 500 << 10, 8 << 20} {
		var b tokenBucket
		passed := 0
		for now := int64(0); ; passed += size {
			if now += int64(max(b.take(limit, size, now), 0)); now > hour {
				break
			}
		}
		if least, most := limit*3600-size, limit*3601+size; passed < least || passed > most {
			t.Errorf("messages of %d bytes: %d bytes passed in an hour, want %d to %d", size, passed, least, most)
		}
	}
}

func TestRareLargeMessageDoesNotWait(t *testing.T) {
	var b tokenBucket
	for minute := range int64(5) {
		if wait := b.take(10<<10, 500<<10, minute*int64(time.Minute)); wait > 0 {
			t.Errorf("message %d waits for %v", minute, wait)
		}
	}
}

func TestDebtFollowsTheLimit(t *testing.T) {
	var b tokenBucket
	b.take(1000, 100_000, 0)
	if wait := b.take(10_000, 10_000, 0); wait != 10*time.Second {
		t.Errorf("100 kB of debt at 10 kB/s take %v", wait)
	}
	b.refund(10_000)
	if wait := b.take(10_000, 10_000, 0); wait != 10*time.Second {
		t.Errorf("after a refund they take %v", wait)
	}
}

// A client that waits for its rate for longer than its keep alive stays connected.
func TestDebtIsNotSilence(t *testing.T) { onVirtualTime(t, testDebtIsNotSilence) }
func testDebtIsNotSilence(t *testing.T) {
	n := newCluster(t, 1, Config{ByteRate: 10_000}).nodes[0]
	p := connect(t, n, 5, "camera", func(p *packets.Packet) { p.Connect.Keepalive = 1 })
	start := time.Now()
	p.publish("a", strings.Repeat("x", 30_000), 1, false)
	p.publish("a", "next", 1, false)
	if took := time.Since(start); took < 2*time.Second {
		t.Errorf("30 kB at 10 kB/s were paid for after %v", took)
	}
}

func TestChangedRateReleasesWaitingClients(t *testing.T) {
	onVirtualTime(t, testChangedRateReleasesWaitingClients)
}
func testChangedRateReleasesWaitingClients(t *testing.T) {
	for _, next := range []auth.Quota{{}, {ByteRate: 1 << 30}} {
		n := newCluster(t, 1, Config{}).nodes[0]
		n.limit(auth.Quota{ByteRate: 100})
		p := connect(t, n, 5, "camera", withUser("u", ""))
		p.publish("a", strings.Repeat("x", 100_000), 1, false)
		p.write(p.frame("a", "next", codec.PublishOptions{QoS: 1, PacketID: 9}))
		until(t, func() bool { return n.refusals(refusedBytes) > 0 }, "the client does not wait")
		n.limit(next)
		p.expect(packets.Puback)
	}
}

func TestUserDebtOutlivesItsConnections(t *testing.T) {
	onVirtualTime(t, testUserDebtOutlivesItsConnections)
}
func testUserDebtOutlivesItsConnections(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.limit(auth.Quota{ByteRate: 100})
	s := connect(t, n, 5, "s", withUser("other", "")).subscribe(sub("a", 0))
	large := strings.Repeat("x", 100_000)
	p := connect(t, n, 5, "camera", withUser("u", ""))
	p.publish("a", large, 1, false)
	s.wantMessages("a", large)
	p.disconnect()
	for round := 1; round <= 2; round++ { // the second connection takes over the first
		p = connect(t, n, 5, "camera", withUser("u", ""))
		p.write(p.frame("a", "early", codec.PublishOptions{}))
		until(t, func() bool { return n.refusals(refusedBytes) == round }, "the message waits for the debt")
	}
	s.quiet()
}

func TestUserLimitsRaiseTheNodes(t *testing.T) { onVirtualTime(t, testUserLimitsRaiseTheNodes) }
func testUserLimitsRaiseTheNodes(t *testing.T) {
	n := newCluster(t, 1, Config{
		MaxSubscriptions: 1, MaxPacketSize: 1 << 10, ReceiveMaximum: 1, MaxInflight: 1, TopicLevels: 1, MessageRate: 1, ByteRate: 1,
	}).nodes[0]
	n.limit(auth.Quota{Subscriptions: 2, PacketSize: 1 << 20, Inflight: 3, TopicLevels: 2, MessageRate: 1000, ByteRate: 1 << 30})
	p := connectRaw(t, n, 5, "p")
	if ack := p.expect(packets.Connack).Properties; ack.MaximumPacketSize != 1<<20 || ack.ReceiveMaximum != 3 {
		t.Errorf("CONNACK says %+v", ack)
	}
	s := connect(t, n, 5, "s").subscribe(sub("a/1", 1), sub("a/2", 1))
	large := strings.Repeat("x", 300_000)
	for range 3 {
		p.publish("a/2", large, 1, false)
	}
	for range 3 { // none is acknowledged
		s.expect(packets.Publish)
	}
	if got := n.refusals(refusedRate) + n.refusals(refusedBytes); got != 0 {
		t.Errorf("the node's rates held the client up %d times", got)
	}
}
