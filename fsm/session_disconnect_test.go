package fsm

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// rangeDeletions flushes the memtable and returns the number of range deletions in the tables.
func rangeDeletions(t *testing.T, s *Store) (n int) {
	db := s.gen.Load().db
	require.NoError(t, db.Flush())
	levels, err := db.SSTables(pebble.WithProperties())
	require.NoError(t, err)
	for _, table := range slices.Concat(levels...) {
		n += int(table.Properties.NumRangeDeletions)
	}
	return n
}

func TestEndedSessionsLeaveNoRangeDeletion(t *testing.T) {
	r := newTape(t)
	for _, client := range []string{"replaced", "expired"} {
		_, e := r.connect("b", &logpb.Claim{Client: client, Expiry: 1})
		r.subscribe("b", client, e, 2, "x", "y", "$share/g/x")
		r.publish("b", client, e, "x", "m", 2)
		sent := []*logpb.Out{{Pos: r.store.state.filters["x"].lastPos.Load(), PacketId: 1, State: 1}}
		r.admin("b", &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{Client: client, Epoch: e, Marks: sent}}})
	}
	kinds := func() (found []byte) {
		for _, kind := range []byte{keySubscription, keyOutbound, keyReceived} {
			if slices.ContainsFunc(dump(t, r.store), func(l string) bool { return l[1] == kind }) {
				found = append(found, kind)
			}
		}
		return found
	}
	equal(t, "records before", kinds(), []byte{keySubscription, keyOutbound, keyReceived})
	r.connect("a", &logpb.Claim{Client: "replaced", CleanStart: true})
	r.down("b")
	r.elapse(time.Minute)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: &logpb.ShareSettle{Name: "g", To: math.MaxInt64}}}) // The ended group has kept its jobs.
	equal(t, "records after", kinds(), nil)
	if n := rangeDeletions(t, r.store); n != 0 {
		t.Errorf("%d range deletions", n)
	}
}
