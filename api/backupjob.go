package api

import (
	"fmt"
	"time"
)

// BackupJob is the state of one backup schedule: that of a node, or an external one such as a cron job.
type BackupJob struct {
	Name         string        `json:"name"`                   // the ID of the node, or the name of an external job
	External     bool          `json:"external,omitempty"`     // the job runs outside the cluster
	Interval     time.Duration `json:"interval_ns"`            // how often the job runs
	Since        time.Time     `json:"since"`                  // when the cluster first recorded the job
	LastSuccess  time.Time     `json:"last_success,omitzero"`  // the time of the last backup, if any
	Error        string        `json:"error,omitempty"`        // why the last attempt failed; absent after a success
	FailingSince time.Time     `json:"failing_since,omitzero"` // the time of the first consecutive failure
	// The state of the history segments in the last backup, one of: omitted, copying, partial or included; absent if
	// the record of that backup does not say.
	History string `json:"history,omitempty"`

	Directory string `json:"directory,omitempty"` // for a node: the directory of its backups
	Mount     string `json:"mount,omitempty"`     // for a node: its mount point at the last success
	Recipient string `json:"recipient,omitempty"` // for a node: the key that encrypted the last backup
	Size      int64  `json:"bytes,omitempty"`     // for a node: the size of the last backup
	CAKeys    string `json:"ca_keys,omitempty"`   // the pins of the CA keys in it, separated by spaces
	NoCAKey   string `json:"no_ca_key,omitempty"` // why they are missing although backup.ca_key is on
}

// The values of BackupJob.History.
const (
	HistoryOmitted  = "omitted"
	HistoryCopying  = "copying"
	HistoryPartial  = "partial"
	HistoryIncluded = "included"
)

// StaleAt is when the next backup is overdue by half an interval, or by a minute if that
// is longer. The margin is the time to write it.
func (j *BackupJob) StaleAt() time.Time {
	from := j.LastSuccess
	if from.IsZero() {
		from = j.Since
	}
	return from.Add(j.Interval).Add(max(j.Interval/2, time.Minute))
}

// UpToDate reports whether the job has made a backup and is not stale.
func (j *BackupJob) UpToDate(now time.Time) bool {
	return !j.LastSuccess.IsZero() && !now.After(j.StaleAt())
}

// Owner is "node NAME" or "job NAME".
func (j *BackupJob) Owner() string {
	if j.External {
		return "job " + j.Name
	}
	return "node " + j.Name
}

// BackupJobs are all backup schedules of a cluster.
type BackupJobs struct {
	Jobs  []BackupJob `json:"jobs"`            // the schedules of the nodes, and the external jobs
	Stale []string    `json:"stale,omitempty"` // the overdue jobs, each as "node NAME" or "job NAME"
}

// BackupReport is the result of one run of an external backup job.
type BackupReport struct {
	Name string `json:"name"` // required; up to 63 lower-case letters, digits and dashes
	// How often the job runs, at least a minute; needed unless forget is set.
	Interval time.Duration `json:"interval_ns,omitempty"`
	Error    string        `json:"error,omitempty"`  // why the run failed; omit it after a success
	Forget   bool          `json:"forget,omitempty"` // remove the job and its alarms instead
}

func (r BackupReport) AuditDetail() string {
	return fmt.Sprintf("job %.64q, failed %v, forget %v", r.Name, r.Error != "", r.Forget)
}
