package consensus

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm"
)

func TestLogReaderNamesTheRepair(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		data := []byte("picture")
		noError(t, n.snapshotWithoutRaft(), n.store.StoreLog(&raft.Log{Index: 2, Term: 1, Data: data}))
		n.close()
		for _, tt := range []struct {
			name, dir  string
			index, sum uint64
			want       error
		}{
			{"intact", n.config.Dir, 2, fsm.EntrySum(data), nil},
			{"another entry", n.config.Dir, 2, 1, ErrDamaged},
			{"beyond the end", n.config.Dir, 3, 1, ErrDamaged},
			{"no log", t.TempDir(), 2, 1, ErrDamaged},
			{"covered by the snapshot", n.config.Dir, 1, 1, fsm.ErrCorrupt},
		} {
			log := LogReader(tt.dir)()
			got, err := log.Entry(tt.index, tt.sum)
			isLost, isBoth := errors.Is(err, fsm.ErrEntryLost), errors.Is(err, ErrDamaged) && errors.Is(err, fsm.ErrCorrupt)
			if !errors.Is(err, tt.want) || isLost != (err != nil) || isBoth || err == nil && string(got) != string(data) {
				t.Errorf("%s: %q, error %v", tt.name, got, err)
			}
			noError(t, log.Close())
		}
	})
}

// Until a received snapshot has replaced the state, a crash leaves the old state, which may refer to the Raft log.
func TestLogIsKeptForAStateThatIsNotReplacedYet(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		n.cfg.TrailingLogs = 1
		noError(t, n.snapshotWithoutRaft())
		for index := uint64(2); index <= 9; index++ {
			l := &raft.Log{Index: index, Term: 1, Type: raft.LogNoop}
			noError(t, n.compactor.log.StoreLog(l))
			n.state.Apply(l)
		}
		n.snapshotEnd.Store(&entryID{20, 1})
		truncate := func() uint64 {
			noError(t, n.compactor.truncate(logBudget{}))
			return n.compactor.log.firstIndex()
		}
		if first := truncate(); first != 2 {
			t.Errorf("the log begins at %d, want 2", first)
		}
		n.snapshotEnd.Store(&entryID{1, 1})
		if noError(t, n.snapshotWithoutRaft()); truncate() != 9 {
			t.Errorf("after the state's own snapshot, the log begins at %d, want 9", truncate())
		}
	})
}
