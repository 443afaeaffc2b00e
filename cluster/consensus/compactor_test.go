package consensus

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/cluster/snapshot"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const mib = 1 << 20

func noError(t testing.TB, errs ...error) {
	t.Helper()
	require.NoError(t, errors.Join(errs...))
}

func TestBudget(t *testing.T) {
	for _, tt := range []struct {
		name              string
		free, file, state uint64 // in MiB, with the low mark at 500
		archive           bool
		step, held        uint64
	}{
		{"large disk", 100_000, 0, 0, false, 64, 1024},
		{"large state", 100_000, 0, 3200, false, 200, 13824},
		{"full copies", 100_000, 0, 3200, true, 3200, 13824},
		{"small disk", 2000, 0, 0, false, 64, 500},
		{"nearly low", 740, 0, 3200, false, 30, 80},
		{"raft.db counts as free", 640, 100, 3200, false, 30, 80},
		{"low", 499, 1000, 0, false, 4, 32},
	} {
		got := budgetFor(Space{Free: tt.free * mib, Low: 500 * mib}, tt.file*mib, snapshot.Info{Size: tt.state * mib, Archive: tt.archive}, 0)
		if want := (logBudget{step: tt.step * mib, snapshotAfter: tt.step * mib, catchUp: tt.held * mib}); got != want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, want)
		}
	}
}

func TestReferencedPayloadsPostponeTheSnapshot(t *testing.T) {
	for _, tt := range []struct {
		name                   string
		free, referenced, want uint64 // in MiB, with the low mark at 500
	}{
		{"a few messages", 100_000, 2, 64},
		{"many in flight", 100_000, 20, 320},
		{"a backlog", 100_000, 64, 512},
		{"small disk", 1300, 20, 100},
		{"low", 499, 20, 4},
	} {
		space := Space{Free: tt.free * mib, Low: 500 * mib}
		want := budgetFor(space, 0, snapshot.Info{}, 0)
		want.snapshotAfter = tt.want * mib
		if got := budgetFor(space, 0, snapshot.Info{}, tt.referenced*mib); got != want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, want)
		}
	}
}

func TestSizedLogMatchesItsStore(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	store := raft.NewInmemStore()
	s, err := newSizedLog(store)
	noError(t, err)
	for step := range 3000 {
		first, last, _ := indexRange(store)
		at := first + r.Uint64N(last-first+1)
		switch n := r.IntN(20); {
		case last == 0:
			err = s.StoreLog(&raft.Log{Index: 1 + r.Uint64N(100)})
		case n == 0:
			err = s.DeleteRange(first, at)
		case n == 1:
			err = s.DeleteRange(at, last)
		case n == 2:
			s, err = newSizedLog(store)
		default:
			err = s.StoreLog(&raft.Log{Index: last + 1, Data: make([]byte, r.IntN(1000))})
		}
		noError(t, err)
		_, last, _ = indexRange(store)
		var l raft.Log
		sum := uint64(0)
		for i := last; store.GetLog(i, &l) == nil; i-- {
			if sum += raftlog.EntryOverhead + uint64(len(l.Data)); s.bytesFrom(i) != sum || s.suffixStart(sum) != i || s.suffixStart(sum-1) != i+1 || s.indexAfterBytes(i, 1) != i+1 || s.indexAfterBytes(i, sum) != last+1 {
				t.Fatalf("step %d, entry %d: %d bytes, want %d; tail %d", step, i, s.bytesFrom(i), sum, s.suffixStart(sum))
			}
		}
		if s.bytesFrom(0) != sum {
			t.Fatalf("step %d: %d bytes in all, want %d", step, s.bytesFrom(0), sum)
		}
	}
}

// fillLog appends so many MiB to the raft.db of a stopped node, in entries that are too small for segments.
func fillLog(t *testing.T, cfg Config, size int) (last uint64) {
	const entryBytes = 15 << 10
	count := size * mib / entryBytes
	log, err := raftlog.Open(nil, cfg.Dir, cfg.JournalBytes, 0)
	noError(t, err)
	var l raft.Log
	last, err = log.LastIndex()
	noError(t, err, log.GetLog(last, &l))
	logs, data := make([]*raft.Log, count), make([]byte, entryBytes)
	for i := range logs {
		logs[i] = &raft.Log{Index: l.Index + 1 + uint64(i), Term: l.Term, Type: raft.LogBarrier, Data: data}
	}
	noError(t, log.StoreLogs(logs), log.Close())
	return l.Index + uint64(count)
}

// filledVolume is a disk that raft.db has filled beyond the reserve.
func filledVolume(dir string) func(*Deps) {
	size := func() uint64 {
		info, err := os.Stat(filepath.Join(dir, "raft.db"))
		if err != nil {
			return 0
		}
		return uint64(info.Size())
	}
	volume := size() + 90*mib
	return func(d *Deps) {
		d.Space = func() Space { return Space{volume - size(), 120 * mib, 100 * mib} }
		d.DiskState = func() DiskState {
			if volume-size() < 100*mib {
				return DiskFull
			}
			return DiskOK
		}
	}
}

func TestFilledLogIsReturnedWithoutALeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		noError(t, n.Close())
		last := fillLog(t, n.config, 60)
		n.state.Apply(&raft.Log{Index: last, Type: raft.LogBarrier})
		n.adjustDeps = filledVolume(n.config.Dir)
		noError(t, n.reopen())
		if size, room := n.compactor.fileBytes(), n.Status().Disk; size > 16*mib || room != DiskOK {
			t.Errorf("raft.db has %d bytes, the disk is %v", size, room)
		}
		noError(t, n.reopenWithoutState())
		if n.state.AppliedIndex() != last || len(n.Servers()) != 2 {
			t.Errorf("the snapshot is of entry %d, with members %v", n.state.AppliedIndex(), n.Servers())
		}
	})
}

// After a crash the state does not know that the entries were committed.
func TestFilledLogIsReturnedAfterACrash(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		n := c.nodes[0]
		n.mustCommit(t, "before", 0)
		n.shutDown()
		fillLog(t, n.cfg, 60)
		volume := filledVolume(n.dir)
		c.adjustDeps = func(_ string, d *Deps) { volume(d) }
		c.restart(n, true)
		eventually(t, "raft.db shrinks", func() bool { return n.compactor.fileBytes() < 48*mib })
		c.waitForLeases()
		n.mustCommit(t, "after", 0)
		n.shutDown()
		c.restart(n, false)
		eventually(t, "snapshot and log hold both items", func() bool { return len(counts(n.fsm.items())) == 2 })
	})
}

// A truncation can come after raft has deleted the whole log for a received snapshot.
func TestLateTruncation(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		log := n.compactor.log
		noError(t, log.StoreLog(&raft.Log{Index: 2}), log.DeleteRange(1, 2))
		noError(t, log.DeleteRange(1, 1), log.StoreLog(&raft.Log{Index: 100}), log.DeleteRange(1, 1))
		if first, last, err := indexRange(log); first != 100 || last != 100 || log.bytesFrom(0) != raftlog.EntryOverhead {
			t.Errorf("entries %d to %d, %d bytes: %v", first, last, log.bytesFrom(0), err)
		}
	})
}

// The members that a leader counts are those in its log, even if its disk is full.
func TestMembershipChangeOnAFullDisk(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d := newClusterWithDisks(t, 2)
		l, f := c.leader(), c.followers()[0]
		l.mustCommit(t, "before", 0)
		d.set(l, DiskFull)
		removal := l.Remove(f.name, f.cfg.Store)
		l.closeOnce.Do(func() { _ = l.stop() })
		stored, err := Inspect(l.dir)
		noError(t, err)
		if diff := cmp.Diff(stored.Servers, l.Servers()); diff != "" {
			t.Errorf("Remove returned %v; stored and counted members differ:\n%s", removal, diff)
		}
	})
}

// Large data is written once, to a segment, and counts towards the size of the log.
func TestLargeEntriesGoToSegments(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		var logs []*raft.Log
		for i, size := range []int{mib, 8 * mib} {
			data := make([]byte, size)
			_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(data)
			logs = append(logs, &raft.Log{Index: 2 + uint64(i), Term: 1, Type: raft.LogCommand, Data: data})
		}
		noError(t, n.store.StoreLog(logs[0]))
		before := n.compactor.file.DBBytes()
		noError(t, n.store.StoreLog(logs[1]), n.reopen())
		if _, size := segmentFiles(t, n.config.Dir); size != 9*mib || n.compactor.file.DBBytes() > 2*before || n.compactor.fileBytes() != n.compactor.file.DBBytes()+size {
			t.Errorf("the segments have %d bytes, raft.db has %d, and %d are counted", size, n.compactor.file.DBBytes(), n.compactor.fileBytes())
		}
		if _, last, err := indexRange(n.store); err != nil || last != 3 {
			t.Errorf("the log ends at entry %d: %v", last, err)
		}
		for _, want := range logs {
			var got raft.Log
			if noError(t, n.store.GetLog(want.Index, &got)); got.Term != want.Term || !bytes.Equal(got.Data, want.Data) {
				t.Errorf("entry %d has changed", want.Index)
			}
		}
	})
}

func segmentFiles(t *testing.T, dir string) (names []string, bytes uint64) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "segment-*"))
	noError(t, err)
	for _, name := range names {
		info, err := os.Stat(name)
		noError(t, err)
		bytes += uint64(info.Size())
	}
	return names, bytes
}
