package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// progressQueue collects the connections whose acknowledgements progressLoop has yet to report to the Raft log.
type progressQueue struct {
	mu      sync.Mutex
	clients map[*client]struct{}
	// retries are the disconnect records that did not reach the Raft log and must be submitted again.
	retries []*pendingDisconnect
	wakeup  chan struct{}

	largeBytes atomic.Int64  // bytes of large payloads delivered since the last report
	early      chan struct{} // ends the wait for ProgressInterval
}

// earlyReportBytes is how many bytes of large messages cause a progress report before ProgressInterval ends.
// Every node writes a message to disk unless it learns of the acknowledgement before its memtable
// is full, which at full speed takes about as long as the interval.
const earlyReportBytes = 1 << 20

// countLargePayload counts a message with receivers on this node towards earlyReportBytes. It does not block.
func (p *progressQueue) countLargePayload(m *session.Message) {
	if size := len(m.Payload); size >= fsm.LargePayload && m.QoS > 0 && p.largeBytes.Add(int64(size)) >= earlyReportBytes {
		p.largeBytes.Store(0)
		p.skipInterval()
	}
}

// skipInterval makes progressLoop submit its next report without waiting for ProgressInterval. It does not block.
func (p *progressQueue) skipInterval() {
	wakeup.Signal(p.early)
}

// maxDisconnectRetries limits the disconnect records that wait for a retry. A node that collects more has
// been without a lease for so long that its incarnation ends, which disconnects all its sessions anyway.
const maxDisconnectRetries = 100_000

// addRetry queues a disconnect record to be submitted again. It returns false if too many are waiting.
func (p *progressQueue) addRetry(e *pendingDisconnect) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.retries) >= maxDisconnectRetries {
		return false
	}
	p.retries = append(p.retries, e)
	return true
}

// wakeForRetries wakes progressLoop if any disconnect records wait to be submitted again.
func (p *progressQueue) wakeForRetries() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.retries) > 0 {
		p.wakeLoop()
	}
}

func (p *progressQueue) wakeLoop() {
	wakeup.Signal(p.wakeup)
}

// add includes c in the next progress report.
func (p *progressQueue) add(c *client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.clients == nil {
		p.clients = map[*client]struct{}{}
	}
	p.clients[c] = struct{}{}
	p.wakeLoop()
}

// takeAll removes and returns the clients with progress to report and the disconnect records to retry.
func (p *progressQueue) takeAll() (map[*client]struct{}, []*pendingDisconnect) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m, k := p.clients, p.retries
	p.clients, p.retries = nil, nil
	return m, k
}

// progressLoop batches the cursors of all clients, and submits them to the Raft log ProgressInterval after
// the first one moved. An idle node runs no timer.
func (b *Broker) progressLoop() {
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-b.progress.wakeup:
		}
		t := time.NewTimer(b.Config().ProgressInterval)
		select {
		case <-b.ctx.Done():
			t.Stop()
			return
		case <-t.C:
		case <-b.progress.early:
			t.Stop()
		}
		b.progress.largeBytes.Store(0)
		b.flushProgress()
	}
}

// flushProgress submits the waiting disconnect records, the moved cursors and outdated subscription lists.
func (b *Broker) flushProgress() {
	moved, retries := b.progress.takeAll()
	for _, e := range retries {
		b.submitDisconnect(e, nil)
	}
	b.reportProgress(moved, false)
	b.refreshSubLists()
}

// reportProgress submits the clients' cursors and receipts, after the QoS 2 states that they depend on, and may
// block. Unless urgent, it skips a client whose last receipts are not applied yet, as it would repeat them.
func (b *Broker) reportProgress(clients map[*client]struct{}, urgent bool) {
	var list []*logpb.SessionProgress
	var reporters []*client
	outcomes := 0
	for c := range clients {
		c.submitQoS2States()
		c.submitReturn()
		if p := c.takeProgress(urgent); p != nil {
			list = append(list, p)
			reporters = append(reporters, c)
			outcomes += len(p.Receipts.GetOutcomes())
		}
		if outcomes >= maxCommandOutcomes {
			b.submitProgress(list, reporters)
			list, reporters, outcomes = nil, nil, 0
		}
	}
	if len(list) > 0 {
		b.submitProgress(list, reporters)
	}
}

func progressCommand(list ...*logpb.SessionProgress) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: list}}}
}

// submitProgress submits list[i] for each clients[i] in one command. On failure they report again later.
func (b *Broker) submitProgress(list []*logpb.SessionProgress, clients []*client) {
	b.deps.Log.Submit(progressCommand(list...), func(r fsm.Result) {
		for i, c := range clients {
			if r.Err != nil {
				c.retryCursorReport(list[i])
				c.currentReplays().retryReport(list[i].Playbacks)
			} else if c.inProcess != nil {
				c.inProcess.pruneExpired(list[i].Cursor)
			}
			c.out.retained.reportDone(list[i].Replayed, r)
			if report := list[i].Receipts; report != nil {
				c.mu.Lock()
				c.out.receipts.reportDone(report, r.Err)
				c.scheduleProgress() // The cursor may have waited for this report.
				c.mu.Unlock()
			}
		}
	})
}

// takeProgress returns the client's next progress report and marks it as sent, or nil if none is due now.
func (c *client) takeProgress(urgent bool) *logpb.SessionProgress {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	o.reportPending = false
	p := o.currentCursor()
	due := o.receipts.hasUnreported()
	if o.closed || o.sessionLost || p <= o.cursor && !o.progressed && !due || due && o.receipts.pending.reports > 0 && !urgent {
		return nil
	}
	r := &logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Cursor: uint64(p), Expired: c.expiredUpTo(p)}
	if o.progressed {
		r.Replayed, r.Playbacks, o.progressed = o.retained.takeProgress(false), o.replays.takeCursors(false), false
	}
	o.member.addProgress(c.window, c.inProcess != nil, r)
	if due {
		r.Receipts = o.receipts.report()
		o.receipts.pending.reports++
	}
	c.prevCursor, o.cursor = o.cursor, max(o.cursor, p)
	return r
}

// retryCursorReport schedules another report of a cursor whose report p did not reach the Raft log.
func (c *client) retryCursorReport(p *logpb.SessionProgress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if len(p.Acknowledged) > 0 {
		o.member.acknowledged, o.progressed = append(o.member.acknowledged, p.Acknowledged...), true
	}
	if uint64(o.cursor) == p.Cursor && !o.closed {
		o.cursor = c.prevCursor
	}
	c.scheduleProgress()
}
