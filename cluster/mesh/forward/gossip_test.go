package forward

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The tests in test/routes run the exchange of records over memberlist. These hand single records to one node.

// gossipPartner gives a the records of a peer b whose streams are cut, and keeps the last record of a.
type gossipPartner struct {
	t      *testing.T
	a      *end
	last   *routeRecord
	urgent bool
}

func withGossipPartner(t *testing.T, f func(t *testing.T, g *gossipPartner)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWires()
		defer w.shut(t)
		g := &gossipPartner{t: t, a: w.node(t, Config{Node: "a"}, func() uint64 { return 5 })}
		g.a.SetPeers([]string{"b"})
		g.a.StartGossip(func(record []byte, urgent bool) bool {
			var err error
			if g.last, err = decodeRecord(record); err != nil {
				t.Error(err)
			}
			g.urgent = urgent
			return true
		})
		f(t, g)
	})
}

// send gives a the record of a route log for a copy with version from, and returns the confirmation of a.
func (g *gossipPartner) send(l *routeLog, from uint64, c confirmation) confirmation {
	g.t.Helper()
	c.node = "a"
	record, _ := l.encodeRecord([]confirmation{c}, []uint64{from})
	if err := g.a.ReceiveRecord("b", record); err != nil {
		g.t.Fatal(err)
	}
	time.Sleep(2 * urgentPause) // until gossipLoop has applied the record, also if it was pausing
	g.a.CheckLinks(func(string, int) {})
	return g.last.confirmationFor("b")
}

func TestWhatIsConfirmed(t *testing.T) {
	ahead := logOf(t, "x")
	ahead.requireApplied(6)
	asks := confirmation{incarnation: 1, request: requestConfirm}
	for _, tt := range []struct {
		name        string
		log         *routeLog
		from        uint64
		sent        confirmation
		has, serves uint64
		detoursAll  bool
	}{
		{"changes", logOf(t, "x", "y"), 0, confirmation{incarnation: 1}, 2, 0, false},
		{"changes on request", logOf(t, "x", "y"), 0, asks, 2, 2, false},
		{"a gap", logOf(t, "x", "y"), 1, asks, 0, 2, true},
		{"a truncated record", logOf(t, "x", strings.Repeat("y", maxRecordBytes)), 0, asks, 1, 2, true},
		{"an entry that is not applied", ahead, 0, asks, 2, 0, false},
		{"a peer that waits for an earlier run", logOf(t, "x"), 0, confirmation{incarnation: 9}, 1, 0, true},
	} {
		withGossipPartner(t, func(t *testing.T, g *gossipPartner) {
			c := g.send(tt.log, tt.from, tt.sent)
			if _, all := g.a.Detour(); c.has != tt.has || c.serves != tt.serves || all != tt.detoursAll {
				t.Errorf("%s: confirms %+v, and detours all: %v", tt.name, c, all)
			}
		})
	}
}

func TestSyncedWaitsForAGossipedConfirmation(t *testing.T) {
	withGossipPartner(t, func(t *testing.T, g *gossipPartner) {
		b, logID := logOf(t), g.a.routes.logID
		g.a.AddFilter("x")
		if !closed(g.a.Synced()) {
			t.Error("it waits for a peer that has never sent a record")
		}
		if c := g.send(b, 0, confirmation{}); c.request != requestProbe || !g.urgent {
			t.Errorf("it sends %+v; urgent: %v", c, g.urgent)
		}
		synced := g.a.Synced()
		for name, c := range map[string]confirmation{
			"another log": {logID: logID + 2, has: 1, serves: 1}, "a future version": {logID: logID, has: 2, serves: 2},
			"a copy without a response": {logID: logID, has: 1},
		} {
			if g.send(b, 0, c); closed(synced) {
				t.Errorf("%s counts as a confirmation", name)
			}
		}
		if c := g.send(b, 0, confirmation{logID: logID, has: 1, serves: 1}); !closed(synced) || c.request != requestNone {
			t.Errorf("after the confirmation, it waits or asks: %+v", c)
		}
	})
}

// A node's version goes back if its VM is reverted with its memory. Its stream then replaces the newer copies.
func TestRevertedPeerReplacesItsRoutes(t *testing.T) {
	trio(t, Config{}, func(t *testing.T, _ *wires, a, b, _ *end) {
		b.AddFilter("kept")
		b.AddFilter("forgotten")
		synctest.Wait()
		l := b.routes
		l.mu.Lock()
		l.filters.remove("forgotten")
		l.changes, l.lastAdd, l.hash = l.changes[:1:1], 1, hashFilter("kept")
		l.mu.Unlock()
		time.Sleep(5 * time.Second) // until the stream has failed on the acknowledgement, and is back
		if have := a.peer("b").copyState(); have != (routeState{l.logID, 1, hashFilter("kept")}) || !b.Reachable("a") {
			t.Errorf("a has %+v; the stream is up: %v", have, b.Reachable("a"))
		}
	})
}
