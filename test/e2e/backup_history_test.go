//go:build linux

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// recordSegments has the history plant record messages 0 to 12, in three segments and the head.
func recordSegments(t *testing.T, n *Node) {
	t.Helper()
	n.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
	n.allowReplay()
	publishBulk(n.Connect(clean("pub")), 0, 13)
	awaitSegments(t, 3, n)
}

func (v *vault) wantWholeHistory(file string) {
	v.t.Helper()
	if first, gaps := replayBulk(v.restore(file).Nodes[0], 12); first != 0 || gaps != 0 {
		v.t.Errorf("restored from %s, the replay starts at %d and has %d gaps", file, first, gaps)
	}
}

func TestNewClusterBacksUpHistory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := NewCluster(t, Options{Nodes: 1}), newVault(t)
		n := c.Nodes[0]
		var settings []struct {
			Key, Value, Default string
			Changed             bool
		}
		if err := json.Unmarshal([]byte(n.CLI("setting", "list", "-o", "json")), &settings); err != nil || len(settings) == 0 {
			t.Fatalf("%d settings: %v", len(settings), err)
		}
		for _, s := range settings {
			if s.Changed || s.Value != s.Default {
				t.Errorf("a new cluster has the modified setting %+v", s)
			}
		}
		for _, key := range []string{"backup.ca_key", "backup.history"} {
			n.CLI("setting", "unset", key)
			says(t, n.CLI("setting", "get", key), "on")
		}
		recordSegments(t, n)

		file, _ := v.take(n, "manual.mqb")
		v.wantWholeHistory(file)
		warning, err := commandBoth(t, "backup", file, "--history", "", "--recipient", v.recipient, "--data-dir", n.Dir)
		if says(t, warning, "leaves out 3 history segments"); err != nil {
			t.Error(err)
		}

		// A job that does not ask for the segments may not know of their directory.
		n.CLI("backup", "report", "offsite", "--interval=1h")
		c.awaitBackupAlarm("backups of job offsite leave out the history")
		v.take(n, "manual.mqb", "--history", filepath.Join(v.dir, "segments"))
		n.CLI("backup", "report", "offsite", "--interval=1h")
		c.awaitBackupAlarm("")
	})
}

func TestUpgradedClusterWarnsOfOmittedHistory(t *testing.T) {
	t.Parallel()
	v := newVault(t)
	dir := filepath.Join(v.dir, "scheduled")
	c := NewCluster(t, Options{Nodes: 1, Program: buildOf(t, thirdRelease), Flags: v.schedule(dir)})
	n := c.Nodes[0]
	v.awaitFile("scheduled/*.mqb")
	recordSegments(t, n)
	n.Stop()
	n.Program = program
	n.Restart()

	const alarm = "leave out the history segments"
	c.awaitBackupAlarm(alarm)
	if all := n.doctor(); found(all, "ok", "backup", "") {
		t.Errorf("doctor approves of the backup: %+v", all)
	}
	v.take(n, "manual.mqb")
	if _, err := os.Stat(filepath.Join(v.dir, "manual-history")); err == nil {
		t.Error("the default of an existing cluster has changed")
	}
	n.CLI("setting", "set", "backup.history", "off")
	c.awaitBackupAlarm("")
	n.CLI("setting", "unset", "backup.history")
	c.awaitBackupAlarm(alarm)

	n.CLI("setting", "set", "backup.history", "on")
	v.awaitFile("scheduled/*-history/*.segments")
	c.awaitBackupAlarm("")
	v.wantWholeHistory(v.awaitFile("scheduled/*.mqb"))
}
