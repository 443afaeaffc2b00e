package fsm

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const dayMillis = 24 * 3600 * 1000

func tapeAtLevel(t *testing.T, level uint32) *tape {
	r := newTape(t)
	r.level = level
	r.up("b")
	return r
}

func (r *tape) beforeAndAfterRestart(yield func(*Store) bool) {
	if !yield(r.store) {
		return
	}
	require.NoError(r.t, r.store.Close())
	yield(r.open(r.fs))
}

func (r *tape) issue(serial, kind string, at int64, revoked bool) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: serial, Kind: kind, NotBefore: at / 1000, NotAfter: (at + dayMillis) / 1000, Revoked: revoked,
	}}})
}

func TestExpiredRecordsAreRemoved(t *testing.T) {
	// Of one record a day that lives a day: today's, yesterday's and 30 days more.
	for level, want := range map[uint32]int{levelSelfCheck - 1: 400, levelSelfCheck: 32} {
		r := tapeAtLevel(t, level)
		r.issue("revoked", "client", r.stamp, true)
		r.admin("a", apiToken("permanent", 0))
		for day := range 400 {
			id := fmt.Sprint(day)
			r.stamp += dayMillis
			r.issue("c"+id, "client", r.stamp, false)
			r.issue("n"+id, "node", r.stamp, false)
			r.admin("a", apiToken(id, r.stamp+dayMillis))
			r.admin("a", &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: id, ExpiresAt: r.stamp + dayMillis}}})
		}
		for s := range r.beforeAndAfterRestart {
			equal(t, fmt.Sprint("certificates, API tokens and join tokens at level ", level),
				[]int{len(s.Certs()), len(s.APITokens()), len(s.Tokens())}, []int{2*want + 1, want + 1, want})
			if !s.Revoked("revoked") || s.APIToken("permanent") == nil {
				t.Error("a revocation or a token without expiry was removed")
			}
		}
	}
}

func TestOneWrongClockRemovesNoCertificate(t *testing.T) {
	r := tapeAtLevel(t, Level)
	now := r.stamp
	r.issue("device", "client", now, false)
	r.issue("signer ahead", "node", now+400*dayMillis, false)
	r.stamp += 400 * dayMillis
	r.issue("log ahead", "node", now, false)
	if n := len(r.store.Certs()); n != 3 {
		t.Errorf("%d of 3 certificates are left", n)
	}
}

func TestExpiredAPITokensMakeRoom(t *testing.T) {
	r := tapeAtLevel(t, Level)
	for i := range maxAPITokens + 1 {
		r.stamp += 60_000
		if res := r.admin("a", apiToken(fmt.Sprint(i), r.stamp+60_000)); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
}

// Log time advances only with entries, and QoS 0 over stable connections writes none.
func TestAPITokenExpiresInIdleCluster(t *testing.T) {
	r := newTape(t)
	end := r.stamp + dayMillis
	r.admin("a", apiToken("x", end))
	for s := range r.beforeAndAfterRestart {
		if due := s.dueAt.Load(); due != end {
			t.Errorf("the next tick is due at %d, the token expires at %d", due, end)
		}
	}
}

func TestReconnectsLeaveNoTimers(t *testing.T) {
	r := newTape(t)
	visit := func(client string, w *logpb.Will) {
		_, epoch := r.connect("a", &logpb.Claim{Client: client, Expiry: 365 * 24 * 3600, Will: w})
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch, Will: true}}})
	}
	visit("away", will("gone", 100*24*3600))
	for range 3 * timerSlack {
		r.stamp += 60_000
		visit("sensor", nil)
	}
	if n := len(r.store.state.timers.h); n > timerSlack+10 {
		t.Errorf("two sessions have %d timers", n)
	}
	pass := func(days int64) {
		r.stamp += days * dayMillis
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	}
	if pass(100); r.store.Session("away") == nil || r.store.Session("away").Will != nil {
		t.Error("the will's timer was lost, or the session ended early")
	}
	if pass(265); r.store.Session("away") != nil || r.store.Session("sensor") != nil {
		t.Error("a session did not expire")
	}
}
