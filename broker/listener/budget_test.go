package listener

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// holder is what a slot evicts.
type holder struct{ why error }

func (h *holder) evict(err error) { h.why = err }

// take acquires a slot that must be free.
func take(t *testing.T, b *Budget) (*slot, *holder) {
	t.Helper()
	h := &holder{}
	s, err := b.acquire(t.Context(), netip.Addr{}, h.evict)
	require.NoError(t, err)
	return s, h
}

// One that has sent its CONNECT is waited for.
func TestBudgetSparesGreeted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1, 1<<20)
		s1, h1 := take(t, b)
		s1.markConnectReceived()
		time.AfterFunc(time.Minute, s1.release)
		start := time.Now()
		take(t, b)
		if d := time.Since(start); d != time.Minute || h1.why != nil {
			t.Errorf("after %v: %v", d, h1.why)
		}
		s1.release() // a second time
		if n, _ := b.Used(); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}

func TestBudgetAcquireEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1, 1<<20)
		s, _ := take(t, b)
		s.markConnectReceived()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := b.acquire(ctx, netip.Addr{}, func(error) {}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("acquire: %v", err)
		}
	})
}

func TestBudgetBytes(t *testing.T) {
	b := NewBudget(10, 1000)
	small, hs := take(t, b)
	large, hl := take(t, b)
	silent, hq := take(t, b)
	for _, err := range []error{small.chargeBytes(200), large.chargeBytes(700), silent.chargeBytes(100)} {
		require.NoError(t, err)
	}
	// The one that sent most goes, not the one that sends next.
	if err := silent.chargeBytes(1); err != nil || hl.why != errEvicted || hs.why != nil || hq.why != nil {
		t.Errorf("%v; large %v, small %v, silent %v", err, hl.why, hs.why, hq.why)
	}
	if err := large.chargeBytes(1); err != errEvicted {
		t.Errorf("an evicted one reads on: %v", err)
	}
	if n, bytes := b.Used(); n != 2 || bytes != 301 {
		t.Errorf("%d connections, %d bytes", n, bytes)
	}
	if err := small.chargeBytes(900); err != errEvicted || hs.why != errEvicted {
		t.Errorf("the greediest sends: %v, %v", err, hs.why)
	}
	// What has authenticated is counted no more.
	silent.release()
	if err := silent.chargeBytes(5000); err != nil {
		t.Error(err)
	}
	if n, bytes := b.Used(); n != 0 || bytes != 0 {
		t.Errorf("%d connections, %d bytes", n, bytes)
	}
}

func TestBudgetOneConnection(t *testing.T) {
	b := NewBudget(10, 1<<30)
	s, h := take(t, b)
	if err := s.chargeBytes(maxHandshakeBytes); err != nil {
		t.Error(err)
	}
	if err := s.chargeBytes(1); err != errTooMuchData || h.why != errTooMuchData {
		t.Errorf("over the handshake's limit: %v, %v", err, h.why)
	}
	s, _ = take(t, b)
	s.markHandshakeDone()
	if err := s.chargeBytes(maxConnectBytes); err != nil {
		t.Error(err)
	}
	if err := s.chargeBytes(1); err != errTooMuchData {
		t.Errorf("over the limit: %v", err)
	}
}

// Used returns how many unauthenticated connections have a slot, and the bytes that they have sent.
func (b *Budget) Used() (conns int, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.conns, b.bytes
}
