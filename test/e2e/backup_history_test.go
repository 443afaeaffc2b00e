//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

func TestOlderReleasesWarnOfOmittedHistory(t *testing.T) {
	t.Parallel()
	v := harness.NewVault(t)
	dir := filepath.Join(v.Dir, "scheduled")
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Program: buildOf(t, thirdRelease), Flags: v.Schedule(dir)})
	n := c.Nodes[0]
	v.AwaitFile("scheduled/*.mqb")
	harness.RecordSegments(t, n)
	n.Stop()
	n.Program = harness.Program
	n.Restart()

	const alarm = "leave out the history segments"
	c.AwaitBackupAlarm(alarm)
	if all := n.Doctor(); harness.HasFinding(all, "ok", "backup", "") {
		t.Errorf("doctor approves of the backup: %+v", all)
	}
	v.Take(n, "manual.mqb")
	if _, err := os.Stat(filepath.Join(v.Dir, "manual-history")); err == nil {
		t.Error("the default of an existing cluster has changed")
	}
	n.CLI("setting", "set", "backup.history", "off")
	c.AwaitBackupAlarm("")
	n.CLI("setting", "unset", "backup.history")
	c.AwaitBackupAlarm(alarm)

	n.CLI("setting", "set", "backup.history", "on")
	v.AwaitFile("scheduled/*-history/*.segments")
	c.AwaitBackupAlarm("")
	v.WantWholeHistory(v.AwaitFile("scheduled/*.mqb"))
}
