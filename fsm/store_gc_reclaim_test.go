package fsm

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// backlogTape has a collecting store with small memtables and two absent sessions, "one"
// and "two", each subscribed to its name. fill queues incompressible messages of 32 KiB.
func backlogTape(t *testing.T, room func(uint64) bool) (r *tape, fill func(n int, topics ...string)) {
	r = newTape(t)
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), MemTableBytes: 1 << 20}, Deps{Room: room})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	s.ApplyBatch(r.logs)
	r.store = s
	r.away("one", "one")
	r.away("two", "two")
	_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
	noise, payload := rand.NewChaCha8([32]byte{}), make([]byte, 32<<10)
	return r, func(n int, topics ...string) {
		for i := range n {
			_, _ = noise.Read(payload)
			r.publish("a", "pub", epoch, topics[i%len(topics)], string(payload), 1)
			r.logs = nil
			synctest.Wait() // compactions keep up, as under a light load
		}
	}
}

func (r *tape) purge(client string) {
	r.trim(&logpb.Trim{Sessions: []*logpb.SessionTrim{{Client: client, Incarnation: r.store.Session(client).Incarnation, To: 1 << 62}}})
}

func TestSpaceReturnsWithoutTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		r, fill := backlogTape(t, func(uint64) bool { return !full.Load() })
		settles := func(when string, leastMiB, mostMiB int64) {
			t.Helper()
			time.Sleep(3 * reclaimDelay)
			if got := r.store.gen.Load().db.Metrics().Total().TablesSize >> 20; got < leastMiB || got > mostMiB {
				t.Fatalf("%s: %d MiB of tables, want %d to %d", when, got, leastMiB, mostMiB)
			}
		}
		fill(1280, "one", "two", "two", "two")
		settles("queued", 39, 41)
		r.purge("two")
		settles("three messages in four purged", 10, 11)
		if n, _, err := r.store.Waiting("one", 1000); err != nil || n != 320 {
			t.Fatalf("%d of 320 messages are left for the other session (%v)", n, err)
		}
		full.Store(true)
		r.purge("one")
		settles("all purged, on a full disk", 0, 0)
	})
}

func TestGrowingBacklogIsNotRewritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, fill := backlogTape(t, nil)
		fill(1024, "one", "two")
		var written uint64
		for _, l := range r.store.gen.Load().db.Metrics().Levels {
			written += l.TableBytesFlushed + l.TableBytesCompacted
		}
		if times := float64(written) / (32 << 20); times < 0.9 || times > 2.2 {
			t.Errorf("the backlog was written %.1f times, want once or twice", times)
		}
	})
}
