package backups

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
)

const (
	// stepInterval is how often the schedule reads the wall clock. One long timer would miss a change of the
	// clock or a suspend of the machine.
	stepInterval = time.Second
	// retryDelay is the pause after a failed backup, unless the backup interval is shorter.
	retryDelay = 5 * time.Minute
	// caKeyTimeout is how long a backup waits for a missing CA key. A node that has just joined receives the
	// key when it becomes a voter.
	caKeyTimeout = 30 * time.Second
	// maxClockSetback is how far the clock may be set back without causing a backup.
	maxClockSetback = time.Minute
)

// scheduleDeps has the functions through which a schedule uses its node.
type scheduleDeps struct {
	storage backup.Storage
	// now returns the wall time, without a monotonic reading.
	now func() time.Time
	// load returns the replicated state of the job. It fails until the node has caught up.
	load func(context.Context) (api.BackupJob, error)
	// save replicates the state if it has changed.
	save func(context.Context, api.BackupJob) error
	// keys reports cheaply which CA keys are wanted. openKeys checks that they can be read and decrypted.
	keys     func() caKeyStatus
	openKeys func() error
	// write writes a backup to the path and returns its size.
	write func(ctx context.Context, path string, withKeys bool) (int64, error)
	// wantsHistory reports cheaply whether backups include history. addHistory copies a backup's segments.
	wantsHistory func() bool
	addHistory   func(ctx context.Context, path string) error
}

// caKeyStatus says which CA keys a backup should include, and whether this node has them.
type caKeyStatus struct {
	pins string // the CAs' public key hashes, joined by spaces; empty while backup.ca_key is off
	held bool   // this node has the key files
	// servingOnly is set on a node that never votes, and so need not wait for the keys.
	servingOnly bool
}

// schedule writes periodic backups to a directory. Every node that has one configured makes its own backups,
// whether or not it is the leader. Only one goroutine may call step.
type schedule struct {
	scheduleDeps
	cfg config.Backup
	dir backup.Directory
	log *slog.Logger

	job        api.BackupJob
	resumed    bool
	lastBackup time.Time // the backup interval counts from here; zero if a backup is due
	failedAt   time.Time // time of the last attempt that must be repeated
	keyWait    time.Duration
	requested  atomic.Bool // any goroutine may set it, to make a backup due at the next step

	failures               prometheus.Counter
	newest, size, duration prometheus.Gauge
}

func newSchedule(cfg config.Backup, prefix string, log *slog.Logger, deps scheduleDeps) *schedule {
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: "mqcluster_backup_" + name, Help: help})
	}
	return &schedule{
		scheduleDeps: deps, cfg: cfg, dir: backup.Directory{Storage: deps.storage, Path: cfg.Directory, Prefix: prefix}, log: log,
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mqcluster_backup_failures_total", Help: "Failed scheduled backups on this node.",
		}),
		newest:   gauge("last_success_timestamp_seconds", "Start time of this node's latest successful scheduled backup; 0 if there is none."),
		size:     gauge("last_bytes", "Size of this node's last scheduled backup."),
		duration: gauge("last_duration_seconds", "Duration of this node's last scheduled backup."),
	}
}

// step makes a backup if one is due, and replicates the job's status.
func (s *schedule) step(ctx context.Context) {
	if !s.resumed {
		if s.resumed = s.resume(ctx); !s.resumed {
			return
		}
	}
	if s.requested.Swap(false) {
		s.lastBackup, s.failedAt = time.Time{}, time.Time{}
	}
	if now := s.now(); now.Sub(s.failedAt).Abs() >= min(retryDelay, s.cfg.Interval) {
		if err := s.backUpIfDue(ctx, now); err != nil && ctx.Err() == nil {
			recordFailure(&s.job, now, err.Error()+writeErrorHint(err))
			s.failures.Inc()
			s.log.Error("the scheduled backup failed; retrying", "directory", s.dir.Path, "err", s.job.Error)
		}
	}
	if err := s.save(ctx, s.job); err != nil {
		s.log.Debug("failed to replicate the backup schedule status; retrying", "err", err)
	}
}

// resume loads the job's status after a start, and reports whether it succeeded. The interval counts from the
// newest backup file, so a restart neither adds a backup nor postpones one.
func (s *schedule) resume(ctx context.Context) bool {
	job, err := s.load(ctx)
	s.job = job
	s.setLastSuccess(job.LastSuccess)
	if err != nil {
		return false
	}
	if job.Since.IsZero() {
		s.job.Since = s.now()
	}
	if job.Directory != s.dir.Path {
		s.job.Directory, s.job.Mount = s.dir.Path, ""
	}
	s.job.Interval = s.cfg.Interval
	// Save before the first access to the directory, so that the job becomes stale if that access hangs.
	if s.save(ctx, s.job) != nil {
		return false
	}
	// After a failure the restart may have been the repair, so try at once.
	if file := s.newestFile(); job.Error == "" && !file.Taken.Before(job.LastSuccess) {
		s.setLastSuccess(file.Taken)
		if file.Taken.After(job.LastSuccess) || s.isUsable(file) {
			s.lastBackup = file.Taken
		}
	}
	s.size.Set(float64(job.Size))
	return true
}

// isUsable reports whether the job's last backup is encrypted for the current recipient, still has its
// recorded size, and was not interrupted while it copied the history.
func (s *schedule) isUsable(last backup.Entry) bool {
	size, err := s.storage.Size(s.dir.FilePath(last))
	return err == nil && size == s.job.Size && s.job.Recipient == s.cfg.Recipient && s.job.History != api.HistoryCopying
}

func (s *schedule) setLastSuccess(at time.Time) {
	if s.job.LastSuccess = at; !at.IsZero() {
		s.newest.Set(float64(at.Unix()))
	}
}

// newestFile returns the latest backup, or zero if there is none. takeBackup reports an unusable directory.
func (s *schedule) newestFile() backup.Entry {
	all, _ := s.dir.List(s.now())
	if len(all) == 0 {
		return backup.Entry{}
	}
	return all[len(all)-1]
}

// backUpIfDue makes a backup if the interval has passed, or if the last one lacks a wanted CA key or the
// history. If the key is unavailable, it still backs up the data once per interval.
func (s *schedule) backUpIfDue(ctx context.Context, now time.Time) error {
	age, keys, withHistory := now.Sub(s.lastBackup), s.keys(), s.wantsHistory()
	if s.job.History == "" && !s.job.LastSuccess.IsZero() {
		s.job.History = api.HistoryOmitted // an older version did not record it
	}
	due := age >= s.cfg.Interval || age < -maxClockSetback || withHistory && s.job.History == api.HistoryOmitted
	if keys.pins == "" {
		s.job.NoCAKey = ""
	}
	if !due && (keys.pins == "" || keys.pins == s.job.CAKeys) {
		return nil
	}
	entry := backup.Entry{Taken: now}
	if keys.pins != "" {
		if !keys.held && !keys.servingOnly && s.keyWait < caKeyTimeout {
			s.keyWait += stepInterval
			return nil
		}
		if err := s.openKeys(); err != nil {
			s.job.NoCAKey, entry.Incomplete, keys.pins = err.Error(), true, ""
			if keys.held {
				s.failedAt = now // trying a wrong passphrase is expensive
			}
			if !due {
				return nil
			}
		}
	}
	if err := s.takeBackup(ctx, entry, keys.pins); err != nil {
		s.failedAt, s.lastBackup = s.now(), time.Time{}
		return err
	}
	// A failed rotation causes no early retry, because more files would only fill the directory.
	err := s.dir.Rotate(entry, s.cfg.Keep)
	if !withHistory {
		s.job.History = api.HistoryOmitted
		return err
	}
	return errors.Join(err, s.copyHistory(ctx, entry))
}

// copyHistory adds the history segments to a backup and records the outcome.
func (s *schedule) copyHistory(ctx context.Context, entry backup.Entry) error {
	// The first copy can take hours, during which the finished backup must not count as stale.
	s.job.History = api.HistoryCopying
	_ = s.save(ctx, s.job) // step saves it again, and reports a failure
	if err := s.addHistory(ctx, s.dir.FilePath(entry)); err != nil {
		if ctx.Err() == nil { // otherwise the next process continues
			s.job.History = api.HistoryPartial
		}
		return fmt.Errorf("the state was saved, but not all of the history: %w", err)
	}
	s.job.History = api.HistoryIncluded
	return nil
}

// takeBackup writes one backup file, with the CA keys unless pins is empty, and records the success.
func (s *schedule) takeBackup(ctx context.Context, entry backup.Entry, pins string) error {
	start, path := time.Now(), s.dir.FilePath(entry)
	if err := s.prepareDirectory(); err != nil {
		return err
	}
	size, err := s.write(ctx, path, pins != "")
	if err != nil {
		return err
	}
	took := time.Since(start)
	s.lastBackup = entry.Taken
	s.setLastSuccess(entry.Taken)
	s.job.Error, s.job.FailingSince = "", time.Time{}
	s.job.Recipient, s.job.Size = s.cfg.Recipient, size
	s.job.CAKeys, s.job.Mount = pins, backup.MountPoint(s.dir.Path)
	if !entry.Incomplete {
		s.job.NoCAKey, s.keyWait = "", 0
	}
	s.size.Set(float64(size))
	s.duration.Set(took.Seconds())
	s.log.Info("backup completed", "file", filepath.Base(path), "bytes", size, "ca_key", pins != "", "took", took.Round(time.Millisecond))
	return nil
}

// prepareDirectory creates the backup directory and removes partial files. It fails if the volume is no longer
// mounted: writing would succeed, but leave the backups on the machine that they are meant to outlive.
func (s *schedule) prepareDirectory() error {
	if m := s.job.Mount; m != "" && backup.MountPoint(m) != m && s.newestFile().Taken.Before(s.job.LastSuccess) {
		return fmt.Errorf("%s is no longer mounted: mount it, or copy the newest backup to %s if the change is intended", m, s.dir.Path)
	}
	if err := s.storage.Prepare(s.dir.Path, s.dir.Prefix); err != nil {
		return fmt.Errorf("backup.directory: %w", err)
	}
	return nil
}

// writeErrorHint returns advice to append to a read-only or permission error, or "".
func writeErrorHint(err error) string {
	switch {
	case errors.Is(err, syscall.EROFS):
		return "; under systemd, create the directory, add it to ReadWritePaths= with systemctl edit mqcluster, and restart"
	case errors.Is(err, os.ErrPermission):
		return "; give the node's user write access to the directory"
	}
	return ""
}
