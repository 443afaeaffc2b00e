package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// scanForTrims reads every queued message of every session. It returns the position to which each session that
// exceeds a limit must be trimmed, and the sessions that have a backlog.
func scanForTrims(t *testing.T, store *Store) (trims map[string]uint64, backlogged map[*sess]struct{}) {
	t.Helper()
	trims, backlogged = map[string]uint64{}, map[*sess]struct{}{}
	db, limits := store.gen.Load().db, store.Limits()
	for client, s := range store.state.sessions {
		var queue []recentMessage
		size := uint64(0)
		for _, n := range slices.DeleteFunc(slices.Clone(s.subList()), func(n *sub) bool { return !n.hasQueue() }) {
			err := eachPosting(db, n.filter.id, max(s.cursorPos(), n.since), func(p session.Pos, _ []byte) (bool, error) {
				m, err := readMessageRecord(db, p, parseMessageSummary)
				if err == nil {
					queue, size = append(queue, recentMessage{pos: p, size: m.size}), size+m.size
					backlogged[s] = struct{}{}
				}
				return true, err
			})
			require.NoError(t, err)
		}
		if uint64(len(queue)) <= limits.MaxMessages && size <= limits.MaxBytes {
			continue
		}
		slices.SortFunc(queue, func(a, b recentMessage) int { return cmp.Compare(a.pos, b.pos) })
		for uint64(len(queue)) > messageTarget(limits.MaxMessages) || size > trimTarget(limits.MaxBytes) {
			trims[client], size, queue = uint64(queue[0].pos), size-queue[0].size, queue[1:]
		}
	}
	return trims, backlogged
}

// changeAtRandom makes one change to the fleet's sessions, queues, limits or store.
func (f *fleet) changeAtRandom(rnd *rand.Rand) {
	pick := func(of ...string) string { return of[rnd.IntN(len(of))] }
	client, filter := fmt.Sprint("d", rnd.IntN(6)), pick("all", "d0", "d1", "+", "#")
	switch n := rnd.IntN(40); {
	case n < 20:
		topic := pick("all", "readings", client, client)
		for range 1 + rnd.IntN(3) {
			f.publish("a", "busy", f.epochs["busy"], topic, string(make([]byte, rnd.IntN(300))), 1)
		}
	case n < 24:
		f.acknowledge(pick(client, "busy"))
	case n < 28:
		f.subscribe("a", client, f.epochs[client], rnd.Uint32N(3), filter)
	case n < 30:
		f.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{
			Client: client, Epoch: f.epochs[client], Filters: []string{filter},
		}}})
	case n < 31:
		_, f.epochs[client] = f.connect("a", &logpb.Claim{Client: client, CleanStart: true, Expiry: session.Never})
	case n < 32:
		f.set("queue.max_messages", pick("1", "5", "20", "70", ""))
	case n < 33:
		f.set("queue.max_bytes", pick("1KiB", "4KiB", ""))
	case n < 34:
		f.trimmer = f.store.NewTrimmer()
	case n < 35 && rnd.IntN(3) == 0:
		f.restoreOwnSnapshot()
	default:
		collectAll(f.t, f.store)
	}
}

func (f *fleet) restoreOwnSnapshot() {
	require.NoError(f.t, restoreOwnSnapshot(f.store))
}

func TestPlanMatchesAFullScan(t *testing.T) {
	trimmed := 0
	for seed := range seed.Cases(uint64(20)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			f, rnd := newFleet(t, 6), rand.New(rand.NewPCG(seed, 0))
			f.set("queue.max_messages", "12")
			for step := range 300 {
				if f.changeAtRandom(rnd); rnd.IntN(3) == 0 {
					continue
				}
				want, backlogged := scanForTrims(t, f.store)
				if got := f.store.state.backloggedSessions(func(int) {}); !maps.Equal(got, backlogged) {
					t.Fatalf("step %d: %d sessions have a backlog, want %d", step, len(got), len(backlogged))
				}
				trims, err := f.trimmer.Plan(f.stamp)
				got := map[string]uint64{}
				for _, trim := range trims {
					for _, s := range trim.Sessions {
						got[s.Client] = s.To
					}
					if rnd.IntN(4) > 0 { // Other proposals are lost.
						f.trim(trim)
					}
				}
				if trimmed += len(got); err != nil || !maps.Equal(got, want) {
					t.Fatalf("step %d: planned %v, %v; want %v", step, got, err, want)
				}
			}
		})
	}
	if trimmed == 0 {
		t.Error("no session was trimmed")
	}
}

func TestAgeLimitStartsAtTheOldestStoredMessage(t *testing.T) {
	f := newFleet(t, 1)
	f.send("readings")
	f.acknowledge("busy")
	f.send("d0")
	waiting := session.At(f.index, 0)
	f.runBackground()
	if f.trimmer.oldest != waiting {
		t.Fatalf("the next scan starts at %d, want %d", f.trimmer.oldest, waiting)
	}
	f.stamp += 60_000
	f.set("queue.max_age", "10s")
	f.runBackground()
	f.wantQueue("d0")
}

func TestWaitingMessageDoesNotFillTheCollectorsCache(t *testing.T) {
	f := newFleet(t, 1)
	f.send("d0")
	for range 3 * evictRounds {
		f.send("readings")
		f.acknowledge("busy")
		f.runBackground()
	}
	if n := len(f.store.gc.recent); n != 0 || len(f.queue("d0", 0)) != 1 {
		t.Fatalf("%d messages are cached, and %d wait", n, len(f.queue("d0", 0)))
	}
	f.acknowledge("d0")
	f.runBackground()
	if tallied(t, f.store); len(dumpKind(t, f.store, keyMessage)) != 0 || len(f.store.state.backlogged) != 0 {
		t.Fatal("the evicted message was not collected")
	}
}
