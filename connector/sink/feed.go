package sink

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// SessionConn is the MQTT connection to a connector's session: a *broker.InProcessClient opened with origins.
type SessionConn interface {
	net.Conn
	Context() context.Context
	SetWindow(n int)
	MarkExpired(id uint16)
}

// Queue is the connector's replicated message queue.
type Queue interface {
	// Cursor returns the position up to which all messages have been acknowledged or dropped.
	Cursor() session.Pos
	// IsTrimming reports whether a limit has recently dropped messages, and so may drop one during its write.
	IsTrimming() bool
	// Settle blocks until the settlement is in the Raft log.
	Settle(context.Context, Settlement) error
}

// Settlement reports the outcomes of all messages up to a queue position.
type Settlement struct {
	UpTo                session.Pos
	Delivered, Filtered []uint64
	Rejected            []Rejection
	// Backfill is nil unless the settlement covers backfilled messages.
	Backfill *BackfillProgress
}

// Rejection is a message to move to the rejected queue.
type Rejection struct {
	Message
	Reason error
}

// Feed reads the messages of a connector's session, writes them to a Target in batches and acknowledges them.
type Feed struct {
	Target Target
	Queue  Queue
	// RetryClientID is the publisher of retried messages, whose properties come from RedeliveryProperties.
	RetryClientID string
	// WallTime converts cluster time to wall-clock time.
	WallTime func(stamp int64) time.Time
	// OnWritten receives the number of delivered or filtered messages, and how many of them were not queued.
	OnWritten func(all, unqueued int)
	// OnRejecting receives the reason and the time of the next attempt while the target rejects every message,
	// and nil once it no longer does.
	OnRejecting func(reason error, next time.Time)
	// OnChecking receives the target's error while the feed checks whether one message is its cause, and nil at
	// other times. ahead counts the later messages that the target has accepted while the oldest keeps failing.
	OnChecking func(failure error, ahead int, next time.Time)
	// Closing Stop ends Run after the write in progress.
	Stop <-chan struct{}
	// StartSingle makes the first batch a single message, so that a message that makes every batch fail ends up
	// first in the queue. Run sets it if the next Feed should start that way.
	StartSingle bool
	// Failures counts the ambiguous failures since the last delivery. Pass it on to the next Feed.
	Failures int
	// StrictOrder means that a rejected message is not retried after the target has accepted a later one.
	StrictOrder bool
	// ReadBackfill returns the next page of history to deliver before the session's messages. It may be nil.
	ReadBackfill func(context.Context) (playback.Page, error)
	// Pacer is the one with which Target spaces its requests, or nil.
	Pacer *ratelimit.Pacer
	// BufferBytes returns how much may be read while a batch is written, if that is less than usual. It may be nil.
	BufferBytes func() int

	session   SessionConn
	local     *client.Conn
	unacked   []Message // in the order of reading
	batchSize int       // of the next write
	window    int
	run       rejectionRun
	// hasBadMessages means that the last ambiguous failure was caused by a message, so the next probably is too.
	hasBadMessages bool
	bisected       bool // The last batch was split after an ambiguous failure.
}

// deliveryState is the outcome so far of a message that has been read and not yet acknowledged.
type deliveryState byte

const (
	pending deliveryState = iota
	delivered
	filtered
	suspected // rejected, but possibly through a fault of the target
	rejected
	dropped // removed from the queue before it was written, or a request that has timed out
)

const (
	writeTimeout = time.Minute
	// A settlement waits for the Raft log, so those of fast writes are combined for settleInterval.
	settleInterval = 100 * time.Millisecond
	// maxSettleBytes limits the total size of the rejected messages in one settlement.
	maxSettleBytes = 1 << 20
)

// ErrStopped is returned by Run after Stop was closed.
var ErrStopped = errors.New("the connector was stopped")

// Run delivers messages until conn or the target fails or Stop is closed, and then closes both. The next
// batch accumulates while one is being written, so there is no batching timer.
func (f *Feed) Run(conn SessionConn) error {
	var reader sync.WaitGroup
	defer f.Target.Close()
	defer reader.Wait()
	defer conn.Close()
	ctx := conn.Context()
	f.session = conn
	if f.local, f.batchSize = client.New(conn, codec.Version5), f.Target.MaxBatch(); f.StartSingle {
		f.batchSize = 1
	}
	buf := newReadBuffer(max(f.Target.MaxBatch(), 64), f.BufferBytes)
	reader.Go(func() { buf.fill(ctx, f.prependBackfill(ctx, f.readMessage)) })
	for {
		f.resizeWindow(conn, buf)
		err := f.awaitWork(ctx, buf)
		if err == nil {
			err = f.writePending(ctx, buf)
		}
		if isAmbiguous(err) {
			err = f.isolate(conn, buf, err)
		}
		if err != nil {
			return errors.Join(err, f.ackBeforeClose(ctx))
		}
		f.OnChecking(nil, 0, time.Time{})
	}
}

// resizeWindow lets the broker send enough to fill buf, in addition to the messages that are held.
func (f *Feed) resizeWindow(conn SessionConn, buf *readBuffer) {
	if want := min(2*buf.limit+len(f.unacked), maxWindow); want != f.window {
		f.window = want
		conn.SetWindow(want)
	}
}

func (f *Feed) readMessage() (m Message, err error) {
	frame, err := f.local.ReadPacket()
	if err != nil {
		return m, err
	}
	var p codec.PublishPacket
	if err := codec.ParsePublish(frame, codec.Version5, &p); err != nil {
		return m, err
	}
	from, properties, err := codec.CutOrigin(p.Properties)
	m = FromQueue(from.Pos, &session.Message{
		Topic: string(p.Topic), Payload: p.Payload, Properties: properties, QoS: from.QoS, Retain: p.Retain, Publisher: from.Publisher, Stamp: from.Stamp,
		Deadline: from.Deadline,
	}, f.RetryClientID)
	if m.packetID, m.Time = p.PacketID, f.WallTime(m.Stamp); m.Time.IsZero() {
		m.Time = time.Now()
	}
	return m, err
}

// awaitWork blocks until messages have arrived in buf, and appends them to f.unacked, or until suspected
// rejections are due, and resolves or retries those.
func (f *Feed) awaitWork(ctx context.Context, buf *readBuffer) (err error) {
	filled, due := buf.filled, (<-chan time.Time)(nil)
	if len(f.unacked) > 0 {
		due = time.After(time.Until(f.run.due))
	}
	if len(f.unacked) > 0 && f.run.isStalled() {
		filled = nil // New messages must not overtake held ones that the target may now accept.
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-f.Stop:
		return ErrStopped
	case <-due:
		if err := f.rejectOrProbe(ctx); err != nil || f.isAtHoldLimit() {
			f.run.backlogged = false
			return err
		}
	case <-filled:
	}
	f.run.backlogged = buf.isFull()
	f.unacked, err = buf.takeAll(f.unacked)
	return err
}

// writePending writes all pending messages to the target in batches, and acknowledges the completed ones.
func (f *Feed) writePending(ctx context.Context, buf *readBuffer) error {
	for from, settled := 0, time.Now(); ; {
		f.markDropped(from)
		first, n := f.nextBatch(from)
		if n == 0 {
			defer f.scheduleProbe()
			return f.settle(ctx)
		}
		if f.Pacer.Delay(0) > 0 {
			if err := f.awaitPacer(ctx, buf, n); err != nil {
				return err
			}
			from = 0
			continue
		}
		f.bisected = false
		again, err := f.writeBatch(ctx, first, n)
		if from = first; err != nil {
			return err
		} else if again {
			from = 0
		}
		if !f.bisected {
			f.OnChecking(nil, 0, time.Time{})
		}
		if before := len(f.unacked); f.unacked[0].state == delivered && f.unacked[first].state == delivered &&
			f.unacked[0].backfill == nil || time.Since(settled) > settleInterval {
			if err := f.settle(ctx); err != nil {
				return err
			}
			from, settled = max(from-(before-len(f.unacked)), 0), time.Now()
		}
	}
}

// awaitPacer acknowledges what is complete and waits until the target may send. If the next batch, of n
// messages, has room, it then adds those that have arrived meanwhile.
func (f *Feed) awaitPacer(ctx context.Context, buf *readBuffer, n int) error {
	err := f.settle(ctx)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-f.Stop:
		return ErrStopped
	case <-time.After(f.Pacer.Delay(0)):
	}
	if n < f.batchSize && !f.run.isStalled() {
		f.unacked, err = buf.takeAll(f.unacked)
	}
	return err
}

// markDropped marks messages in f.unacked[from:] that a limit or an operator has removed from the queue, and requests
// whose deadline has passed.
func (f *Feed) markDropped(from int) {
	cursor := f.Queue.Cursor()
	for i := from; i < len(f.unacked) && f.unacked[i].pos <= cursor; i++ {
		if m := &f.unacked[i]; m.pos != 0 && (m.state == pending || m.state == suspected) {
			m.state = dropped
		}
	}
	for i := from; i < len(f.unacked); i++ {
		f.dropIfTimedOut(&f.unacked[i])
	}
}

// dropIfTimedOut drops m if it is an unwritten request whose deadline has passed, and reports whether it did.
func (f *Feed) dropIfTimedOut(m *Message) bool {
	if m.Deadline == 0 || m.Deadline > time.Now().UnixMilli() || m.state != pending && m.state != suspected {
		return false
	}
	f.session.MarkExpired(m.packetID)
	m.state = dropped
	return true
}

// nextBatch returns the index of the first pending message in f.unacked[from:], and how many to write.
func (f *Feed) nextBatch(from int) (first, n int) {
	for first = from; first < len(f.unacked) && f.unacked[first].state != pending; {
		first++
	}
	for i := first; i < len(f.unacked) && n < f.batchSize; i++ {
		if f.unacked[i].state == pending {
			n++
		}
	}
	return first, n
}

// writeBatch writes n pending messages, starting at f.unacked[first], and records their outcomes. again means
// that earlier messages have become pending again.
//
// A rejection halves the batch size until the bad message is found. The size grows again only after a
// success, so that a thousand bad messages cost a thousand single writes and not a thousand searches.
func (f *Feed) writeBatch(ctx context.Context, first, n int) (again bool, err error) {
	select {
	case <-f.Stop:
		return false, ErrStopped
	default:
	}
	if n == 1 && f.dropIfTimedOut(&f.unacked[first]) { // Probes follow each other without markDropped.
		return false, nil
	}
	if f.Pacer == nil { // A paced write may take any time. Each of its requests has a timeout.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, writeTimeout)
		defer cancel()
	}
	batch, done := f.unacked[first:first+n:first+n], func(m Message) bool { return m.state != pending }
	if slices.ContainsFunc(batch, done) {
		batch = slices.DeleteFunc(slices.Clone(f.unacked[first:]), done)[:n]
	}
	err = f.Target.Write(ctx, batch)
	each, hasEach := errors.AsType[Outcomes](err)
	switch _, unfit := errors.AsType[*RejectedError](err); {
	case hasEach && len(each) != n:
		return false, errors.New("the target did not report an outcome for every message in a batch")
	case hasEach:
		err = each.TargetError()
	case n > 1 && (unfit || isAmbiguous(err)):
		f.batchSize = n / 2
		f.ReportBisection(err)
		return false, nil
	case unfit:
		each, err = Outcomes{err}, nil
	case err != nil:
		f.StartSingle = true
		return false, err
	}
	taken, passed := f.recordOutcomes(first, n, each)
	if f.StartSingle = err != nil && taken == 0; taken+passed > 0 {
		f.batchSize = min(2*f.batchSize, f.Target.MaxBatch())
	}
	if err == nil && hasEach && !slices.ContainsFunc(each, func(e error) bool { return !errors.Is(e, ErrNotTried) }) {
		err = ErrNotTried // Otherwise the same batch would be retried forever.
	}
	return taken > 0 && f.resolveSuspects(first), err
}

// recordOutcomes sets the states of n pending messages from f.unacked[first] on; each is nil if all were
// delivered. It returns how many the target accepted, and how many were filtered out.
func (f *Feed) recordOutcomes(first, n int, each Outcomes) (taken, passed int) {
	works, unqueued := each == nil || slices.Contains(each, nil), 0
	for i, k := first, 0; k < n; i++ {
		m := &f.unacked[i]
		if m.state != pending {
			continue
		}
		var outcome error
		if each != nil {
			outcome = each[k]
		}
		k++
		switch unfit, is := errors.AsType[*RejectedError](outcome); {
		case outcome == nil:
			m.state, taken, f.Failures = delivered, taken+1, 0
		case errors.Is(outcome, ErrFiltered):
			m.state, passed = filtered, passed+1
		case is:
			f.recordRejection(m, unfit.Reason, works || unfit.Final)
			continue
		default:
			continue
		}
		if m.At == 0 {
			unqueued++
		}
	}
	if taken+passed > 0 {
		f.OnWritten(taken+passed, unqueued)
	}
	return taken, passed
}

// settle acknowledges the messages before the first one that is pending or suspected. Outcomes other than a
// plain delivery are recorded in the Raft log first.
func (f *Feed) settle(ctx context.Context) error {
	for {
		s, n := f.nextSettlement()
		if n == 0 {
			return nil
		}
		if len(s.Rejected)+len(s.Filtered) > 0 || s.Backfill != nil || len(s.Delivered) > 0 && f.Queue.IsTrimming() {
			if err := f.Queue.Settle(ctx, s); err != nil {
				f.unacked = nil // The settlement may have been committed, and must not be proposed twice.
				return err
			}
		}
		acks := appendAcks(nil, f.unacked[:n])
		if clear(f.unacked[:n]); n == len(f.unacked) {
			f.unacked = f.unacked[:0]
		} else {
			f.unacked = f.unacked[n:]
		}
		if len(acks) == 0 {
			continue
		}
		if err := f.local.Write(acks); err != nil {
			return err
		}
	}
}

// nextSettlement returns the settlement for the first n messages of f.unacked, whose outcomes are final.
func (f *Feed) nextSettlement() (s Settlement, n int) {
	for bytes := 0; n < len(f.unacked) && bytes < maxSettleBytes; n++ {
		switch m := &f.unacked[n]; {
		case m.state == pending || m.state == suspected:
			return s, n
		case m.state == rejected:
			s.Rejected, bytes = append(s.Rejected, Rejection{*m, m.reason}), bytes+m.Size()+2*len(m.reason.Error())
		case m.pos == 0:
		case m.state == filtered:
			s.Filtered = append(s.Filtered, uint64(m.pos))
		case m.state == delivered:
			s.Delivered = append(s.Delivered, uint64(m.pos))
		}
		s.UpTo, s.Backfill = max(s.UpTo, f.unacked[n].pos), s.Backfill.add(f.unacked[n].backfill)
	}
	return s, n
}

// ackBeforeClose acknowledges what it can before the connection closes, including messages that were
// delivered ahead of a failed one, so that the next connection does not receive them again.
func (f *Feed) ackBeforeClose(ctx context.Context) error {
	if ctx.Err() != nil {
		return nil
	}
	if err := f.settle(ctx); err != nil {
		return err
	}
	ahead := slices.DeleteFunc(f.unacked, func(m Message) bool { return m.state != delivered || m.packetID == 0 })
	if len(ahead) == 0 {
		return nil
	}
	return f.local.Write(appendAcks(nil, ahead))
}

func appendAcks(b []byte, done []Message) []byte {
	for i := range done {
		if id := done[i].packetID; id != 0 {
			b = codec.AppendAck(b, codec.Version5, codec.TypePuback, id, 0)
		}
	}
	return b
}
