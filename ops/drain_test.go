package ops

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestRetreat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r drainTracker
		want := func(phase string, red bool) {
			t.Helper()
			if r.phase() != phase || r.isUnready() != red {
				t.Errorf("phase %q, red %v; want %q, %v", r.phase(), r.isUnready(), phase, red)
			}
		}
		want("", false)
		r.cancelAndWait() // of none
		a := r.begin()
		want(api.DrainLead, false) // another node leads before this one turns red
		if red := r.enterPhase(a, api.DrainNotice); red != 0 {
			t.Errorf("it was red for %v before it turned red", red)
		}
		want(api.DrainNotice, true)
		time.Sleep(3 * time.Second) // the bubble's clock
		r.enterPhase(a, api.DrainSend)

		// A stop while an operator's drain is under way: balancers have noticed.
		if b := r.begin(); b != a {
			t.Error("a second drain counts as another one")
		}
		if red := r.enterPhase(a, api.DrainNotice); red != 3*time.Second {
			t.Errorf("it is red for %v, not for 3s", red)
		}
		want(api.DrainSend, true)
		a.runs.Done()

		// It is taken back when the drains under way have ended.
		go func() {
			<-a.ctx.Done()
			time.Sleep(time.Second)           // likewise
			r.enterPhase(a, api.DrainDrained) // of no meaning any more
			a.runs.Done()
		}()
		start := time.Now()
		r.cancelAndWait()
		if took := time.Since(start); took != time.Second {
			t.Errorf("it was taken back after %v, with a drain under way", took)
		}
		want("", false)
		if b := r.begin(); b == a || b.ctx.Err() != nil {
			t.Error("a drain that was taken back goes on")
		}
		want(api.DrainLead, false)
		r.current.runs.Done()
		r.cancelAndWait()
	})
}
