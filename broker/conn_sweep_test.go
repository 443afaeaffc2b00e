package broker

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
)

func TestNextSweep(t *testing.T) {
	const lastRead, keepAlive, stall = int64(time.Hour), int64(160 * time.Second), 32 * time.Second
	for name, tt := range map[string]struct {
		prepare func(c *client)
		want    int64
	}{
		"idle":           {func(*client) {}, lastRead + keepAlive},
		"no keep alive":  {func(c *client) { c.keepAlive = 0 }, noSweep},
		"before CONNACK": {func(c *client) { c.accepted.Store(false) }, noSweep},
		"small write":    {func(c *client) { c.flow.written.Store(minPollBytes - 1) }, lastRead + keepAlive},
		"large write":    {func(c *client) { c.flow.written.Store(minPollBytes) }, lastRead + int64(2*time.Second)},
		"unsent data":    {func(c *client) { c.flow.acked.Store(1) }, lastRead + int64(2*time.Second)},
		"accepted data":  {func(c *client) { c.flow.movedAt.Store(lastRead + 5) }, lastRead + 5 + keepAlive},
		"running write":  {func(c *client) { c.flow.writeSince.Store(1) }, 0},
		"large packet":   {func(c *client) { c.largeBufSize.Store(1) }, 0},
		"pooled buffer":  {func(c *client) { c.in.hasPooled.Store(true) }, lastRead + int64(pooledBufTimeout)},
		"closing":        {func(c *client) { c.closeDeadline.Store(7) }, 7},
		"pooled buffer that cannot be taken back": {
			func(c *client) { c.in.hasPooled.Store(true); c.sock.conn = struct{ net.Conn }{} }, lastRead + keepAlive,
		},
	} {
		c := &client{flow: socketProgress{stallTimeout: int64(stall)}, sock: socket{conn: new(net.TCPConn)}, keepAlive: keepAlive}
		c.accepted.Store(true)
		c.flow.lastRead.Store(lastRead)
		c.flow.polledAt.Store(lastRead)
		if tt.prepare(c); c.nextSweep() != tt.want {
			t.Errorf("%s: due at %d, want %d", name, c.nextSweep(), tt.want)
		}
	}
}

// Sweeps run back to back, so that requests arrive at every point of a visit.
func TestSweepRequestIsNeverLost(t *testing.T) { onVirtualTime(t, testSweepRequestIsNeverLost) }
func testSweepRequestIsNeverLost(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "p")
	c := n.broker.findClient("p")
	var requests sync.WaitGroup
	for range 2000 {
		requests.Go(func() {
			c.wakeOnSweep.Store(true)
			c.requestSweep()
		})
		c.requestSweep()
		n.broker.sweepAt(n.broker.tick.Load())
		requests.Wait()
		until(t, func() bool {
			n.broker.sweepAt(n.broker.tick.Load())
			return !c.wakeOnSweep.Load()
		}, "a request was lost")
	}
}

func TestEndedConnectionIsNotKept(t *testing.T) { onVirtualTime(t, testEndedConnectionIsNotKept) }
func testEndedConnectionIsNotKept(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p := connect(t, n, 5, "p").subscribe(sub("a", 1))
	connect(t, n, 5, "q").publish("a", "x", 1, false)
	p.wantMessages("a", "x")
	b, c := n.broker, n.broker.findClient("p")
	if _, listed := b.hasQueued.Load(c); !listed {
		t.Fatal("a client that had a message is not listed")
	}
	p.conn.Close()
	<-c.done
	c.scheduleSweep(int64(time.Hour)) // as a visit that was already running would
	if _, listed := b.hasQueued.Load(c); listed {
		t.Error("it is still listed as having messages")
	}
	b.sweeps.mu.Lock()
	defer b.sweeps.mu.Unlock()
	for _, due := range b.sweeps.due.Take(noSweep - 1) {
		if due == c {
			t.Error("it is still scheduled")
		} else {
			b.sweeps.due.Add(due, 0)
		}
	}
}

// A pause of the process counts neither against a keep alive nor as time without a lease.
func TestPauseDisconnectsNobody(t *testing.T) { onVirtualTime(t, testPauseDisconnectsNobody) }
func testPauseDisconnectsNobody(t *testing.T) {
	n := newCluster(t, 1, Config{NoLeaseTimeout: 8 * time.Second}).nodes[0]
	connect(t, n, 5, "p", func(p *packets.Packet) { p.Connect.Keepalive = 10 })
	b, c := n.broker, n.broker.findClient("p")
	isOpenAfter := func(step time.Duration, times int) bool {
		for range times {
			now := b.tick.Load() + int64(step)
			b.advanceTick(now)
			b.sweepAt(now)
		}
		return c.closeDeadline.Load() == 0
	}
	isOpenAfter(time.Second, 5)
	b.SetServing(false) // The node can notice that its lease has expired before the sweeper has woken up.
	if !isOpenAfter(25*time.Second, 1) {
		t.Fatal("the pause has ended the connection")
	}
	b.SetServing(true)
	if !isOpenAfter(time.Second, 9) || isOpenAfter(time.Second, 2) {
		t.Error("the keep alive does not go on from where the pause began")
	}
}

// A writer holds a buffer of bufSize, so thousands of them must not queue for a lock that all connections share.
func TestWriterDoesNotWaitForTheSweeper(t *testing.T) {
	onVirtualTime(t, testWriterDoesNotWaitForTheSweeper)
}
func testWriterDoesNotWaitForTheSweeper(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p := connect(t, n, 5, "p")
	c := n.broker.findClient("p")
	n.broker.sweepAt(n.broker.tick.Load())
	n.broker.sweeps.mu.Lock()
	defer n.broker.sweeps.mu.Unlock()
	c.queueControl(func(dst []byte) []byte { return append(dst, packets.Pingresp<<4, 0) })
	p.expect(packets.Pingresp)
}
