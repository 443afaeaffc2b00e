package forward

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

func filtersIn(t *routeTable) (filters []string) {
	for f := range t.trie.Load().All() {
		filters = append(filters, f)
	}
	slices.Sort(filters)
	return filters
}

// Whatever parts of a route log are lost, repeated or reordered, the copy is that log at some version, and never goes back.
func TestCopyNeverGoesBack(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		l := logOf(t)
		versions := [][]string{nil}
		for _, filter := range rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b/+", "c/#", "$", "d"}), 1, 30).Draw(rt, "changes") {
			switch {
			case filter == "d":
				l.requireApplied(1)
			case l.filters.has(filter):
				l.remove(filter)
			default:
				l.add(filter)
			}
			versions = append(versions, slices.Sorted(slices.Values(l.filters.list())))
		}
		table, routes := newRouteTable(10, l.metrics), &peerRoutes{bit: 1, routeState: routeState{logID: l.logID}}
		for range 30 {
			from := rapid.Uint64Range(0, l.version()).Draw(rt, "from")
			to, before := from, routes.version
			u := routeUpdate{logID: l.logID, version: from, isSnapshot: true, filters: versions[from], hash: hashFilters(versions[from])}
			if rapid.Bool().Draw(rt, "changes") {
				to = rapid.Uint64Range(from, l.version()).Draw(rt, "to")
				u = routeUpdate{logID: l.logID, version: from, changes: l.changes[from:to]}
			}
			want, wantErr := max(before, to), error(nil)
			if !u.isSnapshot && from > before {
				want, wantErr = before, errGap
			}
			err := table.apply(routes, u, l.metrics.byStream)
			if got := filtersIn(table); !errors.Is(err, wantErr) || !slices.Equal(got, versions[want]) ||
				routes.routeState != (routeState{l.logID, want, hashFilters(got)}) {
				rt.Fatalf("%+v after version %d: has %v as %+v, want %v at version %d; %v", u, before, got, routes, versions[want], want, err)
			}
		}
	})
}

func TestCopyMovesOnlyToALaterLog(t *testing.T) {
	const held, other = 1, 2
	snapshot := func(logID, version uint64, follows routeState) routeUpdate {
		return routeUpdate{logID: logID, version: version, isSnapshot: true, filters: []string{"new"}, hash: hashFilter("new"), follows: follows}
	}
	for _, tt := range []struct {
		name string
		u    routeUpdate
		want string
		err  error
	}{
		{"a log that follows the copy", snapshot(other, 1, routeState{logID: held}), "new", nil},
		{"a log that follows another", snapshot(other, 9, routeState{logID: 3}), "old", errOtherLog},
		{"a log of unknown age", snapshot(other, 9, routeState{}), "old", errOtherLog},
		{"changes of another log", routeUpdate{logID: other, version: 5, changes: []routeChange{{"new", true}}}, "old", errOtherLog},
		{"a snapshot that gossip has overtaken", snapshot(held, 4, routeState{logID: held, version: 3}), "old", nil},
		{"a snapshot that repairs the copy", snapshot(held, 5, routeState{}), "new", nil},
		{"a snapshot of a reverted node", snapshot(held, 4, routeState{logID: held, version: 5}), "new", nil},
	} {
		met := logOf(t).metrics
		table, routes := newRouteTable(10, met), &peerRoutes{bit: 1}
		old := routeUpdate{logID: held, version: 5, isSnapshot: true, filters: []string{"old"}, hash: hashFilter("old")}
		if err := table.apply(routes, old, met.byStream); err != nil {
			t.Fatal(err)
		}
		err := table.apply(routes, tt.u, met.byStream)
		if got := filtersIn(table); !errors.Is(err, tt.err) || !slices.Equal(got, []string{tt.want}) {
			t.Errorf("%s: has %v, want %s; %v", tt.name, got, tt.want, err)
		}
	}
}
