package sink

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func failsBad(batch []Message) error {
	if slices.ContainsFunc(batch, isBad) {
		return &AmbiguousError{Err: errors.New("500")}
	}
	return nil
}

func (r *rig) wantChecking(checking bool, ahead int) {
	r.t.Helper()
	r.with(func() {
		if (r.checking != nil) != checking || r.ahead != ahead || r.reason != "" {
			r.t.Errorf("checking %v with %d ahead, rejecting %q; want %v and %d", r.checking, r.ahead, r.reason, checking, ahead)
		}
	})
}

func TestFailureIsReportedUntilItsMessageIsSetAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, good := newRig(t, 10, nil), numbered("m", maxStrikes)
		defer r.cancel()
		r.answer = func(batch []Message) error {
			if len(r.writes) > 1 && r.checking == nil {
				t.Errorf("no failure is reported during write %d", len(r.writes))
			}
			return failsBad(batch)
		}
		r.feed.Failures = minFailures
		r.publish("bad", good[0], good[1])
		r.run()
		time.Sleep(time.Minute) // Many rounds of probes pass on the fake clock.
		r.want(good[:2], nil, 0)
		r.wantChecking(true, 2)
		r.publish(good[2:]...)
		time.Sleep(time.Minute) // The next round finds the new messages.
		r.want(good, []string{"bad"}, len(good)+1)
		r.wantChecking(false, 0)
	})
}

func TestLoneFailureIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10, failsBad)
		r.publish("bad")
		r.run()
		<-r.ended
		r.wantChecking(true, 0)
	})
}

func TestBisectionByTheTargetIsReportedUntilAWriteSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, all := newRig(t, 2, nil), numbered("m", 5)
		defer r.cancel()
		r.answer = func([]Message) error {
			if r.wantChecking(len(r.writes) == 2, 0); len(r.writes) > 1 {
				return nil
			}
			r.feed.ReportBisection(&AmbiguousError{Err: errors.New("500")})
			return Outcomes{nil, ErrNotTried}
		}
		r.publish(all...)
		r.run()
		r.want(all, nil, len(all))
	})
}
