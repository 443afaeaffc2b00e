//go:build linux

package storage

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestScheduledBackupRestores takes the backup of a node that joined late, with sealed keys
// and in the middle of a CA rotation. Devices and connectors of both CAs work after the
// restore, and again after a restore of the restored cluster.
func TestScheduledBackupRestores(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := harness.NewCluster(t, harness.Options{Nodes: 2}), harness.NewVault(t)
		devices, hooks := map[string]*tls.Config{}, map[string]*harness.SequenceCheck{}
		equip := func(name string) {
			c.AddUser(name, harness.Password)
			_, _, pair := c.Certificate(name)
			devices[name] = &tls.Config{RootCAs: c.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}
			var url string
			url, hooks[name] = harness.StartHook(t, func(_ http.ResponseWriter, r *http.Request) bool {
				return r.Header.Get("Authorization") != "Bearer secret-of-"+name
			})
			c.SetConnector(name, "from: [%s/#]\nwebhook: {url: '%s', token_file: %s}", name, url, c.File(name+".token", "secret-of-"+name))
		}
		equip("old-ca")
		c.Nodes[0].CLI("ca", "rotate")
		equip("new-ca")
		c.JoinWith(append(v.Schedule(v.Dir), "--ca.pass-file", c.File("pass", "a passphrase that is lost with the machine"))...)
		c.WaitWhole()
		path := v.AwaitFile("*-n3-*.mqb")
		c.KillAll()

		for round := range 2 {
			address, next := harness.FreeAddress(t), fmt.Sprint("round", round)
			c = v.Restore(path, append(v.Schedule(filepath.Join(v.Dir, next)), "--listener", "tls,require_client_cert=true,identity=cn,address="+address)...)
			path = v.AwaitFile(next + "/*.mqb")
			for name, config := range devices {
				harness.Login{Address: address, TLS: config}.Must(t, harness.Clean(name)).Pub(name+"/"+next, 1, false, "0")
				hooks[name].Await(round + 1)
			}
			if round == 0 {
				c.Nodes[0].Kill()
			}
		}
		n := c.JoinWith()
		c.WaitWhole()
		n.CLI("ca", "retire", "--force")
		harness.Await(t, harness.Patience, func() bool { return n.Authorities().Stage == "settled" }, func() string { return "the rotation does not finish" })
		c.AwaitBackupAlarm("")
	})
}

// TestBackupJobs covers an external job, and a schedule on a node without the CA key.
func TestBackupJobs(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.NewVault(t)
		n := c.Nodes[0]
		for _, end := range []string{"--interval=1h", "--forget"} {
			n.CLI("backup", "report", "offsite", "--interval=1h", "--failed", "403")
			c.AwaitBackupAlarm("backup of job offsite failed")
			n.CLI("backup", "report", "offsite", end)
			c.AwaitBackupAlarm("")
		}
		for _, bad := range [][]string{{"a"}, {"a", "--interval=1s"}, {"A b", "--interval=1h"}} {
			n.RefusesCLI(append([]string{"backup", "report"}, bad...))
		}

		serving := c.JoinWith(append(v.Schedule(v.Dir), "--serving-only")...)
		harness.Says(t, n.CLI("restore", v.AwaitFile("*.no-ca-key.mqb"), "--key-file", v.Key, "--dry-run"), "not included")
		c.AwaitBackupAlarm("backup of node n2 lacks the CA key")
		serving.Kill()
		c.Local.Env = append(c.Local.Env, "MQCLUSTER_BACKUP_DIRECTORY=")
		serving.Restart()
		// It was the only schedule, so the cluster misses it until the operator says otherwise.
		c.AwaitBackupAlarm("backup of node n2 lacks the CA key")
		n.CLI("backup", "report", "n2", "--forget")
		c.AwaitBackupAlarm("")
	})
}

// TestRestoreKeepsEarlierBackups restores a node with its old name and schedule, which keeps one file.
func TestRestoreKeepsEarlierBackups(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		v := harness.NewVault(t)
		flags := append(v.Schedule(v.Dir), "--backup.keep=1")
		old := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: flags}).Nodes[0]
		path := v.AwaitFile("*.mqb")
		old.Kill()

		n := harness.EmptyCluster(t, harness.Options{}).Add()
		n.Rename(old.ID)
		if out, err := harness.Command(t, "", append([]string{"restore", path, "--key-file", v.Key}, n.AllFlags(flags)...)...); err != nil {
			t.Fatalf("restore: %v\n%s", err, out)
		}
		n.Restart()
		v.AwaitFile("*-g*-" + n.ID + "-*.mqb")
		n.Stop() // waits for the rotation
		if files, err := filepath.Glob(path); len(files) != 1 {
			t.Errorf("the restored backup is gone: %v", err)
		}
	})
}
