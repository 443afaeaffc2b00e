package fsm

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// Whatever the edits, the list has the newest subscription of each filter in order, and a list
// that a reader has taken never changes.
func TestSubsEdit(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		st, s, want := newState("a"), &sess{client: "c", rec: new(logpb.Session)}, map[string]*sub{}
		made := func() *sub {
			text := rapid.StringMatching("[a-e]{1,2}").Draw(t, "filter")
			return &sub{Subscription: session.Subscription{Filter: text}, filter: st.filterFor(text, 1)}
		}
		var taken, copies [][]*sub
		for range rapid.IntRange(1, 8).Draw(t, "edits") {
			e := st.editSubs(s)
			for range rapid.IntRange(0, 20).Draw(t, "changes") {
				n := made()
				if old := e.find(n.Filter); old != want[n.Filter] {
					t.Fatalf("find(%q) = %v", n.Filter, old)
				} else if old != nil && rapid.Bool().Draw(t, "remove") {
					e.remove(old)
					delete(want, n.Filter)
				} else {
					e.put(n)
					want[n.Filter] = n
				}
			}
			e.commit()
			taken, copies = append(taken, s.subList()), append(copies, slices.Clone(s.subList()))
			n := made()
			st.attachSub(s, n)
			want[n.Filter] = n
			if !slices.EqualFunc(s.subList(), slices.Sorted(maps.Keys(want)), func(n *sub, f string) bool { return n == want[f] }) || st.subscriptions != len(want) {
				t.Fatalf("the list has %d and the count is %d, want %v", len(s.subList()), st.subscriptions, want)
			}
		}
		if !slices.EqualFunc(taken, copies, slices.Equal) {
			t.Fatal("a list was changed in place")
		}
	})
}
