package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

const (
	backupFailed     = "backup_failed"
	backupStale      = "backup_stale"
	backupIncomplete = "backup_incomplete"
)

func backupAlarms(o *api.Overview, jobs []api.BackupJob, needsHistory bool) (all []api.Alarm) {
	covered := slices.ContainsFunc(jobs, func(j api.BackupJob) bool {
		return j.UpToDate(o.At) && j.NoCAKey == ""
	})
	historySaved := slices.ContainsFunc(jobs, func(j api.BackupJob) bool {
		return j.UpToDate(o.At) && j.History == api.HistoryIncluded
	})
	for _, j := range jobs {
		node, about, owner := j.Name, "", say("node %s", j.Name)
		if j.External {
			node, about, owner = "", j.Name, say("job %s", j.Name)
		}
		add := func(level, kind string, since time.Time, format string, args ...any) {
			a := newAlarm(level, kind, node, about, say("The scheduled backup of %s %s", owner, say(format, args...)))
			a.Since = since
			all = append(all, a)
		}
		if j.Error != "" {
			add(api.AlarmWarning, backupFailed, j.FailingSince, "failed: %s. This alarm clears after the next successful backup.", verbatim(j.Error))
		}
		if o.At.After(j.StaleAt()) {
			level, last := api.AlarmCritical, say("none has succeeded yet")
			if covered {
				level = api.AlarmWarning
			}
			if !j.LastSuccess.IsZero() {
				last = say("the last one is from %s", j.LastSuccess.UTC().Format(time.RFC3339))
			}
			add(level, backupStale, j.StaleAt(), "is stale, %s: check that %s is running, that it is still scheduled, and that its target responds. If it was stopped on purpose, run mqcluster backup report %s --forget.", last, owner, j.Name)
		}
		// A non-voter never has the key. That is harmless while another schedule saves it.
		votes := slices.ContainsFunc(o.Nodes, func(r api.NodeReport) bool { return r.Node == j.Name && r.Votes() })
		if j.NoCAKey != "" && (votes || !covered) {
			add(api.AlarmWarning, backupIncomplete, time.Time{}, "lacks the CA key, so a restore would lock out devices: %s.", verbatim(j.NoCAKey))
		} else if needsHistory && !historySaved && j.History == api.HistoryOmitted {
			all = append(all, omittedHistoryAlarm(&j, node, about, owner))
		}
	}
	return all
}

// omittedHistoryAlarm returns the alarm for backups without history segments.
func omittedHistoryAlarm(j *api.BackupJob, node, about string, owner phrase) api.Alarm {
	remedy := say("turn on the setting backup.history (mqcluster setting set backup.history on)")
	if j.External {
		remedy = say("have the job run mqcluster backup with --history DIR and save that directory, which the AWS module does while backup.history is on")
	}
	return newAlarm(api.AlarmWarning, backupIncomplete, node, about,
		say("The backups of %s leave out the history segments, so a restore would lose recorded messages: %s. If this is intended, set backup.history to off.", owner, remedy))
}
