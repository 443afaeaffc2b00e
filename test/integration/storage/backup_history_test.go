//go:build linux

package storage

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestNewClusterBacksUpHistory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.NewVault(t)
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
			harness.Says(t, n.CLI("setting", "get", key), "on")
		}
		harness.RecordSegments(t, n)

		file, _ := v.Take(n, "manual.mqb")
		v.WantWholeHistory(file)
		warning, err := harness.CommandBoth(t, "backup", file, "--history", "", "--recipient", v.Recipient, "--data-dir", n.Dir)
		if harness.Says(t, warning, "leaves out 3 history segments"); err != nil {
			t.Error(err)
		}

		// A job that does not ask for the segments may not know of their directory.
		n.CLI("backup", "report", "offsite", "--interval=1h")
		c.AwaitBackupAlarm("backups of job offsite leave out the history")
		v.Take(n, "manual.mqb", "--history", filepath.Join(v.Dir, "segments"))
		n.CLI("backup", "report", "offsite", "--interval=1h")
		c.AwaitBackupAlarm("")
	})
}
