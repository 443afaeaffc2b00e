package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/diskspace"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// RestoreOptions control how Restore creates a cluster from a backup.
type RestoreOptions struct {
	// Grace is the minimum time before the wills fire and the sessions expire of clients that were connected at
	// the time of the backup. It counts in cluster time, from the first start.
	Grace time.Duration
	// DropWills discards the wills of those clients.
	DropWills bool
	// Segments provides the history segment files. If it is nil, all segments become gaps.
	Segments history.SegmentSource
}

// RestoreResult describes the first node of a restored cluster, and the backup that it came from.
type RestoreResult struct {
	InitResult
	Backup  *backup.Summary       `json:"backup"`
	History history.RestoreResult `json:"history,omitzero"`
	// Losses are sentences about what the restore has left out or undone.
	Losses []string `json:"losses,omitempty"`
}

// CheckedBackup describes a backup that has been read completely, and what a restore of it would lose.
type CheckedBackup struct {
	*backup.Summary
	History history.RestoreResult `json:"history,omitzero"`
	// Losses are as in RestoreResult.
	Losses []string `json:"losses,omitempty"`

	migrating bool // a live migration was in progress; only a restore sets it
}

// CheckBackup verifies a backup, and its history segments in src, by reading them. It stores nothing.
func CheckBackup(ctx context.Context, in io.Reader, src history.SegmentSource) (c CheckedBackup, err error) {
	var segments []*fsm.Segment
	c.Summary, err = backup.Read(in, func(k, v []byte) error {
		if seg := fsm.SegmentIn(k, v); seg != nil {
			segments = append(segments, seg)
		}
		return nil
	})
	if err == nil {
		c.History, err = history.CheckBackupSegments(ctx, segments, src)
		c.Losses = describeLosses(c)
	}
	return c, err
}

// Restore creates the first node of a new cluster, as Init does, with the state from the backup in in. The
// cluster gets a new CA and ID, unless the backup contains the old CA. It is atomic: the node exists only
// once the whole backup has been read, and the next Restore discards what an interrupted one has left.
func Restore(ctx context.Context, cfg config.Config, in io.Reader, opts RestoreOptions, log *slog.Logger) (RestoreResult, error) {
	dir := datadir.Dir(cfg.DataDir)
	if dir.Initialised() {
		return RestoreResult{}, fmt.Errorf("the data directory %s already contains a node: specify an empty directory, because a restore creates the first node of a new cluster", dir)
	}
	if err := checkNoCluster(ctx, cfg); err != nil {
		return RestoreResult{}, err
	}
	unlock, err := lockAndPrepare(dir)
	if err != nil {
		return RestoreResult{}, err
	}
	defer func() { _ = unlock() }()
	return creator{}.restore(ctx, cfg, in, opts, log)
}

// restore creates a cluster from a backup in a prepared directory.
func (f creator) restore(ctx context.Context, cfg config.Config, in io.Reader, opts RestoreOptions, log *slog.Logger) (_ RestoreResult, err error) {
	dir := datadir.Dir(cfg.DataDir)
	defer func() {
		if err != nil {
			err = errors.Join(err, dir.Prepare()) // an incomplete state only wastes disk space
		}
	}()
	m := datadir.Record{Node: cfg.Node.ID, Generation: newGeneration()}
	if m.Store, err = beginCreation(dir); err != nil {
		return RestoreResult{}, err
	}
	restored, err := restoreState(ctx, cfg, m, in, opts, log)
	if err != nil {
		return RestoreResult{}, err
	}
	result, err := f.initFirstNode(ctx, cfg, m, restored.Summary, log)
	return RestoreResult{InitResult: result, Backup: restored.Summary, History: restored.History, Losses: describeLosses(restored)}, err
}

// restoreState builds the state, the history files and the Raft log of a new cluster from a backup.
func restoreState(ctx context.Context, cfg config.Config, m datadir.Record, in io.Reader, opts RestoreOptions, log *slog.Logger) (r CheckedBackup, err error) {
	dir := datadir.Dir(cfg.DataDir)
	ctx, halt := context.WithCancelCause(ctx)
	defer halt(nil)
	deps := fsm.Deps{Logger: log, Halt: halt}
	// A full disk must cause an error here, instead of ending the process.
	volume, err := diskspace.Open(cfg.Storage, string(dir), log)
	if err == nil {
		deps.Room = volume.CanStore
	} else if !errors.Is(err, diskspace.ErrUnsupported) {
		return r, err
	}
	store, err := fsm.Build(ctx, fsm.Config{Dir: dir.State(), Node: m.Node}, deps, func(put func(k, v []byte) error) (err error) {
		r.Summary, err = backup.Read(in, func(k, v []byte) error {
			if err := context.Cause(ctx); err != nil {
				return err
			}
			return put(k, v)
		})
		return err
	})
	if err != nil {
		return r, errors.Join(err, context.Cause(ctx))
	}
	defer func() { err = errors.Join(err, store.Close(), context.Cause(ctx)) }()
	r.migrating = store.Connectors()[fsm.MoveConnector] != nil
	r.History, err = history.Restore(ctx, history.Config{Dir: dir.History()}, store.Catalogue(), opts.Segments, volume.CanStore)
	if err != nil {
		return r, err
	}
	err = store.Found(fsm.Founding{
		Grace: uint32(opts.Grace / time.Second), DropWills: opts.DropWills, SameCA: r.CA != nil, HasSegment: r.History.Has,
		Skip: indexesToSkip(r.Header, time.Now()),
	})
	if err != nil {
		return r, err
	}
	return r, createLogFromState(cfg, m, store)
}

// createLogFromState creates a Raft log from a snapshot of store, with this node as its only member.
func createLogFromState(cfg config.Config, m datadir.Record, store *fsm.Store) error {
	snap, err := store.Snapshot()
	if err != nil {
		return err
	}
	defer snap.Release()
	self := consensus.Server{Node: m.Node, Store: m.Store, Address: cfg.Mesh.Advertise, Voter: true}
	return consensus.BootstrapFromSnapshot(ConsensusConfig(cfg, m, ""), []consensus.Server{self}, store.AppliedIndex(), snap.Persist)
}

// tokenExpiry returns when a restored cluster's first join token expires, in cluster time. That resumes at
// the time of the backup, unless clock.after_outage is "follow".
func tokenExpiry(store *fsm.Store, whole *backup.Summary) time.Time {
	from := whole.LogTime
	if v, _ := store.Setting(SettingAfterOutage); v == "follow" && time.Now().After(from) {
		from = time.Now()
	}
	return from.Add(initTokenTTL)
}

// SettingAfterOutage is the setting that decides whether cluster time includes periods without a leader. The
// default, "hold", omits them, and "follow" counts them.
const SettingAfterOutage = "clock.after_outage"

// generationPrefix marks a generation ID that appears in the names of scheduled backups. IDs from earlier
// releases are plain hexadecimal, and are not part of those names.
const generationPrefix = "g"

// newGeneration returns a random ID that distinguishes a restored or recovered cluster from its predecessor.
func newGeneration() string { return generationPrefix + datadir.NewID()[len(generationPrefix):] }

// BackupPrefix returns the file name prefix of a node's scheduled backups. Cluster and node IDs survive a
// restore or a recovery, so without the generation, rotation would delete the earlier backups, which may hold
// the only copy of what was lost.
func BackupPrefix(clusterID, generation, node string) string {
	if strings.HasPrefix(generation, generationPrefix) {
		return clusterID + "-" + generation + "-" + node + "-"
	}
	return clusterID + "-" + node + "-"
}
