package forward

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// flushing calls Flush for the peers that want topic t. The channel is closed when it returns.
func (e *end) flushing() <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		e.Flush(e.MatchPeers("t"))
	}()
	synctest.Wait()
	return done
}

func TestFlushWaitsForHeldMessages(t *testing.T) {
	pair(t, Config{}, func(t *testing.T, a, b *end, _ *atomic.Uint64) {
		a.send(messages("t", "longer", 0, 1), 7, 0)
		a.send(messages("t", "p", 1, 2), 5, 0)
		done := a.flushing()
		b.SetApplied(5)
		synctest.Wait()
		if closed(done) {
			t.Error("Flush returned while a message before it is held")
		}
		b.SetApplied(7)
		synctest.Wait()
		if got := b.payloads(); !closed(done) || got != "1 0" {
			t.Errorf("Flush returned: %v; delivered %q", closed(done), got)
		}
	})
}

func TestHungPeerDelaysOneFlush(t *testing.T) {
	trio(t, Config{}, func(t *testing.T, _ *wires, a, b, c *end) {
		b.gap = make(chan struct{})
		b.AddFilter("t")
		c.AddFilter("t")
		synctest.Wait()
		a.send(messages("t", "p", 0, 1), 0, 0)
		began := time.Now()
		<-a.flushing()
		if took := time.Since(began); took != flushTimeout || c.payloads() != "0" {
			t.Errorf("Flush took %v, or the healthy peer lacks the message", took)
		}
		if !closed(a.flushing()) {
			t.Error("Flush waits again for a peer that is known to hang")
		}
		if n := value(t, a.metrics.flushTimeouts); n != 1 {
			t.Errorf("%v timeouts are counted, want 1", n)
		}
		was := a.HasLatePeer()
		close(b.gap)
		synctest.Wait()
		if !was || a.HasLatePeer() {
			t.Errorf("the peer is late while it hangs: %v, and afterwards: %v", was, a.HasLatePeer())
		}
		b.gap = make(chan struct{})
		a.send(messages("t", "p", 1, 2), 0, 0)
		done := a.flushing()
		if closed(done) {
			t.Error("Flush does not wait for a peer that has caught up")
		}
		close(b.gap)
		synctest.Wait()
		if !closed(done) {
			t.Error("Flush still waits after the delivery")
		}
	})
}

func TestFlushSurvivesBrokenStreams(t *testing.T) {
	for _, cut := range [][2]string{{"a", "b"}, {"b", "a"}} {
		trio(t, Config{}, func(t *testing.T, w *wires, a, b, _ *end) {
			b.AddFilter("t")
			synctest.Wait()
			w.sever(cut[0], cut[1])
			<-a.flushing()
			w.heal(cut[0], cut[1])
			time.Sleep(10 * time.Second)
			b.gap = make(chan struct{})
			a.send(messages("t", "p", 0, 1), 0, 0)
			done := a.flushing()
			early := closed(done)
			close(b.gap)
			synctest.Wait()
			if early || !closed(done) {
				t.Errorf("after a cut of %v Flush returned early: %v, in the end: %v", cut, early, closed(done))
			}
		})
	}
}

// A fast publisher fills the hold before this node has applied its earlier message.
func TestFullHoldWaitsForTheLog(t *testing.T) {
	pair(t, Config{MaxHeld: 3}, func(t *testing.T, a, b *end, _ *atomic.Uint64) {
		a.send(messages("t", "p", 0, 5), 9, 0)
		time.Sleep(overflowTimeout / 2)
		b.wantPayloads(t, "")
		b.SetApplied(9)
		synctest.Wait()
		b.wantPayloads(t, "0 1 2 3 4")
	})
}
