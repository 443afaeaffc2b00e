package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stoppedNode is the first of some voters, with a file "original" in its state.
func stoppedNode(t *testing.T, voters ...string) Rebuilder {
	t.Helper()
	cfg := config.Defaults()
	cfg.DataDir, cfg.Node.ID, cfg.Mesh.Advertise = t.TempDir(), voters[0], "127.0.0.1:1"
	dir, own := datadir.Dir(cfg.DataDir), datadir.Record{Node: voters[0], Store: "old"}
	var servers []consensus.Server
	for _, node := range voters {
		servers = append(servers, consensus.Server{Node: node, Store: "old", Address: cfg.Mesh.Advertise, Voter: true})
	}
	must(t, errors.Join(dir.WriteRecord(own), consensus.Bootstrap(ConsensusConfig(cfg, own, ""), servers),
		os.Mkdir(dir.State(), 0o700), os.WriteFile(filepath.Join(dir.State(), "original"), nil, 0o600)))
	return Rebuilder{Dir: dir, Logger: slog.New(slog.DiscardHandler), Send: func(context.Context, consensus.Server, membership.RebuildRequest) error { return nil }}
}

// wantFiles checks where the original state and log are, and whether the store is still the old one.
func wantFiles(t *testing.T, dir datadir.Dir, state, log string, oldStore bool) {
	t.Helper()
	for _, path := range []string{state + "/original", log + "/raft.db"} {
		if _, err := os.Stat(filepath.Join(string(dir), path)); err != nil {
			t.Error(err)
		}
	}
	if own, err := dir.ReadRecord(); err != nil || (own.Store == "old") != oldStore {
		t.Errorf("the store is %q: %v", own.Store, err)
	}
}

func planAndRun(t *testing.T, b Rebuilder, fromPeers bool) (datadir.Rebuild, error) {
	t.Helper()
	must(t, PlanRebuild(b.Dir, RebuildCause{FromPeers: fromPeers, Detail: "some.sst"}))
	return b.Run(t.Context())
}

func TestRecordFromBeforeARebuildStopsTheNode(t *testing.T) {
	b := stoppedNode(t, "a", "b", "c")
	old, err := b.Dir.ReadRecord()
	must(t, err)
	r, err := planAndRun(t, b, true)
	must(t, err)
	must(t, b.Dir.WriteMembers([]datadir.Member{{Node: "a", Store: r.Store}}))
	_, err = b.Run(t.Context())
	must(t, err)

	must(t, b.Dir.WriteRecord(old))
	if _, err := b.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "node.json") {
		t.Errorf("with the old node.json: %v", err)
	}
	// Here rebuild.json is the outdated file, which does no harm.
	must(t, b.Dir.WriteMembers([]datadir.Member{{Node: "a", Store: old.Store}}))
	_, err = b.Run(t.Context())
	must(t, err)
}

func TestRebuildWaitsForTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := stoppedNode(t, "a", "b", "c")
		leader, stores := "", map[string]bool{}
		b.Send = func(_ context.Context, peer consensus.Server, r membership.RebuildRequest) error {
			if stores[r.NewStore] = true; peer.Node != leader {
				return consensus.ErrNotLeader
			}
			return nil
		}
		must(t, PlanRebuild(b.Dir, RebuildCause{FromPeers: true}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := b.Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("without a leader: %v", err)
		}
		wantFiles(t, b.Dir, "state", "raft", true)

		leader = "c"
		r, err := b.Run(t.Context())
		if err != nil || r.Stage != datadir.CatchingUp || len(stores) != 1 || !stores[r.Store] {
			t.Fatalf("%+v after asking for %v: %v", r, stores, err)
		}
		wantFiles(t, b.Dir, "quarantine/state", "quarantine/raft", false)
	})
}

func TestRebuildResumesAfterACrash(t *testing.T) {
	for moved := range 3 {
		b := stoppedNode(t, "a", "b", "c")
		must(t, b.Dir.WriteRebuild(datadir.Rebuild{Stage: datadir.Moving, Store: "new"}))
		must(t, b.Dir.MoveToQuarantine([]string{b.Dir.State(), b.Dir.Raft()}[:moved]...))
		for range 2 {
			_, err := b.Run(t.Context())
			must(t, errors.Join(err, os.MkdirAll(b.Dir.State(), 0o700)))
			wantFiles(t, b.Dir, "quarantine/state", "quarantine/raft", false)
		}
	}
}

// If the node's own snapshot does not help, a peer's does. Only then does the node give up its log, and
// without a quorum of the others it keeps its files.
func TestRebuildTriesOneSourceAfterAnother(t *testing.T) {
	for _, voters := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}} {
		synctest.Test(t, func(t *testing.T) {
			b := stoppedNode(t, voters...)
			if len(voters) < 3 {
				b.Send = func(context.Context, consensus.Server, membership.RebuildRequest) error {
					return consensus.ErrNotLeader
				}
			}
			for _, peerSnapshot := range []bool{false, true} {
				r, err := planAndRun(t, b, false)
				must(t, errors.Join(err, os.Mkdir(b.Dir.State(), 0o700)))
				wantFiles(t, b.Dir, "quarantine/state", "raft", true)
				if r.PeerSnapshot != peerSnapshot {
					t.Errorf("%+v", r)
				}
			}
			r, err := planAndRun(t, b, false)
			if len(voters) == 3 {
				if err != nil || r.InARow != 1 {
					t.Errorf("one incident counts as %d: %v", r.InARow, err)
				}
				wantFiles(t, b.Dir, "quarantine/state", "quarantine/raft", false)
				return
			}
			if err == nil || !strings.Contains(err.Error(), "restore a backup") || !strings.Contains(err.Error(), "some.sst") {
				t.Errorf("of %v: %v", voters, err)
			}
			wantFiles(t, b.Dir, "state", "raft", true)
		})
	}
}

func TestNodeWithoutALogFindsItsPeers(t *testing.T) {
	peers := []datadir.Member{{Node: "a", Voter: true}, {Node: "b", Address: "b:1", Voter: true}, {Node: "c", Address: "c:1", Voter: true}}
	for name, prepare := range map[string]func(*Rebuilder, *RebuildCause) error{
		"members.json": func(b *Rebuilder, _ *RebuildCause) error { return b.Dir.WriteMembers(peers) },
		"its state":    func(_ *Rebuilder, f *RebuildCause) error { f.Members = peers; return nil },
		"its join": func(b *Rebuilder, _ *RebuildCause) error {
			return b.Dir.WriteRecord(datadir.Record{Node: "a", Store: "old", Peers: map[string]string{"c": "c:1"}})
		},
		"its configuration": func(b *Rebuilder, _ *RebuildCause) error {
			b.ConfiguredPeers = []consensus.Server{{Address: "c:1"}}
			return nil
		},
		"nothing": func(*Rebuilder, *RebuildCause) error { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			b, f := stoppedNode(t, "a", "b", "c"), RebuildCause{FromPeers: true}
			b.Send = func(_ context.Context, peer consensus.Server, _ membership.RebuildRequest) error {
				if peer.Address != "c:1" {
					return consensus.ErrNotLeader
				}
				return nil
			}
			must(t, errors.Join(os.RemoveAll(b.Dir.Raft()), prepare(&b, &f)))
			must(t, PlanRebuild(b.Dir, f))
			_, err := b.Run(t.Context())
			if name != "nothing" {
				must(t, err)
				wantFiles(t, b.Dir, "quarantine/state", "raft", false)
			} else if _, created := os.Stat(b.Dir.Raft()); err == nil || !strings.Contains(err.Error(), "mesh.peers") || created == nil {
				t.Errorf("it would start empty as the same voter: %v", err)
			}
		})
	}
}

// The leader may have accepted the new store ID just before the node crashed.
func TestProvisionalPlanKeepsItsStore(t *testing.T) {
	b, stores := stoppedNode(t, "a", "b", "c"), map[string]bool{}
	for range 2 * maxRebuildsInARow {
		must(t, PlanRebuild(b.Dir, RebuildCause{FromPeers: true, Provisional: true}))
		r, err := b.Dir.ReadRebuild()
		if stores[r.Store] = true; err != nil || r.InARow != 1 || len(stores) != 1 {
			t.Fatalf("%+v after %v: %v", r, stores, err)
		}
	}
}

func TestRebuildsDoNotLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := stoppedNode(t, "a")
		for range maxRebuildsInARow {
			r, err := planAndRun(t, b, false)
			r.Stage = datadir.Finished
			must(t, errors.Join(err, b.Dir.WriteRebuild(r)))
		}
		if _, err := planAndRun(t, b, false); err == nil || !strings.Contains(err.Error(), "consecutive rebuilds") {
			t.Errorf("one more: %v", err)
		}
		time.Sleep(rebuildDelay)
		_, err := b.Run(t.Context())
		must(t, err)
	})
}
