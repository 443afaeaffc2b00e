package fsm

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// What sessions have in memory counts for their users, whether they are connected or not.
func TestHoldings(t *testing.T) {
	r := newTape(t)
	long := strings.Repeat("x", 50_000)
	_, greedy := r.connect("a", &logpb.Claim{Client: "g", User: "greedy", Expiry: 60, Will: &logpb.Will{Topic: "w", Payload: []byte(long)}})
	_, calm := r.connect("a", &logpb.Claim{Client: "c", User: "calm", Expiry: 60})
	r.subscribe("a", "g", greedy, 1, long, long+"/2")
	r.subscribe("a", "c", calm, 1, "a", "b")
	for range 2 {
		held := r.store.Holdings()
		if g := held["greedy"]; g < 350_000 || g > 400_000 {
			t.Errorf("%d bytes for two filters and a will of 50,000 each", g)
		}
		if c := held["calm"]; c < 1000 || c > 4000 {
			t.Errorf("%d bytes for two short filters", c)
		}
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "c", Epoch: calm}}})
	}
}

// What retained messages take on the disk is known once it is there.
func TestRetainedBytes(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "p"})
	for i := range 20 {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
			Client: "p", Epoch: epoch, Topic: fmt.Sprint("r/", i), Payload: random(50_000), Qos: 1, Retain: true,
		}}})
	}
	require.NoError(t, r.store.gen.Load().db.Flush())
	if n, err := r.store.RetainedBytes(); err != nil || n < 1_000_000 || n > 1_500_000 {
		t.Errorf("%d bytes, %v", n, err)
	}
}

// random is what does not get smaller.
func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}
