package forward

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitApplied(t *testing.T) {
	pair(t, Config{}, func(t *testing.T, a, b *end, _ *atomic.Uint64) {
		await := func(index uint64) <-chan struct{} {
			done := make(chan struct{})
			go func() {
				defer close(done)
				a.AwaitApplied(index)
			}()
			synctest.Wait()
			return done
		}
		done := await(7)
		b.SetApplied(6)
		a.send(messages("t", "p", 0, 1), 0, 0)
		synctest.Wait()
		if got := b.payloads(); closed(done) || got != "0" {
			t.Errorf("before the index is applied: returned %v, and delivered %q", closed(done), got)
		}
		b.SetApplied(7)
		synctest.Wait()
		if !closed(done) {
			t.Error("it still waits after the index is applied")
		}
		began := time.Now()
		<-await(8)
		if took := time.Since(began); took != syncTimeout || value(t, a.metrics.syncTimeouts) != 1 || a.HasLatePeer() {
			t.Errorf("a peer that lags: waited %v; late: %v", took, a.HasLatePeer())
		}
	})
}

func TestBrokenStreamIsUnreachable(t *testing.T) {
	trio(t, Config{}, func(t *testing.T, w *wires, a, _, _ *end) {
		w.sever("a", "b")
		synctest.Wait()
		for node, want := range map[string]bool{"a": true, "b": false, "c": true, "unknown": false} {
			if a.Reachable(node) != want {
				t.Errorf("Reachable(%s) is not %v", node, want)
			}
		}
		began := time.Now()
		if a.AwaitApplied(1); time.Since(began) != 0 {
			t.Error("AwaitApplied waits for a peer without a stream")
		}
	})
}
