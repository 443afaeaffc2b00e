package broker

import (
	"strconv"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// publishJobs publishes the numbers from 0 to count-1 on topic a.
func publishJobs(t *testing.T, n *node, count int, qos byte) {
	p := connect(t, n, 5, "publisher")
	for i := range count {
		p.publish("a", strconv.Itoa(i), qos, false)
	}
}

// With an interval of an hour, a member gets its next job only if the acknowledgement is reported early.
func TestBusyMemberReportsWithoutDelay(t *testing.T) {
	onVirtualTime(t, testBusyMemberReportsWithoutDelay)
}
func testBusyMemberReportsWithoutDelay(t *testing.T) {
	c := newCluster(t, 2, Config{ProgressInterval: time.Hour})
	s := connect(t, c.nodes[0], 5, "s", receiveMaximum(2)).subscribe(sub("$share/g/a", 1))
	publishJobs(t, c.nodes[1], 6, 1)
	s.skipTo(packets.Publish) // The first job is never finished, and takes only its own place in the window.
	s.wantMessages("a", "1", "2", "3", "4", "5")
}

func TestMemberGetsItsJobsBeforeUnsuback(t *testing.T) {
	onVirtualTime(t, testMemberGetsItsJobsBeforeUnsuback)
}
func testMemberGetsItsJobsBeforeUnsuback(t *testing.T) {
	c := newCluster(t, 2, Config{})
	n := c.nodes[0]
	s := connect(t, n, 5, "leaves", receiveMaximum(2)).subscribe(sub("$share/g/a", 2))
	n.hold(isQoS2State) // The jobs cannot be written until their QoS 2 states are applied.
	publishJobs(t, c.nodes[1], 4, 2)
	other := connect(t, c.nodes[1], 5, "stays").subscribe(sub("$share/g/a", 2))
	other.wantMessages("a", "2", "3")
	s.write(s.appendRequest(nil, packets.Unsubscribe, 9, "$share/g/a", 0))
	until(t, func() bool { return len(n.store.Session("leaves").GetSubscriptions()) == 0 }, "the subscription has ended")
	n.releaseHeld()
	jobs := []*packets.Packet{s.expect(packets.Publish), s.expect(packets.Publish)}
	s.expect(packets.Unsuback) // The client sends no PUBREC until then.
	for _, job := range jobs {
		s.ack(codec.TypePubrec, job.PacketID, 0)
		s.expect(packets.Pubrel)
		s.ack(codec.TypePubcomp, job.PacketID, 0)
	}
	s.disconnect()
	other.quiet()
}

// A job that waits behind the retained messages of another subscription also comes before UNSUBACK.
func TestDeferredJobComesBeforeUnsuback(t *testing.T) {
	onVirtualTime(t, testDeferredJobComesBeforeUnsuback)
}
func testDeferredJobComesBeforeUnsuback(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.afterRetainedRead.Store(new(func() { time.Sleep(leaveTimeout / 2) }))
	s := connect(t, n, 5, "leaves").subscribe(sub("$share/g/a", 1), sub("b", 1))
	publishJobs(t, n, 1, 1)
	s.write(s.appendRequest(nil, packets.Unsubscribe, 9, "$share/g/a", 0))
	s.expect(packets.Publish)
	s.expect(packets.Unsuback)
}

// Most clients pass a QoS 2 message to the application at PUBREL, so that must come before UNSUBACK too.
func TestPubrelComesBeforeUnsuback(t *testing.T) { onVirtualTime(t, testPubrelComesBeforeUnsuback) }
func testPubrelComesBeforeUnsuback(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "leaves", persistent).subscribe(sub("$share/g/a", 2))
	publishJobs(t, n, 1, 2)
	job := s.expect(packets.Publish)
	n.hold(isQoS2State)
	s.ack(codec.TypePubrec, job.PacketID, 0)
	s.write(s.appendRequest(nil, packets.Unsubscribe, 9, "$share/g/a", 0))
	s.quiet()
	n.releaseHeld()
	s.expect(packets.Pubrel)
	s.expect(packets.Unsuback)
}

// A clean session takes its begun QoS 2 messages with it, but a message that was never written has not begun.
func TestUnwrittenQoS2JobSurvivesItsMember(t *testing.T) {
	onVirtualTime(t, testUnwrittenQoS2JobSurvivesItsMember)
}
func testUnwrittenQoS2JobSurvivesItsMember(t *testing.T) {
	c := newCluster(t, 2, Config{})
	n := c.nodes[0]
	s := connect(t, n, 5, "leaves").subscribe(sub("$share/g/a", 2))
	submitted := make(chan struct{}, 2)
	n.hold(func(it *logpb.Item) bool {
		keep := isQoS2State(it) || it.GetRelease() != nil
		if keep {
			submitted <- struct{}{}
		}
		return keep
	})
	publishJobs(t, c.nodes[1], 1, 2)
	other := connect(t, c.nodes[1], 5, "stays").subscribe(sub("$share/g/a", 2))
	<-submitted
	s.disconnect()
	<-submitted
	n.releaseHeld()
	other.wantMessages("a", "0")
}

// A closing connection ignores new messages, so its cursor must not pass them.
func TestClosingConnectionSkipsNothing(t *testing.T) {
	onVirtualTime(t, testClosingConnectionSkipsNothing)
}
func testClosingConnectionSkipsNothing(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "s", persistent)
	c := n.broker.findClient("s")
	c.mu.Lock()
	before := c.out.currentCursor()
	c.out.closing = true
	c.mu.Unlock()
	c.skipStored(before + 2)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.closing = false; c.out.currentCursor() != before {
		t.Errorf("the cursor moved from %d to %d", before, c.out.currentCursor())
	}
}
