package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// away has a client subscribe and go.
func (r *tape) away(client string, filters ...string) {
	r.t.Helper()
	_, epoch := r.connect("a", &logpb.Claim{Client: client, Expiry: 100})
	r.subscribe("a", client, epoch, 1, filters...)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch}}})
}

func TestBacklogs(t *testing.T) {
	r := newTape(t)
	r.away("none", "other")
	r.away("long", "a/#")
	_, p := r.connect("a", &logpb.Claim{Client: "p"})
	r.publish("a", "p", p, "a/x", "1", 1)
	r.stamp += 5000
	r.away("late", "a/#", "b")
	r.publish("a", "p", p, "b", strings.Repeat("x", 1000), 1)
	for range 3 {
		r.publish("a", "p", p, "a/x", "1", 1)
	}
	r.away("full", "c")
	names := []string{"nobody", "none", "long", "late", "full"}
	all, err := r.store.Backlogs(names)
	require.NoError(t, err)
	small, large := uint64(3+1+64), uint64(1+1000+64)
	want := []Backlog{
		{Client: "nobody"}, {Client: "none"}, {Client: "long", Messages: 4, Bytes: 4 * small, Filters: 1, Oldest: all[2].Oldest},
		{Client: "late", Messages: 4, Bytes: 3*small + large, Filters: 2, Oldest: all[3].Oldest}, {Client: "full"},
	}
	if diff := cmp.Diff(want, all); diff != "" {
		t.Error(diff)
	}
	at, err := r.store.Moments([]session.Pos{0, all[2].Oldest, all[3].Oldest})
	if err != nil || len(at) != 2 || at[all[3].Oldest]-at[all[2].Oldest] != 5000 {
		t.Errorf("the oldest came at %v, %v", at, err)
	}
	if l := (Limits{MaxMessages: 4, MaxBytes: 1 << 20}); !all[2].Full(l) || all[1].Full(l) {
		t.Error("who is at the limit?")
	}

	for order, want := range map[QueueOrder]string{
		QueueMessages: "late long full nobody none", QueueBytes: "late long full nobody none", QueueOldest: "long late full nobody none",
	} {
		got, cursor := []string{}, ""
		for { // one at a time
			some, err := r.store.Ranked(names, order, cursor)
			require.NoError(t, err)
			if len(some) == 0 {
				break
			}
			got, cursor = append(got, some[0].Client), order.Cursor(some[0])
		}
		if diff := cmp.Diff(want, strings.Join(got, " ")); diff != "" {
			t.Errorf("%s: %s", order, diff)
		}
	}
}

// TestBacklogsAreBounded: of more queues than it reads it takes those of who has been away
// the longest, and says which it left out.
func TestBacklogsAreBounded(t *testing.T) {
	r := newTape(t)
	const levels, each = 8, 1 << 8
	filters, names := make([]string, each), make([]string, 2*maxBacklogSeeks/each)
	for i := range filters {
		for l := range levels {
			filters[i] += []string{"a/", "+/"}[i>>l&1]
		}
	}
	for i := range names {
		names[len(names)-1-i] = fmt.Sprintf("c%06d", i)
		r.away(names[len(names)-1-i], filters...)
	}
	_, p := r.connect("a", &logpb.Claim{Client: "p"})
	r.publish("a", "p", p, strings.Repeat("a/", levels), "1", 1)
	all, err := r.store.Backlogs(names)
	require.NoError(t, err)
	for i, b := range slices.Backward(all) {
		n := len(all) - i // how many were away as long, or longer
		if counted := n*each <= maxBacklogSeeks; b.More == counted || counted && b.Messages != each || n*each > maxBacklogSeeks+each && b.Messages > 0 {
			t.Fatalf("number %d: %+v", n, b)
		}
	}
}
