package sink

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// After an *AmbiguousError the target is assumed to be down, and the feed reconnects. If that does not help,
// it also tries later messages. Each time the target accepts one, the failed messages before it are retried
// and get a strike if they fail again. An outage accepts nothing, and so gives no strikes. An unreliable
// target soon accepts a message that it has failed before, which cancels all strikes.

const (
	// minFailures is the number of consecutive failures after which later messages are tried.
	minFailures = 4
	// maxProbes limits the consecutive messages that are tried in search of one that the target accepts.
	maxProbes = 10
	// maxStrikes is the number of strikes at which a message is rejected.
	maxStrikes = 5
)

// ReportBisection reports that a batch is being split after failure. A Target that splits batches itself calls
// it during Write, which can take minutes at a low rate.
func (f *Feed) ReportBisection(failure error) {
	if isAmbiguous(failure) {
		f.bisected = true
		f.OnChecking(failure, 0, time.Time{})
	}
}

// isolate determines whether failure, an *AmbiguousError, is caused by the oldest pending messages. It returns
// failure if the target accepts nothing, and nil once those messages are delivered or rejected.
func (f *Feed) isolate(conn SessionConn, buf *readBuffer, failure error) error {
	if f.Failures++; f.Failures < minFailures && !f.hasBadMessages {
		f.OnChecking(failure, 0, time.Time{})
		return failure
	}
	ctx, result := conn.Context(), failure
	for accepted, idle := false, 0; ; {
		wait := time.Millisecond
		if !accepted && (idle > 0 || !f.hasBadMessages) {
			wait = backoff.Policy{First: minProbeDelay, Max: maxProbeDelay}.Delay(idle)
		}
		f.OnChecking(failure, f.countAhead(), time.Now().Add(wait))
		err := f.readAhead(conn, buf, wait)
		if err == nil {
			accepted, err = f.probe(ctx, accepted)
		}
		if err == nil {
			err = f.settle(ctx)
		}
		if err != nil {
			return err
		}
		if idle++; accepted {
			idle, result = 0, nil
		}
		if _, overtaken := f.listPending(); overtaken == 0 {
			return result
		}
	}
}

// countAhead returns the number of accepted probes that cannot be acknowledged before an older message is.
func (f *Feed) countAhead() (n int) {
	for i := range f.unacked {
		if m := &f.unacked[i]; m.state == delivered && m.probed {
			n++
		}
	}
	return n
}

// readAhead appends the messages that arrive within wait to f.unacked, up to the limit on held messages.
func (f *Feed) readAhead(conn SessionConn, buf *readBuffer, wait time.Duration) (err error) {
	for timeout := time.After(wait); err == nil; {
		filled := buf.filled
		if f.resizeWindow(conn, buf); f.isAtHoldLimit() {
			filled = nil
		}
		select {
		case <-conn.Context().Done():
			return conn.Context().Err()
		case <-f.Stop:
			return ErrStopped
		case <-timeout:
			return nil
		case <-filled:
			f.unacked, err = buf.takeAll(f.unacked)
		}
	}
	return err
}

// listPending returns the indexes of the pending messages, and how many of them an accepted probe has overtaken.
func (f *Feed) listPending() (indexes []int, overtaken int) {
	f.markDropped(0)
	for i := range f.unacked {
		if m := &f.unacked[i]; m.state == pending {
			indexes = append(indexes, i)
		} else if m.state == delivered && m.probed {
			overtaken = len(indexes)
		}
	}
	return indexes, overtaken
}

// probe writes pending messages one at a time, oldest first, until the target accepts one. targetUp means that
// it has just accepted another, so that a failure is a strike.
//
//nolint:gosec // Chance only keeps the probes from matching a load balancer's rotation.
func (f *Feed) probe(ctx context.Context, targetUp bool) (accepted bool, err error) {
	indexes, overtaken := f.listPending()
	n := maxProbes
	if targetUp {
		n += overtaken
	}
	if len(indexes) > n {
		// To get past a long run of bad messages, also try either the newest or a random one.
		far := indexes[len(indexes)-1-rand.N(2)*rand.N(len(indexes)-n)]
		indexes = append(indexes[:n], far)
	}
	for _, i := range indexes {
		m, tries := &f.unacked[i], 1
		if targetUp {
			tries = 2 + m.strikes + rand.N(2)
		} else if i == indexes[0] {
			tries += rand.N(2)
		}
		for ; tries > 0 && m.state == pending; tries-- {
			if _, err = f.writeBatch(ctx, i, 1); isAmbiguous(err) {
				m.failed, m.reason = true, err
			} else if err != nil {
				return false, err
			}
		}
		if m.state == delivered {
			f.recordProbe(i)
			return true, nil
		}
		if m.state == pending && targetUp {
			if m.strikes++; m.strikes == maxStrikes {
				m.state, m.reason, f.hasBadMessages = rejected, fmt.Errorf("it kept failing while others were accepted: %w", m.reason), true
			}
		}
	}
	return false, nil
}

// recordProbe records that the target has accepted f.unacked[i]. Any probes that overtook it become pending
// again, so that the target's last copy of each message is in order.
func (f *Feed) recordProbe(i int) {
	f.unacked[i].probed = true
	for j := range f.unacked {
		m := &f.unacked[j]
		if f.unacked[i].failed {
			m.strikes, f.hasBadMessages = 0, false
		}
		if j > i && m.probed && m.At != 0 {
			m.state, m.probed, m.failed = pending, false, false
		}
	}
}

func isAmbiguous(err error) bool {
	_, is := errors.AsType[*AmbiguousError](err)
	return is
}
