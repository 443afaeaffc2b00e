package broker

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// sharing returns a node whose clients are bounded by its backlog alone, as by default.
func sharing(t *testing.T, cfg Config) *node {
	t.Helper()
	n := newCluster(t, 1, cfg).nodes[0]
	cfg = *n.broker.Config()
	cfg.MaxQueuedBytes = 0
	require.NoError(t, n.broker.Configure(cfg))
	return n
}

// lagging subscribes to a topic and is sent one message at a time: the others wait in the
// node until the test takes them.
func lagging(t *testing.T, n *node, id, topic string, opts ...option) *peer {
	t.Helper()
	s := connect(t, n, 5, id, append(opts, receiveMaximum(1))...).subscribe(sub(topic, 1))
	return s
}

// publishNumbered publishes count distinct messages of QoS 1, and returns their payloads. Each one has reached
// the queue or the socket of every subscriber before the next is sent. A writer that ran late would make room in
// the middle of a burst, and so change which messages are dropped.
func (c *peer) publishNumbered(topic string, count, size int) (payloads []string) {
	c.t.Helper()
	for i := range count {
		payloads = append(payloads, fmt.Sprintf("%8d", i)+strings.Repeat("x", size-8))
		c.publish(topic, payloads[i], 1, false)
		synctest.Wait()
	}
	return payloads
}

func wantEmptyBacklog(t *testing.T, n *node) {
	t.Helper()
	l := &n.broker.backlog
	until(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.bytes.Load() == 0 && len(l.payloads) == 0 && n.broker.reads.reservedBytes() == 0
	}, "the backlog counts what waits no more")
}

// pausedConn blocks its writes from when pause is set until resume is called or it is closed.
type pausedConn struct {
	net.Conn
	pause   *atomic.Bool
	resumed context.Context
	resume  func()
}

func (c pausedConn) Write(p []byte) (int, error) {
	if c.pause.Load() {
		<-c.resumed.Done()
	}
	return c.Conn.Write(p)
}

func (c pausedConn) Close() error {
	defer c.resume()
	return c.Conn.Close()
}

// pauseWrites calls connectClients, and then blocks the node's writes to those clients until resume is called.
func (n *node) pauseWrites(connectClients func()) (resume func()) {
	var pause atomic.Bool
	all, resume := context.WithCancel(context.Background())
	n.wrap.Store(new(func(c net.Conn) net.Conn {
		resumed, resumeOne := context.WithCancel(all)
		return pausedConn{c, &pause, resumed, resumeOne}
	}))
	connectClients()
	n.wrap.Store(nil)
	pause.Store(true)
	return resume
}

// paused connects subscribers of a topic, whose sockets then take nothing until resume.
func paused(t *testing.T, n *node, count int, topic string, qos byte) (all []*peer, resume func()) {
	resume = n.pauseWrites(func() {
		for i := range count {
			all = append(all, connect(t, n, byte(4+i%2), fmt.Sprint(topic, i)))
			all[i].subscribe(sub(topic, qos))
		}
	})
	return all, resume
}

// Neither bytes nor a number of messages bound a clean session while the backlog has room.
func TestCleanSessionUsesTheBacklog(t *testing.T) { onVirtualTime(t, testCleanSessionUsesTheBacklog) }
func testCleanSessionUsesTheBacklog(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 16 << 20, MaxQueuedMessages: 100})
	s := lagging(t, n, "s", "fw")
	s.wantMessages("fw", connect(t, n, 5, "p").publishNumbered("fw", 128, 64<<10)...)
	wantEmptyBacklog(t, n)
}

// A client alone cannot fill the backlog. It is disconnected when it would lose a message.
func TestOneClientLeavesRoom(t *testing.T) { onVirtualTime(t, testOneClientLeavesRoom) }
func testOneClientLeavesRoom(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 3 << 20})
	s := lagging(t, n, "s", "fw")
	p := connect(t, n, 5, "p")
	for range 100 {
		if p.publishNumbered("fw", 1, 50_000); n.broker.isBacklogAbove(evictStartEighths) {
			t.Fatalf("%d bytes wait", n.broker.backlog.bytes.Load())
		}
	}
	until(t, func() bool { return strings.Contains(n.problemLog.String(), "buffer_full") }, "the loss is not reported")
	s.closed(codec.ReasonQuotaExceeded)
}

// Messages that wait for many clients count once, and no writer has a copy of a large one.
func TestOneImageForMany(t *testing.T) {
	for _, tt := range []struct {
		qos         byte
		count, size int
	}{{1, 3, 500_000}, {0, 3, 500_000}, {1, 100, 10_000}} {
		runOnVirtualTime(t, fmt.Sprint(tt), func(t *testing.T) {
			n := sharing(t, Config{MaxBacklog: 4 << 20})
			all, resume := paused(t, n, 24, "fw", tt.qos)
			sent := connect(t, n, 5, "p").publishNumbered("fw", tt.count, tt.size)
			if tt.size > bufSize {
				until(t, func() bool { return n.broker.backlog.bytes.Load() >= int64(tt.count*tt.size) }, "what is being written is not counted")
			}
			if held := n.broker.MemoryByUser()[""]; held > 4<<20 {
				t.Errorf("the user is said to hold %d bytes", held)
			}
			resume()
			for _, s := range all {
				s.wantMessages("fw", sent...)
			}
			wantEmptyBacklog(t, n)
		})
	}
}

// Each client reads a retained image from the store, and one copy waits for all of them.
func TestRetainedImageForMany(t *testing.T) { onVirtualTime(t, testRetainedImageForMany) }
func testRetainedImageForMany(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 16 << 20})
	p, image := connect(t, n, 5, "p"), strings.Repeat("x", 900_000)
	p.publish("fw/a", "first", 1, true)
	p.publish("fw/b", image, 1, true)
	var all []*peer
	for i := range 8 {
		all = append(all, lagging(t, n, fmt.Sprint("s", i), "fw/#"))
		until(t, func() bool { _, bytes := n.broker.totalQueued(); return bytes > (i+1)*len(image) }, "the image does not wait")
	}
	if got := n.broker.reads.reservedBytes(); got > 1<<20 {
		t.Errorf("%d bytes are counted", got)
	}
	for _, s := range all {
		s.wantMessages("fw/a", "first")
		s.wantMessages("fw/b", image)
	}
	wantEmptyBacklog(t, n)
}

// Retained messages and a session's queue stay in the store until the client has room.
func TestStoredMessagesWaitInTheStore(t *testing.T) {
	onVirtualTime(t, testStoredMessagesWaitInTheStore)
}
func testStoredMessagesWaitInTheStore(t *testing.T) {
	n := sharing(t, Config{})
	lagging(t, n, "away", "fw/#", persistent).disconnect()
	p := connect(t, n, 5, "p")
	image := func(i int) string { return strings.Repeat(string(rune('a'+i)), 900_000) }
	for i := range 20 {
		p.publish("fw/"+image(i)[:1], image(i), 1, true)
	}
	for _, s := range []*peer{connect(t, n, 5, "away", persistent, receiveMaximum(1)), lagging(t, n, "new", "fw/#")} {
		for i := range 20 {
			s.wantMessages("fw/"+image(i)[:1], image(i))
			if _, bytes := n.broker.totalQueued(); bytes > 4*defaultQueueBytes { // for both clients
				t.Fatalf("%d bytes wait in memory", bytes)
			}
		}
	}
}

// As in Mosquitto, a thousand messages of QoS 0 may wait whatever their size.
func TestZeroBacklog(t *testing.T) { onVirtualTime(t, testZeroBacklog) }
func testZeroBacklog(t *testing.T) {
	n := sharing(t, Config{})
	all, resume := paused(t, n, 1, "cam", 0)
	sent := connect(t, n, 5, "p").publishNumbered("cam", qos0Allowance+100, 10_000)
	if lost := n.broker.Stats().Dropped; lost == 0 || lost > 100 {
		t.Errorf("%d messages are dropped", lost)
	}
	resume()
	all[0].wantMessages("cam", sent[:qos0Allowance]...)
}

// The backlog is relieved at the expense of the largest holder, though it came first.
func TestLargestHolderLoses(t *testing.T) { onVirtualTime(t, testLargestHolderLoses) }
func testLargestHolderLoses(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 6 << 20})
	hog, other := lagging(t, n, "hog", "hog"), lagging(t, n, "other", "other")
	p := connect(t, n, 5, "p")
	p.publishNumbered("hog", 80, 50_000)
	sent := p.publishNumbered("other", 20, 50_000)
	until(t, func() bool { return !n.broker.isBacklogAbove(evictStopEighths) }, "the backlog is not relieved")
	other.wantMessages("other", sent...)
	until(t, func() bool { return strings.Contains(n.problemLog.String(), "client=hog") }, "the loss is not reported")
	hog.closed(codec.ReasonQuotaExceeded)
	if lost := n.broker.Stats().Dropped; lost != 79 || !strings.Contains(n.problemLog.String(), "backlog_full") {
		t.Errorf("%d are counted, want all but the one in flight; the log has %s", lost, n.problemLog.String())
	}
}

// Many small holders of one user lose before a larger one of another user.
func TestLargestUserLoses(t *testing.T) { onVirtualTime(t, testLargestUserLoses) }
func testLargestUserLoses(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 6 << 20})
	p := connect(t, n, 5, "p")
	calm := lagging(t, n, "calm", "calm", withUser("calm", ""))
	sent := p.publishNumbered("calm", 20, 50_000)
	for i := range 30 {
		lagging(t, n, fmt.Sprint("hog", i), fmt.Sprint("hog", i), withUser("greedy", ""))
		p.publishNumbered(fmt.Sprint("hog", i), 6, 50_000)
	}
	until(t, func() bool { return !n.broker.isBacklogAbove(evictStartEighths) }, "the backlog is not relieved")
	calm.wantMessages("calm", sent...)
}

// Clients that are spared for now, each for one recent message, still count for their user.
func TestSparedHoldersCountForTheirUser(t *testing.T) {
	onVirtualTime(t, testSparedHoldersCountForTheirUser)
}
func testSparedHoldersCountForTheirUser(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 64 << 20})
	p := connect(t, n, 5, "p")
	lagging(t, n, "calm", "calm", withUser("calm", ""))
	p.publishNumbered("calm", 8, 50_000)
	for i := range 20 {
		lagging(t, n, fmt.Sprint("hog", i), fmt.Sprint("hog", i), withUser("greedy", ""))
		p.publishNumbered(fmt.Sprint("hog", i), 3, 50_000)
	}
	for _, h := range n.broker.evictionCandidates() {
		if h.c.user != "greedy" {
			t.Errorf("%s would lose messages", h.c.id)
		}
	}
}

// A stalled client is disconnected only when the backlog is short and it holds the most.
func TestStalledHolderIsDisconnected(t *testing.T) { onVirtualTime(t, testStalledHolderIsDisconnected) }
func testStalledHolderIsDisconnected(t *testing.T) {
	n := sharing(t, Config{MaxBacklog: 6 << 20, StallTimeout: time.Millisecond})
	// With this timeout, any write that spans a tick of the sweeper counts as stalled, and that
	// disconnects a client without a keep alive. So every client has one, the healthy ones too.
	keepAlive := func(p *packets.Packet) { p.Connect.Keepalive = 1200 }
	n.pauseWrites(func() {
		for _, id := range []string{"large", "small"} {
			connect(t, n, 5, id, keepAlive).subscribe(sub(id, 1))
		}
	})
	large, small, p := n.broker.findClient("large"), n.broker.findClient("small"), connect(t, n, 5, "p", keepAlive)
	p.publishNumbered("small", 10, 50_000)
	p.publishNumbered("large", 60, 50_000)
	until(t, func() bool {
		now := n.broker.tick.Load()
		return large.flow.isStalled(now) && small.flow.isStalled(now)
	}, "nobody is stalled")
	if large.shouldStopReading() {
		t.Fatal("disconnected while the backlog has room")
	}
	s := lagging(t, n, "s", "s", keepAlive)
	sent := p.publishNumbered("s", 35, 50_000)
	until(t, func() bool { return strings.Contains(n.problemLog.String(), "backlog_full") }, "no disconnect is reported")
	until(t, large.shouldStopReading, "the largest holder is still connected")
	s.wantMessages("s", sent...)
	if small.shouldStopReading() {
		t.Error("the smaller holder is disconnected too")
	}
}

// A small message for a blocked client does not keep the whole read of its publisher.
func TestBlockedClientGetsACopy(t *testing.T) { onVirtualTime(t, testBlockedClientGetsACopy) }
func testBlockedClientGetsACopy(t *testing.T) {
	n := sharing(t, Config{})
	all, resume := paused(t, n, 1, "t", 0)
	p, s := connect(t, n, 4, "p"), n.broker.findClient("t0")
	p.publish("t", "first", 0, false)
	until(t, func() bool { return s.flow.isWriteBlocked(s.b.tick.Load()) }, "the writer is not blocked")
	p.write(p.frame("t", "second", codec.PublishOptions{}))
	p.quiet()
	if s.out.qos0.len() != 1 || !s.out.qos0.at(0).private {
		t.Fatal("the message is not copied")
	}
	resume()
	all[0].wantMessages("t", "first", "second")
}
