package login

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
)

func TestAutomaticBanRationsOnlyWhileBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &abuseGuard{throttle: auth.NewThrottle(auth.ThrottleConfig{}), bannedConns: auth.NewTally[netip.Addr](maxBannedConnRate, time.Second)}
		address := netip.MustParseAddr("192.0.2.1")
		accepts := func(when string, busy bool, want int) {
			t.Helper()
			got := 0
			for range 100 {
				if !g.exceedsBannedRate(address, busy) {
					got++
				}
			}
			if got != want {
				t.Errorf("%s: %d of 100 connections are accepted, want %d", when, got, want)
			}
		}
		accepts("idle", false, 100)
		accepts("busy", true, maxBannedConnRate)
		time.Sleep(time.Second)
		accepts("a second later", true, maxBannedConnRate)
		g.throttle.Succeeded(address, "", "")
		accepts("after a login", true, 100)
	})
}

func TestHungPeerDelaysNoNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		earlier, peer := netip.MustParseAddr("192.0.2.1"), auth.NewThrottle(auth.ThrottleConfig{})
		peer.Succeeded(earlier, "", "")
		reach := func(name string) error {
			if name == "hung" {
				time.Sleep(cluster.Timeout)
				return cluster.ErrNoResponse
			}
			return nil
		}
		s := &throttleSync{
			peers: func() []string { return []string{"hung", "healthy"} }, log: slog.New(slog.DiscardHandler), ctx: t.Context(), unsent: map[string][]auth.Note{},
			pull: func(_ context.Context, name string, table auth.Table) ([]auth.Note, error) {
				if err := reach(name); err != nil {
					return nil, err
				}
				return peer.Notes(table), nil
			},
			push: func(_ context.Context, name string, notes []auth.Note) error {
				if err := reach(name); err != nil {
					return err
				}
				peer.Learn(notes)
				return nil
			},
		}
		t.Cleanup(s.wait)
		s.throttle = auth.NewThrottle(auth.ThrottleConfig{Share: s.queueForPeers})
		if s.isReady() {
			t.Error("ready before the tables are copied")
		}
		synctest.Wait()
		if !s.isReady() || !s.throttle.InUse(earlier) {
			t.Error("the healthy peer's tables are not copied")
		}
		for i := range 2 * maxUnsentUpdates {
			address := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
			s.throttle.Succeeded(address, "", "")
			if (i+1)%maxUpdateBatch == 0 {
				time.Sleep(3 * updateBatchDelay)
				if !peer.InUse(address) {
					t.Fatalf("login %d has not reached the healthy peer", i)
				}
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if n := len(s.unsent["hung"]); n > maxUnsentUpdates {
			t.Errorf("%d notes wait for the hung peer", n)
		}
	})
}
