package loadgen

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// publisher is an MQTT client that sends numbered messages. At QoS 0, window keeps it from outrunning its
// subscribers. At QoS 1 and 2, sender does the publishing.
type publisher struct {
	run     *run
	index   uint32
	id      string
	topic   string
	addr    string
	conn    *clientConn
	packets *publishBuffer
	window  qos0Window
	sender  *ackedSender
	// receivers is the number of subscribers that should receive each message. A share group counts as one.
	receivers int
	// sent counts the messages written. It is atomic because the run polls it for progress.
	sent atomic.Uint32
	lag  histogram // in a fixed-rate run, how late messages were sent
	done chan struct{}
}

func (p *publisher) open(ctx context.Context) error {
	c := &p.run.cfg
	l, err := connect(ctx, c, p.addr, connectPacket(c, p.id, true, false))
	if err != nil {
		return err
	}
	p.conn = l
	p.packets = newPublishBuffer(c, p.topic, p.index)
	p.done = make(chan struct{})
	p.window = qos0Window{wake: make(chan struct{}, 1), limit: int64(c.Window) * int64(p.receivers)}
	if c.QoS > 0 {
		p.sender = newAckedSender(p, min(c.Window, l.receiveMax))
	}
	return nil
}

// shouldStop reports whether the run has been stopped, or the publisher has reached its Count or Duration.
func (p *publisher) shouldStop() bool {
	c := &p.run.cfg
	return p.run.stopped.Load() || c.Count > 0 && int(p.sent.Load()) >= c.Count ||
		c.Duration > 0 && p.run.now()-p.run.publishStart.Load() >= int64(c.Duration) && !c.shouldExtend()
}

// nextBatchSize returns limit, reduced to what fits in the write buffer and to what remains of Count.
func (p *publisher) nextBatchSize(limit int) int {
	n := min(limit, p.packets.capacity())
	if c := p.run.cfg.Count; c > 0 {
		n = min(n, c-int(p.sent.Load()))
	}
	return n
}

// publishQoS0 sends batches of QoS 0 messages as fast as the window allows, until shouldStop.
func (p *publisher) publishQoS0() error {
	defer close(p.done)
	for !p.shouldStop() {
		allowed := p.window.waitForSpace(p.packets.capacity(), p.receivers, p.run)
		n := p.nextBatchSize(allowed)
		if n <= 0 {
			continue
		}
		now, seq := p.run.now(), p.sent.Load()
		for i := range n {
			p.packets.patch(i, 0, seq+uint32(i), now)
		}
		p.window.inFlight.Add(int64(n * p.receivers))
		if _, err := p.conn.Write(p.packets.buf[:n*p.packets.size]); err != nil {
			return p.connError(err)
		}
		p.sent.Add(uint32(n))
	}
	return nil
}

// connError wraps a read or write error with the client ID. It returns nil if the run itself is closing.
func (p *publisher) connError(err error) error {
	if p.run.closing.Load() {
		return nil
	}
	return fmt.Errorf("publisher %s lost its connection: %w", p.id, err)
}

// discardInput reads and ignores what a QoS 0 publisher receives, until a DISCONNECT or the connection's end.
func (p *publisher) discardInput() error {
	buf := make([]byte, 512)
	for {
		n, err := p.conn.Read(buf)
		if err != nil {
			return p.connError(err)
		}
		if n > 0 && buf[0]>>4 == packetDisconnect {
			return p.connError(fmt.Errorf("the broker disconnected: % x", buf[:n]))
		}
	}
}

// qos0Window is end-to-end flow control for a QoS 0 publisher. It limits the deliveries that subscribers have
// not yet received, so that a broker has no reason to drop messages for slow consumers.
type qos0Window struct {
	limit    int64 // in deliveries; negative means no limit
	inFlight atomic.Int64
	waiting  atomic.Bool
	wake     chan struct{}
	stalls   int
}

// maxStallTimeout is the longest that a full qos0Window waits for a delivery before it assumes loss.
const maxStallTimeout = time.Second

// waitForSpace returns how many of want messages fit in the window now. If too few do, it blocks until the
// window is half empty, has stalled or the run stops, and returns 0 so that the caller tries again.
func (g *qos0Window) waitForSpace(want, receivers int, r *run) int {
	if g.limit < 0 {
		return want
	}
	free := g.limit - g.inFlight.Load()
	// Require a whole batch or half the window. Resuming at the first free slot would write messages one by one.
	if free >= min(int64(want*receivers), g.limit/2) && free >= int64(receivers) {
		return min(want, int(free)/receivers)
	}
	g.waiting.Store(true)
	defer g.waiting.Store(false)
	if g.inFlight.Load() <= g.limit/2 {
		return 0
	}
	stall := time.NewTimer(r.stallTimeout)
	defer stall.Stop()
	for before := g.inFlight.Load(); ; before = g.inFlight.Load() {
		select {
		case <-g.wake:
			return 0
		case <-r.stop:
			return 0
		case <-stall.C:
		}
		if g.inFlight.Load() == before {
			g.stalls++
			g.inFlight.Store(0)
			return 0
		}
		stall.Reset(r.stallTimeout)
	}
}

// credit frees the space of n completed deliveries, and wakes the publisher once the window is half empty.
func (g *qos0Window) credit(n int64) {
	if g.limit < 0 {
		return
	}
	if g.inFlight.Add(-n) <= g.limit/2 && g.waiting.Load() {
		wakeup.Signal(g.wake)
	}
}

// paceLoop sends single messages at cfg.Rate, round-robin over the publishers, until the run ends. If it
// falls behind schedule, it sends without sleeping, and the delay is recorded as the publisher's lag.
func (r *run) paceLoop(ctx context.Context) error {
	defer r.endPacing()
	c := &r.cfg
	interval := 1e9 / c.Rate
	// Let thousands of new goroutines start first, or the messages that fell due meanwhile would form a burst.
	runtime.GC()
	from := r.now()
	r.publishStart.Store(from)
	sleep := newSleeper()
	defer sleep.close()
	for k := 0; ; k++ {
		due := int64(float64(k) * interval)
		if c.Count > 0 && k >= c.Count*len(r.pubs) || c.Duration > 0 && due >= int64(c.Duration) && !c.shouldExtend() {
			return nil
		}
		due += from
		if wait := due - r.now(); wait > 0 {
			sleep.sleep(wait)
		}
		if ctx.Err() != nil || r.stopped.Load() {
			return nil
		}
		if err := r.pubs[k%len(r.pubs)].sendPaced(due); err != nil {
			return err
		}
	}
}

// endPacing notifies the publishers of a fixed-rate run that no more messages will be scheduled.
func (r *run) endPacing() {
	for _, p := range r.pubs {
		if p.sender != nil {
			p.sender.endPacing()
		} else {
			close(p.done)
		}
	}
}

// sendPaced sends one message of a fixed-rate run. due is its scheduled send time, in run.now time.
func (p *publisher) sendPaced(due int64) error {
	if p.sender != nil {
		if err := p.sender.sendPaced(due); err != nil {
			return p.connError(err)
		}
		return nil
	}
	now := p.run.now()
	p.lag.add(now - due)
	p.packets.patch(0, 0, p.sent.Load(), now)
	if _, err := p.conn.Write(p.packets.buf[:p.packets.size]); err != nil {
		return p.connError(err)
	}
	p.sent.Add(1)
	return nil
}
