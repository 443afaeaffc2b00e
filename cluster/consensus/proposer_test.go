package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mqcluster/mqcluster/fsm"
)

// bareProposer is a proposer without a sender: the test takes the packs.
func bareProposer(t *testing.T) *proposer {
	t.Helper()
	cfg := testConfig(t.TempDir(), "n")
	noError(t, cfg.checkAndSetDefaults())
	c := &Consensus{cfg: cfg}
	c.metrics, _ = newMetrics(nil)
	return newProposer(c)
}

// outcome is what dones were told, in their order.
type outcome []string

func (o *outcome) of(name string) func(fsm.Result) {
	return func(r fsm.Result) {
		switch {
		case r.Err == nil:
			name += " applied"
		case errors.Is(r.Err, fsm.ErrUnknown):
			name += " unknown"
		case errors.Is(r.Err, fsm.ErrNotProposed):
			name += " not proposed"
		}
		*o = append(*o, name)
	}
}

func numbers(p *proposer) []uint64 {
	var out []uint64
	for pk := p.nextToSend(); pk != nil; pk = p.nextToSend() {
		out = append(out, pk.number)
	}
	return out
}

func TestResendRules(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := bareProposer(t)
		p.maxPartial = 2
		var got outcome
		submit := func(name string) { p.submit(t.Context(), nil, publish(name, 1), got.of(name)) }

		submit("a")
		if n := numbers(p); n != nil {
			t.Errorf("sent %v without an incarnation", n)
		}
		p.beginIncarnation(7)
		submit("b") // joins a
		step := func(what string, want ...uint64) {
			t.Helper()
			if d := cmp.Diff(want, numbers(p)); d != "" {
				t.Errorf("%s: %s", what, d)
			}
		}
		step("first", 1)
		submit("c")
		step("second at once", 2)
		submit("d")
		submit("e")
		step("a third that is not full waits")
		p.rewindWindow()
		step("a new route gets everything under way", 1, 2)
		p.handleResult(1, 0, fsm.Result{})
		step("half a pack frees nothing")
		p.handleResult(1, 1, fsm.Result{})
		step("a pack that is done makes room", 3)
		p.handleGap(2)
		step("from the gap on", 2, 3)
		p.handleGap(2)
		step("the same gap again says nothing new")
		p.handleResult(2, 0, fsm.Result{})
		p.handleRestore()
		step("after a snapshot", 3)
		submit("f")
		step("new ones follow those without a result", 4)
		p.handleResult(4, 0, fsm.Result{})
		if b := p.stats(); b != (proposerStats{}) {
			t.Errorf("left: %+v", b)
		}
		submit("g")
		step("fifth", 5)
		submit("h")
		step("sixth", 6)
		submit("i")
		p.handleResult(6, 0, fsm.Result{})
		p.endIncarnation()
		p.beginIncarnation(9)
		step("numbers begin again", 1)
		p.failAll()
		want := outcome{
			"a applied", "b applied", "c applied", "d unknown", "e unknown", "f applied",
			"g unknown", "h applied", "i unknown",
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Error(d)
		}
	})
}

// What a snapshot has swallowed tells of no room any more: it must not keep back
// what comes after it, whose result is all that retires it.
func TestSwallowedPacksHoldNothingUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		for _, window := range []int{maxWindowBatches, 2} {
			p := bareProposer(t)
			p.maxBatches, p.maxPartial = window, 2
			var got outcome
			p.beginIncarnation(1)
			for _, n := range []string{"a", "b", "c"} {
				p.submit(t.Context(), nil, publish(n, 1), got.of(n))
				numbers(p)
			}
			p.handleRestore()
			if d := cmp.Diff([]uint64{1, 2, 3}, numbers(p)); d != "" {
				t.Errorf("window %d: %s", window, d)
			}
			p.handleResult(3, 0, fsm.Result{})
			if d := cmp.Diff(outcome{"a unknown", "b unknown", "c applied"}, got); d != "" {
				t.Errorf("window %d: %s", window, d)
			}
			if b := p.stats(); b != (proposerStats{}) {
				t.Errorf("window %d: left: %+v", window, b)
			}
		}
	})
}

func TestGapSkipsWhatWasApplied(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := bareProposer(t)
		var got outcome
		p.beginIncarnation(1)
		for _, n := range []string{"a", "b"} {
			p.submit(t.Context(), nil, publish(n, 1), got.of(n))
			numbers(p)
		}
		p.handleGap(2)
		if d := cmp.Diff([]uint64{2}, numbers(p)); d != "" {
			t.Error(d)
		}
		p.handleResult(2, 0, fsm.Result{})
		p.handleResult(2, 0, fsm.Result{})
		p.handleResult(1, 0, fsm.Result{})
		if d := cmp.Diff(outcome{"a unknown", "b applied"}, got); d != "" {
			t.Error(d)
		}
	})
}

func TestGivesUpInOrder(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := bareProposer(t)
		p.c.leaseClient = newLeaseClient(p.c)
		p.c.now = boottime
		p.c.leaderChanged = make(chan struct{})
		var got outcome
		now := time.Now()
		p.beginIncarnation(1)
		p.submit(t.Context(), nil, publish("sent", 1), got.of("sent"))
		numbers(p)
		p.submit(t.Context(), nil, publish("queued", 1), got.of("queued"))
		p.checkTimeouts(now)
		p.checkTimeouts(now.Add(p.c.cfg.GiveUpTimeout))
		if len(got) > 0 {
			t.Errorf("%v before the sent item is known", got)
		}
		p.checkTimeouts(now.Add(3 * p.c.cfg.GiveUpTimeout))
		p.submit(t.Context(), nil, publish("later", 1), got.of("later"))
		p.checkTimeouts(now.Add(4 * p.c.cfg.GiveUpTimeout))
		if d := cmp.Diff(outcome{"sent unknown", "queued not proposed", "later not proposed"}, got); d != "" {
			t.Error(d)
		}
		if d := cmp.Diff(proposerStats{InFlight: 1}, p.stats()); d != "" {
			t.Errorf("the sent pack is to be sent again: %s", d)
		}
	})
}

func TestSubmitBlocksWhileFull(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := bareProposer(t)
		p.maxCommands = 1
		var got outcome
		p.submit(t.Context(), nil, publish("a", 1), got.of("a"))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		p.submit(ctx, nil, publish("b", 1), got.of("b"))

		blocked := make(chan fsm.Result, 1)
		go p.submit(context.Background(), nil, publish("c", 1), func(r fsm.Result) { blocked <- r })
		go p.submit(context.Background(), nil, publish("d", 1), func(r fsm.Result) { blocked <- r })
		p.closeQueue()
		for range 2 {
			if r := <-blocked; !errors.Is(r.Err, fsm.ErrNotProposed) {
				t.Error(r.Err)
			}
		}
		p.failAll()
		if d := cmp.Diff(outcome{"b not proposed", "a not proposed"}, got); d != "" {
			t.Error(d)
		}
	})
}

// What a client sent behind something that was given up must not overtake it: the client
// sends that again.
func TestNothingFollowsWhatWasGivenUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		p := bareProposer(t)
		p.maxCommands = 1
		var got outcome
		var broken atomic.Bool
		p.submit(t.Context(), nil, publish("a", 1), func(r fsm.Result) {
			broken.Store(true) // nothing else runs while the queue is given up
			got.of("a")(r)
		})
		over := make(chan struct{})
		go func() {
			defer close(over)
			p.submit(context.Background(), &broken, publish("b", 1), got.of("b"))
		}()
		p.doneMu.Lock()
		p.mu.Lock()
		dropped := p.takeQueuedCallbacks()
		p.mu.Unlock()
		p.failQueued(dropped)
		p.doneMu.Unlock()
		<-over
		if d := cmp.Diff(outcome{"a not proposed", "b not proposed"}, got); d != "" {
			t.Error(d)
		}
		p.submit(t.Context(), nil, publish("c", 1), got.of("c"))
		if d := cmp.Diff(proposerStats{Items: 1, Bytes: p.bytes}, p.stats()); d != "" {
			t.Errorf("others go on: %s", d)
		}
	})
}
