// Package backups writes backups on request and on a schedule, and tracks the backup jobs of the cluster.
package backups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/diskspace"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/settings"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	Catalogue() *fsm.Catalogue
	Copy() (*fsm.Copy, error)
	Setting(key string) (string, bool)
	Settings() map[string]string
	Wall(stamp int64) time.Time
}

// Service makes the backups of one node.
type Service struct {
	Config     func() *config.Config
	Version    string
	Generation string
	Cluster    *cluster.Cluster
	Consensus  *consensus.Consensus
	Store      State
	Authority  *ca.Authority
	Identity   *mtls.Identity
	Disk       *diskspace.Volume
	History    *history.Service
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Changes    *change.Service

	running  atomic.Pointer[schedule] // nil if this node has no schedule
	startRPC *cluster.RPC[cluster.None, cluster.None]
}

// Register adds the operations to o and serves their RPC.
func (s *Service) Register(o *api.Operations) {
	s.startRPC = cluster.Serve(s.Cluster, "/v1/backup/start", s.handleStart)
	o.BackupFile, o.StartBackup = s.BackupFile, s.StartBackup
	o.Backup, o.ListBackupJobs, o.ReportBackup = s.Backup, s.ListBackupJobs, s.ReportBackup
}

// Backup streams the state at one Raft log index or, with r.History, the history segments. Unless r.Stale is
// set, it includes everything that any node acknowledged before the call. It does not block apply.
func (s *Service) Backup(ctx context.Context, r api.BackupRequest, w io.Writer) error {
	if s.Consensus.Status().AwaitsSnapshot { // even a stale backup would be empty
		return fault.Errorf(fault.Unavailable, "this node's state is damaged and is being rebuilt: take the backup on another node")
	}
	barrierErr := s.Changes.Barrier(ctx)
	if barrierErr != nil && !r.Stale {
		return barrierErr
	}
	if r.History {
		return s.serveSegments(ctx, r, w)
	}
	state, err := s.Store.Copy()
	if err != nil {
		return err
	}
	defer func() {
		if err := state.Close(); err != nil {
			s.Logger.Warn("failed to close the state copy used for a backup", "err", err)
		}
	}()
	if barrierErr != nil && (state.Stamp == 0 || s.Consensus.FirstUnapplied(state.Applied) != 0) {
		return fault.Errorf(fault.Conflict, "a backup would lack committed changes, which this node has in its Raft log and can apply only with a quorum: "+
			"start a quorum of voters, or stop the node and copy its data directory, or see mqcluster recover")
	}
	var ca *backup.CA
	if r.CAKey {
		if ca, err = s.exportCAs(state.Settings); err != nil {
			return err
		}
	}
	buffered := bufio.NewWriterSize(w, 256<<10)
	header := s.backupHeader(state)
	if barrierErr != nil {
		header.StaleSince = s.Store.Wall(state.Stamp).UTC().Truncate(time.Second)
	}
	out, err := backup.NewWriter(buffered, header)
	if err != nil {
		return err
	}
	if err := state.Each(s.abortOnLowDisk(ctx, out.Put)); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	if ca != nil {
		if err := out.PutCA(*ca); err != nil {
			return err
		}
	}
	if _, err := out.End(); err != nil {
		return err
	}
	return buffered.Flush()
}

func (s *Service) backupHeader(state *fsm.Copy) backup.Header {
	h := backup.Header{
		ClusterID: s.Identity.ClusterID(), ClusterName: state.Settings[cluster.SettingName],
		Node: s.Cluster.Node(), Version: s.Version, Level: fsm.Level,
		Index: state.Applied, LogTime: time.UnixMilli(state.Stamp).UTC(), Taken: time.Now().UTC().Truncate(time.Second),
	}
	messages, deviceEvents := countSealedSegments(s.Store.Catalogue())
	h.Segments = messages + deviceEvents
	for _, m := range state.Members {
		h.Nodes = append(h.Nodes, m.Node)
	}
	return h
}

// exportCAs returns the CAs that a state with these settings trusts. Their keys are decrypted, because a
// restore must not need the passphrase of a machine that is lost.
func (s *Service) exportCAs(settings map[string]string) (out *backup.CA, err error) {
	all, err := s.Authority.ExportCAs(settings)
	if node := s.Cluster.Node(); err != nil && !s.Cluster.Member(node).GetVoter() {
		return nil, fault.BackupNeedsVoter.New(node)
	}
	if err != nil {
		return nil, fault.Errorf(fault.Conflict, "%s", err)
	}
	for _, ca := range slices.Backward(all) {
		out = &backup.CA{Other: out}
		if out.Cert, out.Key, err = ca.PEM(); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// A backup checks the free disk space after this many records or bytes, whichever comes first.
const (
	diskCheckRecords = 4096
	diskCheckBytes   = 1 << 20
)

// abortOnLowDisk wraps put to fail when ctx ends, or when this node's disk is full or its free space falls
// below the next threshold. The backup may be going to that disk, and the cluster needs the remaining space.
func (s *Service) abortOnLowDisk(ctx context.Context, put func(k, v []byte) error) func(k, v []byte) error {
	initial, records, bytes := s.Disk.State(), 0, 0
	return func(k, v []byte) error {
		records, bytes = records+1, bytes+len(k)+len(v)
		if records >= diskCheckRecords || bytes >= diskCheckBytes {
			records, bytes = 0, 0
			if err := ctx.Err(); err != nil {
				return err
			}
			if state := s.Disk.State(); state > initial || state == consensus.DiskFull {
				return fault.BackupDiskFull.New(s.Cluster.Node())
			}
		}
		return put(k, v)
	}
}

// countSealedSegments counts the segment files, which a backup file does not contain: those of the histories
// and their receipts, and those of the device timeline.
func countSealedSegments(c *fsm.Catalogue) (messages, deviceEvents int) {
	for _, stream := range c.Streams {
		for _, seg := range stream.Segments {
			switch {
			case seg.State != fsm.SegmentSealed:
			case seg.Stream == fsm.DeviceStream:
				deviceEvents++
			default:
				messages++
			}
		}
	}
	return messages, deviceEvents
}

// NeedsHistoryBackup reports whether a backup without segments loses recorded messages that the
// operator has not chosen to leave out. The device timeline alone, which every cluster has, does not count.
func (s *Service) NeedsHistoryBackup() bool {
	if v, _ := s.Store.Setting(fsm.SettingBackupHistory); v == "off" {
		return false
	}
	messages, _ := countSealedSegments(s.Store.Catalogue())
	return messages > 0
}

// settingSegmentsRequested holds the time at which a client last fetched the segments. An external
// job reports only that it succeeded, possibly to another node, so this shows whether it copies them.
const settingSegmentsRequested = "backup.history.requested"

// serveSegments streams the history segments to an API client, and records the time of an explicit request.
func (s *Service) serveSegments(ctx context.Context, r api.BackupRequest, w io.Writer) error {
	if err := s.writeSegments(ctx, r.Have, w); err != nil || r.Stale || r.Implicit {
		return err
	}
	if err := s.Cluster.Propose(ctx, settings.PutCommand(settingSegmentsRequested, nowToSecond().Format(time.RFC3339))); err != nil {
		s.Logger.Warn("the history was backed up, but that was not recorded", "err", err)
	}
	return nil
}

func (s *Service) segmentsRequestedAt() time.Time {
	text, _ := s.Store.Setting(settingSegmentsRequested)
	at, _ := time.Parse(time.RFC3339, text) // zero if there is no record
	return at
}

// writeSegments writes a stream of the history segments that are not in have.
func (s *Service) writeSegments(ctx context.Context, have []string, w io.Writer) error {
	buffered := bufio.NewWriterSize(checkedWriter{w, s.abortOnLowDisk(ctx, func(_, _ []byte) error { return nil })}, 256<<10)
	out := backup.NewSegmentWriter(buffered)
	if err := s.History.Export(ctx, have, out); err != nil {
		return err
	}
	return errors.Join(out.Close(), buffered.Flush())
}

// checkedWriter calls a check from Service.abortOnLowDisk before each write.
type checkedWriter struct {
	w     io.Writer
	check func(k, v []byte) error
}

func (c checkedWriter) Write(p []byte) (int, error) {
	if err := c.check(nil, p); err != nil {
		return 0, err
	}
	return c.w.Write(p)
}

// addSegmentsToBackup copies the missing history segments for the scheduled backup at path into dir, and
// deletes those that no backup needs.
func (s *Service) addSegmentsToBackup(ctx context.Context, dir backup.Directory, recipient, path string) error {
	store, err := backup.OpenSegmentStore(dir.Storage, dir.HistoryDir(), recipient)
	if err != nil {
		return err
	}
	copied, err := store.Update(func(have []string, w io.Writer) error { return s.writeSegments(ctx, have, w) })
	if err != nil {
		// The backup may need any segment that is there, so none of them may be deleted yet.
		names, listErr := store.Names()
		if listErr == nil {
			_, listErr = dir.KeepSegments(path, names)
		}
		return errors.Join(err, listErr)
	}
	copied.Pruned, err = dir.KeepSegments(path, copied.Names)
	s.Logger.Info("history backup completed", "copied", copied.Copied, "bytes", copied.Bytes, "present", copied.Present, "deleted", copied.Pruned)
	return errors.Join(copied.Err(), err)
}
