package bootstrap

import (
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// describeLosses returns sentences for the operator about what restoring b omits or undoes, and the remedies.
func describeLosses(b CheckedBackup) []string {
	all := []string{
		fmt.Sprintf("Every change after %s is undone. Repeat later revocations, bans, user removals, password and ACL changes, and CA rotations.", formatTime(b.CompleteUntil())),
		"API tokens, join tokens, enrolment codes and dashboard logins no longer work. Create new ones.",
	}
	if b.CA == nil {
		all = append(all, "The CA key is not in the backup. No certificate of the old CA works, although cert list shows them. Connector secrets must be set again.")
	} else {
		all = append(all, "Certificates issued after the backup work if their user exists. On a listener with allow_unknown_users they work without a user, unless they name a tenant. "+
			"They are listed only once they have been used. cert revoke --user covers them, "+
			"so revoke the old certificate of a replaced device by its serial number, or the new device is locked out too.")
	}
	if h := b.History; h.Missing > 0 {
		all = append(all, fmt.Sprintf("%d of %d history segment files are missing. Their messages, receipts and device events are lost, and cannot be added after the restore.", h.Missing, h.Missing+h.Segments))
	}
	if b.migrating {
		all = append(all, "The backup was taken during a live migration, which is now paused. Continue it with mqcluster move start. If it had been finished, run mqcluster move finish --force.")
	}
	return all
}

// pauseMigrationCommand returns the command that pauses a restored live migration, which may have finished
// since the backup. It also clears the remote filters, from which the bridge learns of the restore.
func pauseMigrationCommand(move *logpb.Connector) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: &logpb.ConnectorNote{
		Name: move.Put.Name, Version: move.Version, Paused: new(true),
		Remote: &logpb.Remote{RetainedUpTo: move.Remote.GetRetainedUpTo()},
	}}}
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// indexesToSkip overestimates how many Raft entries the cluster has written since a backup, so that a restore
// reuses none of their indexes. It grows with time, so two restores of one backup differ too. After a month
// it grows slowly, and it stays below 2^33: some positions (an index and a 20-bit offset in the entry) are
// JSON numbers, which must remain exact in JavaScript.
func indexesToSkip(h backup.Header, now time.Time) uint64 {
	const (
		busyPerSecond, busyFor = 2000, 30 * 24 * time.Hour
		perSecond, longest     = 10, 5 * 365 * 24 * time.Hour
		// least allows for a clock that is behind.
		least = time.Hour
		// A position has 43 bits for its index.
		highestIndex = 1 << 42
	)
	if h.Index >= highestIndex {
		return 0
	}
	age := least + min(max(now.Sub(h.CompleteUntil()), 0), longest)
	return uint64(busyPerSecond*(min(age, busyFor)/time.Second) + perSecond*(age/time.Second))
}

func restoredCommand(taken, now time.Time) *logpb.Item {
	return resumeCommand(now, &logpb.Alarm{
		Kind: "cluster_restored", Title: "Cluster restored from a backup", TitleZh: "集群已从备份恢复",
		Text:   fmt.Sprintf("The cluster was restored from a backup of %s. Later changes and alarms are lost.", formatTime(taken)),
		TextZh: fmt.Sprintf("集群已从 %s 的备份恢复。此后的更改和告警已丢失。", formatTime(taken)),
	})
}

func recoveredCommand(node string, now time.Time) *logpb.Item {
	return resumeCommand(now, &logpb.Alarm{
		Kind: "cluster_recovered", Title: "Cluster recovered from one node", TitleZh: "集群已从单个节点恢复",
		Text:   fmt.Sprintf("The cluster was recovered from node %s. The latest changes and alarms may be lost.", node),
		TextZh: fmt.Sprintf("集群已从节点 %s 恢复。最近的更改和告警可能已丢失。", node),
	})
}

// resumeCommand returns the command that marks a restore or a recovery in the Raft log. It adds notice to the
// alarm history as an alarm that has already ended. The webhook gets its start and its end, because a
// receiver must learn that the lost alarms will never end.
func resumeCommand(now time.Time, notice *logpb.Alarm) *logpb.Item {
	notice.Key, notice.Level, notice.Revision = notice.Kind, api.AlarmNotice, 2
	notice.Since, notice.Changed, notice.Ended = now.UnixMilli(), now.UnixMilli(), now.UnixMilli()
	return &logpb.Item{Kind: &logpb.Item_Resume{Resume: &logpb.Resume{Notice: notice}}}
}
