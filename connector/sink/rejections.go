package sink

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// An error code does not distinguish a bad message from a broken target: a missing partition or permission
// rejects every message. So a rejected message is only suspected at first. It moves to the rejected queue
// when the target accepts a later one, or when a few rejections are followed by silence. After StallThreshold
// rejections in a row the feed is stalled: messages stay queued, and are retried until one is accepted.
// A message that the mapping rejects has not reached the target, so it is never suspected.

const (
	// StallThreshold is the number of consecutive rejections at which the target is assumed to be broken.
	StallThreshold = 10
	// RejectDelay is how long a shorter run waits for another rejection before its rejections become final.
	RejectDelay = time.Second

	minProbeDelay = 250 * time.Millisecond
	maxProbeDelay = 10 * time.Second
	// Limits on the messages that are tried and held in search of one that the target accepts.
	maxHeld      = 20_000
	maxHeldBytes = 32 << 20
	maxWindow    = 60_000
)

// rejectionRun tracks consecutive rejections by the target.
type rejectionRun struct {
	length     int
	reason     error // of the last rejection
	due        time.Time
	probes     int  // consecutive probes, for the backoff
	turn       int  // selects the second message of a probe
	backlogged bool // Many untried messages are waiting.
	reported   bool // Feed.OnRejecting has been called with the reason.
}

func (d *rejectionRun) isStalled() bool { return d.length >= StallThreshold }

// recordRejection marks m as rejected if final is set or m is being retried, which shows nothing new about
// the target. Otherwise it marks m as suspected, and extends the run of rejections.
func (f *Feed) recordRejection(m *Message, reason error, final bool) {
	if m.state, m.reason = rejected, reason; final || m.Redelivered || m.retried {
		return
	}
	m.state = suspected
	f.run.length++
	if f.run.reason = reason; !f.run.isStalled() {
		f.run.due = time.Now().Add(RejectDelay)
	}
}

// resolveSuspects ends a run of rejections after the target has accepted a write from f.unacked[first] on.
// Suspected messages become rejected, except after a stall: the target may just have been fixed, so they
// become pending, unless that would break StrictOrder. again reports whether one of those precedes first.
func (f *Feed) resolveSuspects(first int) (again bool) {
	if f.run.length == 0 {
		return false
	}
	for i := range f.unacked {
		switch m := &f.unacked[i]; {
		case m.state != suspected:
		case f.run.isStalled() && (!f.StrictOrder || i > first):
			m.state, m.retried, again = pending, true, again || i < first
		default:
			m.state = rejected
		}
	}
	f.resetRejections()
	return again
}

func (f *Feed) resetRejections() {
	if f.run.reported {
		f.OnRejecting(nil, time.Time{})
	}
	f.run = rejectionRun{}
}

// scheduleProbe sets and reports the time at which a stalled feed next retries a rejected message.
func (f *Feed) scheduleProbe() {
	switch d := &f.run; {
	case !d.isStalled():
	case len(f.unacked) == 0:
		f.resetRejections() // The queue was emptied.
	default:
		pause := backoff.Policy{First: minProbeDelay, Max: maxProbeDelay}.Delay(d.probes)
		d.due, d.reported, d.probes = time.Now().Add(pause), true, d.probes+1
		if f.OnRejecting(d.reason, d.due); d.backlogged {
			d.due, d.probes = time.Now(), 0
		}
	}
}

// rejectOrProbe makes the rejections of a short run final. In a stall it retries the oldest suspected message
// and, since that may really be bad, one other in rotation. With StrictOrder it retries the oldest few.
func (f *Feed) rejectOrProbe(ctx context.Context) error {
	f.markDropped(0)
	var held []int
	for i := range f.unacked {
		if f.unacked[i].state == suspected {
			held = append(held, i)
		}
	}
	// Messages that were filtered or set aside wait behind the suspected ones. If they fill the limit, the one that
	// the target would accept is never read. A target that has rejected later messages too is still taken to be broken.
	if !f.run.isStalled() || len(held) == 0 || held[len(held)-1] < len(f.unacked)/2 && f.isAtHoldLimit() {
		for _, i := range held {
			f.unacked[i].state = rejected
		}
		return nil
	}
	f.run.turn++
	probes := []int{held[0], held[f.run.turn%len(held)]}
	if f.StrictOrder {
		probes = held[:min(len(held), StallThreshold)]
	}
	for _, i := range probes {
		f.unacked[i].state = pending
		if _, err := f.writeBatch(ctx, i, 1); err != nil || !f.run.isStalled() {
			return err
		}
	}
	return nil
}

func (f *Feed) isAtHoldLimit() bool {
	messages, bytes := 0, 0
	for i := range f.unacked {
		if f.unacked[i].state != dropped {
			messages, bytes = messages+1, bytes+f.unacked[i].Size()
		}
	}
	return messages >= maxHeld || bytes >= maxHeldBytes
}
