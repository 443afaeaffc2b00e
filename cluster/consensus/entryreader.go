package consensus

import (
	"errors"
	"fmt"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/fsm"
)

// LogReader returns the value of fsm.Deps.OpenLog for the Raft log in dir. The state must be opened before the log,
// because Open may drop entries that the state has applied.
//
// The error for a lost entry is an ErrDamaged, or an fsm.ErrCorrupt if the snapshot covers the entry. The
// state is then an older copy, which the snapshot can replace.
func LogReader(dir string) func() fsm.LogReader {
	return func() fsm.LogReader {
		r := &entryReader{dir: dir, snapshotIndex: snapshotIndexIn(dir)}
		r.log, r.openErr = raftlog.OpenSalvage(dir)
		return r
	}
}

type entryReader struct {
	dir           string
	snapshotIndex uint64
	log           *raftlog.Salvage
	openErr       error
}

// Entry implements fsm.LogReader.
func (r *entryReader) Entry(index, sum uint64) (data []byte, err error) {
	if err = r.openErr; err == nil {
		data, err = r.log.Data(index)
	}
	if err == nil && fsm.EntrySum(data) != sum {
		err = raftlog.Damagedf("entry %d in %s is not the one that the state has applied", index, r.dir)
	}
	switch {
	case !errors.Is(err, ErrDamaged):
		return data, err
	case index <= r.snapshotIndex:
		return nil, fmt.Errorf("%w: %w (it is older than the snapshot, and needs entry %d)", fsm.ErrEntryLost, fsm.ErrCorrupt, index)
	}
	return nil, fmt.Errorf("%w: %w", fsm.ErrEntryLost, err)
}

// Close implements fsm.LogReader.
func (r *entryReader) Close() error {
	if r.log == nil {
		return nil
	}
	return r.log.Close()
}
