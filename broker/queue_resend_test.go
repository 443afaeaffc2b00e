package broker

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// wantResent checks that the next message is a retransmission of first.
func (c *peer) wantResent(t *testing.T, first *packets.Packet) {
	t.Helper()
	m := c.expect(packets.Publish)
	if h := m.FixedHeader; m.PacketID != first.PacketID || !h.Dup || h.Qos != 2 || h.Retain != first.FixedHeader.Retain || string(m.Payload) != string(first.Payload) {
		t.Fatalf("got %.20q as %+v with ID %d, want %.20q with ID %d", m.Payload, h, m.PacketID, first.Payload, first.PacketID)
	}
}

func TestFleetSharesARetainedQoS2Message(t *testing.T) {
	onVirtualTime(t, testFleetSharesARetainedQoS2Message)
}
func testFleetSharesARetainedQoS2Message(t *testing.T) {
	const devices, size = 16, 100_000
	c := newCluster(t, 2, Config{MaxBacklog: fleetBudget})
	n, p := c.nodes[1], connect(t, c.nodes[1], 5, "p")
	p.publish("image", strings.Repeat("x", size), 2, true)
	var logged atomic.Int64
	c.nodes[0].hold(func(it *logpb.Item) bool {
		logged.Add(int64(proto.Size(it)))
		return false
	})
	var first []*packets.Packet
	for i := range devices {
		first = append(first, connect(t, c.nodes[0], 5, fmt.Sprint("d", i), persistent).subscribe(sub("image", 2)).expect(packets.Publish))
	}
	if logged.Load() > size {
		t.Errorf("the subscribers have added %d bytes to the Raft log", logged.Load())
	}
	c.crash(c.nodes[0])
	p.publish("image", "new", 1, true)
	var all []*peer
	resume := n.onThinLinks(func() {
		for i := range devices {
			all = append(all, connectRaw(t, n, 5, fmt.Sprint("d", i), persistent, longKeepAlive))
			synctest.Wait() // CONNACK may share the blocked write.
		}
	})
	if reserved, backlog := n.broker.reads.reservedBytes(), n.broker.backlog.bytes.Load(); reserved < size || reserved > 2*size || backlog > 0 {
		t.Errorf("%d bytes are reserved and the backlog has %d, want one reserved copy", reserved, backlog)
	}
	resume()
	for i, device := range all {
		device.wantConnack(0).wantResent(t, first[i])
		device.wantMessages("image", "new")
		device.acknowledge(first[i])
		device.quiet()
	}
	wantEmptyBacklog(t, n)
}

func TestRetainedQoS2IsReplacedBeforeItsState(t *testing.T) {
	onVirtualTime(t, testRetainedQoS2IsReplacedBeforeItsState)
}
func testRetainedQoS2IsReplacedBeforeItsState(t *testing.T) {
	c := newCluster(t, 2, Config{})
	p, image := connect(t, c.nodes[1], 5, "p"), strings.Repeat("x", 1000)
	p.publish("image", image, 2, true)
	c.nodes[0].hold(isQoS2State)
	s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("image", 2))
	c.nodes[0].awaitHeld(1)
	p.publish("image", "new", 1, true)
	c.nodes[0].releaseHeld()
	first := s.expect(packets.Publish)
	if string(first.Payload) != image {
		t.Fatalf("got %.20q first", first.Payload)
	}
	c.crash(c.nodes[0])
	s = connect(t, c.nodes[1], 5, "s", persistent)
	s.wantResent(t, first)
	s.wantMessages("image", "new")
}

// sendMixedSizes leaves small and large QoS 2 messages in flight to "s" on the first node. It returns their publisher, which
// is on the second node, and the packets that "s" got.
func sendMixedSizes(t *testing.T, c *cluster) (p *peer, sent []*packets.Packet) {
	t.Helper()
	s, p := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("t", 2)), connect(t, c.nodes[1], 5, "p")
	for _, size := range []int{1, 600_000, 2, 700_000, 3} {
		p.publish("t", strings.Repeat("x", size), 2, false)
		sent = append(sent, s.expect(packets.Publish))
	}
	return p, sent
}

// The messages on disk need more than the budget, and the small ones must not overtake them.
func TestTrimmedQoS2MessagesAreResentInOrder(t *testing.T) {
	onVirtualTime(t, testTrimmedQoS2MessagesAreResentInOrder)
}
func testTrimmedQoS2MessagesAreResentInOrder(t *testing.T) {
	c := newCluster(t, 2, Config{MaxBacklog: fleetBudget})
	p, first := sendMixedSizes(t, c)
	c.trimAll()
	c.crash(c.nodes[0])
	p.publish("t", "next", 1, false)
	s := connect(t, c.nodes[1], 5, "s", persistent)
	for _, m := range first {
		s.wantResent(t, m)
	}
	s.wantMessages("t", "next")
	wantEmptyBacklog(t, c.nodes[1])
}

// The claim still finds the messages in the queue, and the first read does not.
func TestQoS2MessagesTrimmedAfterTheClaimAreResentInOrder(t *testing.T) {
	onVirtualTime(t, testQoS2MessagesTrimmedAfterTheClaimAreResentInOrder)
}
func testQoS2MessagesTrimmedAfterTheClaimAreResentInOrder(t *testing.T) {
	c := newCluster(t, 2, Config{MaxBacklog: fleetBudget})
	p, first := sendMixedSizes(t, c)
	var turns []func()
	for range cap(c.nodes[1].broker.reads.queueTurns) {
		turns = append(turns, takeTurn(c.nodes[1].broker.reads.queueTurns))
	}
	s := connectRaw(t, c.nodes[1], 5, "s", persistent)
	s.wantConnack(0)
	before := c.nodes[1].store.Cursor("s")
	if c.trimAll(); c.nodes[1].store.Cursor("s") <= before {
		t.Fatal("the trim has dropped nothing")
	}
	p.publish("t", "next", 1, false)
	for _, end := range turns {
		end()
	}
	for _, m := range first {
		s.wantResent(t, m)
	}
	s.wantMessages("t", "next")
	for _, m := range first {
		s.acknowledge(m)
	}
	s.disconnect()
	connect(t, c.nodes[1], 5, "s", persistent).quiet()
	wantEmptyBacklog(t, c.nodes[1])
}

func TestWaitingRetainedCopyHoldsNoMemory(t *testing.T) {
	onVirtualTime(t, testWaitingRetainedCopyHoldsNoMemory)
}
func testWaitingRetainedCopyHoldsNoMemory(t *testing.T) {
	n, image := sharing(t, Config{MaxBacklog: fleetBudget}), strings.Repeat("x", 600_000)
	connect(t, n, 5, "p").publish("r/image", image, 2, true)
	s := connect(t, n, 5, "s", persistent).subscribe(sub("r/+", 2), sub("r/#", 2))
	first := s.expect(packets.Publish)
	time.Sleep(2 * grantTimeout) // Memory that was granted but not used has been returned by then.
	if synctest.Wait(); n.broker.reads.reservedBytes() > 0 {
		t.Error("a client that does not acknowledge holds memory for which others could wait")
	}
	s.acknowledge(first)
	s.wantMessages("r/image", image)
}
