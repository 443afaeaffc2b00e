package consensus

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// TestLogBehindTheStateIsTold: the whole directory is gone, and the state is there.
func TestLogBehindTheStateIsTold(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		n := c.nodes[0]
		n.shutDown()
		cfg := n.cfg
		cfg.Dir = t.TempDir()
		self := Server{Node: cfg.Node, Store: cfg.Store, Address: cfg.Address, Voter: true}
		noError(t, Bootstrap(cfg, []Server{self}))
		_, err := Open(t.Context(), cfg, Deps{FSM: n.fsm, State: n.fsm, Network: noNetwork{}, Fatal: func(error) {}})
		if !errors.Is(err, ErrDamaged) {
			t.Errorf("a state ahead of its log: %v, want %v", err, ErrDamaged)
		}
	})
}

const damagedIndex = 1 << 40

// damagedLog reports that the entry at damagedIndex is damaged.
type damagedLog struct{ raftlog.LogStore }

func (s damagedLog) GetLog(index uint64, l *raft.Log) error {
	if index == damagedIndex {
		return raftlog.Damagedf("entry %d has a wrong checksum", index)
	}
	return s.LogStore.GetLog(index, l)
}

// An entry that has not been applied cannot be dropped.
func TestDamagedEntryAtRunTimeIsFatal(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newClusterWith(t, 1, nil, func(_ string, d *Deps) {
			d.Storage = &Storage{Wrap: func(log raftlog.LogStore) raftlog.LogStore { return damagedLog{log} }}
		})
		c.waitForLeases()
		n := c.nodes[0]
		if err := n.store.GetLog(damagedIndex, &raft.Log{}); !errors.Is(err, ErrDamaged) || n.fatal.Load() == nil {
			t.Errorf("a damaged entry: %v, fatal %v", err, n.fatal.Load())
		}
	})
}

func TestDamagedSnapshot(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(dir string) error{
		"its data":   func(dir string) error { return flip(filepath.Join(dir, "files", "state"), 10) },
		"its braces": func(dir string) error { return bothCopies(dir, func(path string) error { return flip(path, 0) }) },
		"its index": func(dir string) error {
			return bothCopies(dir, func(path string) error { return replace(path, `"Index":`, `"Index":1`) })
		},
		"its term": func(dir string) error {
			return bothCopies(dir, func(path string) error { return replace(path, `"Term":`, `"Term":1`) })
		},
		"no description": func(dir string) error { return bothCopies(dir, os.Remove) },
	} {
		runVirtual(t, name, func(t *testing.T) {
			c := newCluster(t, 1, func(cfg *Config) { cfg.TrailingLogs = 2 }) // the log cannot replace the snapshot
			c.waitForLeases()
			n := c.nodes[0]
			for i := range 20 {
				n.mustCommit(t, "pub", i)
			}
			noError(t, n.Snapshot())
			n.shutDown()
			dirs, err := filepath.Glob(filepath.Join(n.dir, "snapshots", "*-*-*"))
			if err != nil || len(dirs) != 1 {
				t.Fatal(dirs, err)
			}
			noError(t, damage(dirs[0]))
			f := newFakeFSM(n.name) // a state older than the snapshot
			_, err = Open(t.Context(), n.cfg, Deps{FSM: f, State: f, Network: noNetwork{}, Fatal: func(error) {}})
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("opened with %v", err)
			}
		})
	}
}

// bothCopies damages both files with the metadata of the snapshot in dir.
func bothCopies(dir string, damage func(path string) error) error {
	return errors.Join(damage(filepath.Join(dir, "checkpoint.json")), damage(filepath.Join(dir, "checkpoint-copy.json")))
}

func replace(path, old, new string) error {
	b, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.Replace(b, []byte(old), []byte(new), 1), 0o600)
	}
	return err
}

func flip(path string, at int) error {
	b, err := os.ReadFile(path)
	if err == nil {
		b[at] ^= 1
		err = os.WriteFile(path, b, 0o600)
	}
	return err
}
