package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/ops/s3store"
)

// maxBackupJobs limits the stored jobs, in case a script reports under a new name each time.
const maxBackupJobs = 64

// Schedule starts this node's scheduled backups, if configured, and the periodic removal of ended jobs. It
// adds its goroutines to wg, and they run until ctx ends.
func (s *Service) Schedule(ctx context.Context, wg *sync.WaitGroup) error {
	wg.Go(func() { wakeup.Every(ctx, alarm.PollInterval, s.removeEndedJobs) })
	c := s.Config().Backup
	if c.Directory == "" {
		return nil
	}
	to, err := backup.ParseRecipient(c.Recipient)
	if err != nil {
		return fmt.Errorf("backup.recipient %w", err)
	}
	storage := s3store.For(ctx, c.S3, c.Directory)
	sched := newSchedule(c, bootstrap.BackupPrefix(s.Identity.ClusterID(), s.Generation, s.Cluster.Node()), s.Logger, scheduleDeps{
		storage: storage, now: nowToSecond, save: s.saveJob, keys: s.caKeyStatus,
		load: func(ctx context.Context) (api.BackupJob, error) {
			err := s.Changes.Barrier(ctx)
			return s.loadJob(api.BackupJob{Name: s.Cluster.Node()}), err
		},
		openKeys: func() error {
			_, err := s.exportCAs(s.Store.Settings())
			return err
		},
		write: func(ctx context.Context, path string, withKeys bool) (int64, error) {
			return storage.Write(path, func(dst io.Writer) error {
				sealed, err := backup.Encrypt(dst, to)
				if err != nil {
					return err
				}
				return errors.Join(s.Backup(ctx, api.BackupRequest{CAKey: withKeys}, sealed), sealed.Close())
			})
		},
	})
	sched.wantsHistory = func() bool { return c.History || s.isSettingOn(fsm.SettingBackupHistory) }
	sched.addHistory = func(ctx context.Context, path string) error {
		return s.addSegmentsToBackup(ctx, sched.dir, c.Recipient, path)
	}
	for _, c := range []prometheus.Collector{sched.failures, sched.newest, sched.size, sched.duration} {
		if err := s.Registerer.Register(c); err != nil {
			return err
		}
	}
	s.running.Store(sched)
	wg.Go(func() { wakeup.Every(ctx, stepInterval, sched.step) })
	return nil
}

// nowToSecond returns the UTC time at the precision of backup file names, without a monotonic reading.
func nowToSecond() time.Time { return time.Now().Truncate(time.Second).UTC() }

func (s *Service) caKeyStatus() caKeyStatus {
	if !s.isSettingOn(fsm.SettingBackupCAKey) {
		return caKeyStatus{}
	}
	pins, held := s.Authority.HeldKeys()
	return caKeyStatus{pins: strings.Join(pins, " "), held: held, servingOnly: s.Cluster.Member(s.Cluster.Node()).GetServingOnly()}
}

// ListBackupJobs returns the scheduled and external backup jobs, and names those that are overdue.
func (s *Service) ListBackupJobs(context.Context) (api.BackupJobs, error) {
	all := api.BackupJobs{Jobs: s.Jobs()}
	for _, job := range all.Jobs {
		if time.Now().After(job.StaleAt()) {
			all.Stale = append(all.Stale, job.Owner())
		}
	}
	return all, nil
}

// ReportBackup records the result of an external backup job or, with r.Forget, deletes a job's record.
func (s *Service) ReportBackup(ctx context.Context, r api.BackupReport) (api.Change, error) {
	if own := (api.BackupJob{Name: r.Name}); r.Forget && !s.loadJob(own).Since.IsZero() &&
		s.loadJob(api.BackupJob{Name: r.Name, External: true}).Since.IsZero() {
		return s.Changes.Commit(ctx, putJobCommand(own, nil)) // a schedule that still runs stores it again
	}
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`).MatchString(r.Name) {
		return api.Change{}, fault.Errorf(fault.Invalid, "%.64q is not a valid job name: use up to 63 lower-case letters, digits and dashes", r.Name)
	}
	job, now := s.loadJob(api.BackupJob{Name: r.Name, External: true}), nowToSecond()
	switch {
	case r.Forget && job.Since.IsZero():
		return api.Change{NotApplied: []string{}, NotFound: true}, nil
	case r.Forget:
		return s.Changes.Commit(ctx, putJobCommand(job, nil))
	case r.Interval < time.Minute:
		return api.Change{}, fault.Errorf(fault.Invalid, "the interval is %v: specify how often the job runs, at least 1m", r.Interval)
	case job.Since.IsZero() && len(s.Jobs()) >= maxBackupJobs:
		return api.Change{}, fault.Errorf(fault.Conflict, "there are already %d backup jobs: remove one with mqcluster backup report NAME --forget", maxBackupJobs)
	case job.Since.IsZero():
		job.Since = now
	}
	if job.Interval = r.Interval; r.Error != "" {
		recordFailure(&job, now, r.Error)
	} else {
		job.LastSuccess, job.Error, job.FailingSince = now, "", time.Time{}
		job.History = api.HistoryOmitted
		if now.Sub(s.segmentsRequestedAt()) < job.Interval {
			job.History = api.HistoryIncluded
		}
	}
	text, err := json.Marshal(job)
	if err != nil {
		return api.Change{}, err
	}
	return s.Changes.Commit(ctx, putJobCommand(job, text))
}

// recordFailure marks a job as failing, and stores the cause as one line of limited length.
func recordFailure(job *api.BackupJob, now time.Time, cause string) {
	if job.Error == "" {
		job.FailingSince = now
	}
	job.Error = fmt.Sprintf("%.1000s", strings.ReplaceAll(cause, "\n", "; "))
}

func jobKey(job api.BackupJob) string {
	if job.External {
		return backup.JobSettingPrefix + "external." + job.Name
	}
	return backup.JobSettingPrefix + "node." + job.Name
}

// putJobCommand returns the command that stores text as a job's JSON record, or deletes it if text is nil.
func putJobCommand(job api.BackupJob, text []byte) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: jobKey(job), Value: string(text)}}}
}

// loadJob returns the stored record for job's Name and External fields, or job itself if there is none.
func (s *Service) loadJob(job api.BackupJob) api.BackupJob {
	text, _ := s.Store.Setting(jobKey(job))
	_ = json.Unmarshal([]byte(text), &job) // without a record it is a new job
	return job
}

// saveJob proposes a job's record, unless the replicated state already has the same one.
func (s *Service) saveJob(ctx context.Context, job api.BackupJob) error {
	text, err := json.Marshal(job)
	if stored, _ := s.Store.Setting(jobKey(job)); err != nil || stored == string(text) {
		return err
	}
	return s.Cluster.Propose(ctx, putJobCommand(job, text))
}

// Jobs returns the records of all backup jobs. They are replicated, so that every node raises the same
// alarms, even after a restart and while the node that makes the backups is down.
func (s *Service) Jobs() []api.BackupJob {
	all, settings := []api.BackupJob{}, s.Store.Settings()
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		var job api.BackupJob
		if strings.HasPrefix(key, backup.JobSettingPrefix) && json.Unmarshal([]byte(settings[key]), &job) == nil {
			all = append(all, job)
		}
	}
	return all
}

// removeEndedJobs deletes this node's job if its schedule is off and, on the leader, those of removed members.
func (s *Service) removeEndedJobs(ctx context.Context) {
	ended := func(job api.BackupJob) bool {
		off := job.Name == s.Cluster.Node() && s.Config().Backup.Directory == ""
		return !job.External && (off || s.Cluster.Member(job.Name) == nil)
	}
	for _, job := range replacedJobs(s.Jobs(), ended, time.Now()) {
		if job.Name != s.Cluster.Node() && !s.Cluster.IsLeader() {
			continue
		}
		if err := s.Cluster.Propose(ctx, putJobCommand(job, nil)); err != nil {
			s.Logger.Debug("failed to remove a discontinued backup schedule; retrying", "member", job.Name, "err", err)
		}
	}
}

// replacedJobs returns the ended jobs, but only if another job is up to date. Otherwise they are kept and
// become stale: a replaced node loses its configuration, and that must not silently end all backups.
func replacedJobs(jobs []api.BackupJob, ended func(api.BackupJob) bool, now time.Time) []api.BackupJob {
	if !slices.ContainsFunc(jobs, func(j api.BackupJob) bool { return !ended(j) && j.UpToDate(now) }) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(jobs), func(j api.BackupJob) bool { return !ended(j) })
}

// isSettingOn reports whether a cluster setting is "on", explicitly or by the cluster's own default.
func (s *Service) isSettingOn(key string) bool {
	value, _ := s.Store.Setting(key)
	preset, _ := s.Store.Setting(key + fsm.DefaultSuffix)
	return cmp.Or(value, preset) == "on"
}
