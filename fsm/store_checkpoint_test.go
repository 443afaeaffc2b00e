package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// restoredFrom persists a snapshot and returns a new store with its content.
func (r *tape) restoredFrom(snap raft.FSMSnapshot) *Store {
	r.t.Helper()
	defer snap.Release()
	sink, s := &memSink{}, r.open(vfs.NewMem())
	require.NoError(r.t, snap.Persist(sink))
	require.NoError(r.t, s.Restore(io.NopCloser(bytes.NewReader(sink.Bytes()))))
	return s
}

// heldSnapshot starts a snapshot whose checkpoint does not begin until resume is closed.
func heldSnapshot(t *testing.T) (r *tape, snap raft.FSMSnapshot, resume chan struct{}) {
	r, resume = newTape(t), make(chan struct{})
	r.store = r.open(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpStat && strings.Contains(op.Path, "snapshot-") {
			<-resume
		}
		return nil
	})))
	r.store.ApplyBatch(r.logs)
	snap, err := r.store.Snapshot()
	require.NoError(t, err)
	synctest.Wait()
	return r, snap, resume
}

// applyAndFlush applies an entry and gives its flush the time to finish.
func (r *tape) applyAndFlush() {
	r.away("late", "t")
	_, err := r.store.gen.Load().db.AsyncFlush()
	require.NoError(r.t, err)
	synctest.Wait()
}

func TestApplyContinuesDuringASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, snap, resume := heldSnapshot(t)
		want := dump(t, r.store)
		r.applyAndFlush()
		close(resume)
		same(t, "the snapshot", want, dump(t, r.restoredFrom(snap)))
		synctest.Wait()
		if err := checkNotFlushedBeyond(r.store.gen.Load().db, r.index-1); !errors.Is(err, errLaterEntriesFlushed) {
			t.Errorf("the later flush did not resume after the checkpoint: %v", err)
		}
	})
}

func TestOvertakenSnapshotIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, snap, resume := heldSnapshot(t)
		defer snap.Release()
		r.store.checkpoint.Store(nil) // nothing holds the later flush back
		r.applyAndFlush()
		close(resume)
		if err := snap.Persist(&memSink{}); !errors.Is(err, errLaterEntriesFlushed) {
			t.Errorf("Persist returned %v, want %v", err, errLaterEntriesFlushed)
		}
	})
}

func TestCloseWaitsForTheCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, resume := heldSnapshot(t)
		closed := make(chan error, 1)
		go func() { closed <- r.store.Close() }()
		if synctest.Wait(); len(closed) > 0 {
			t.Error("Close returned while the checkpoint was in progress")
		}
		close(resume)
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

// Memtables end before, during and after each snapshot, and flushes queue up.
func TestSnapshotsUnderLoadAreExact(t *testing.T) {
	r, random := newTape(t), rand.New(rand.NewPCG(1, 2))
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true, MemTableBytes: 256 << 10}, Deps{})
	require.NoError(t, err)
	defer s.Close()
	s.ApplyBatch(r.logs)
	r.store = s
	r.away("sub", "t")
	_, epoch := r.connect("a", &logpb.Claim{Client: "pub"})
	load := func() {
		for range random.IntN(8) {
			r.publish("a", "pub", epoch, "t", strings.Repeat("x", random.IntN(200<<10)), 1)
		}
	}
	for round := range 20 {
		load()
		index := r.index
		snap, err := s.Snapshot()
		require.NoError(t, err)
		load()
		restored := r.restoredFrom(snap)
		equal(t, fmt.Sprint("the index of snapshot ", round), []uint64{restored.AppliedIndex()}, []uint64{index})
		require.NoError(t, restored.Close())
	}
}
