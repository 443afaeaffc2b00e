//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// schedule returns the flags of a node that backs up into dir.
func (v *vault) schedule(dir string) []string {
	return []string{"--backup.directory", dir, "--backup.recipient", v.recipient}
}

// awaitFile waits for a file of the vault, and returns the last one that matches.
func (v *vault) awaitFile(pattern string) string {
	v.t.Helper()
	var all []string
	await(v.t, patience, func() bool {
		all, _ = filepath.Glob(filepath.Join(v.dir, pattern))
		return len(all) > 0
	}, func() string { return "there is no backup " + pattern })
	return all[len(all)-1]
}

// joinWith adds a node that has flags of its own.
func (c *Cluster) joinWith(flags ...string) *Node {
	c.t.Helper()
	first, n := c.Nodes[0], c.add()
	token := strings.TrimSpace(first.CLI("token", "create", "--quiet"))
	_, err := command(c.t, "", append([]string{"join", first.Advertise, "--token", token}, n.flags(flags)...)...)
	setup.Must(c.t, err)
	n.Restart()
	return n
}

// awaitBackupAlarm waits until the overview of every running node has the words, or with ""
// nothing about backups. Status and doctor must agree.
func (c *Cluster) awaitBackupAlarm(words string) {
	c.t.Helper()
	for _, n := range c.Running() {
		var text string
		await(c.t, patience, func() bool {
			text = n.alarms(c.t)
			return strings.Contains(text, words) && (words != "" || !strings.Contains(text, "backup"))
		}, func() string { return fmt.Sprintf("want the alarm %q on %s, got:\n%s", words, n.ID, text) })
	}
	if n := c.Running()[0]; words != "" {
		says(c.t, n.CLI("status"), words)
		says(c.t, fmt.Sprint(n.doctor()), words)
	}
}

// TestScheduledBackupRestores takes the backup of a node that joined late, with sealed keys
// and in the middle of a CA rotation. Devices and connectors of both CAs work after the
// restore, and again after a restore of the restored cluster.
func TestScheduledBackupRestores(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := NewCluster(t, Options{Nodes: 2}), newVault(t)
		devices, hooks := map[string]*tls.Config{}, map[string]*counted{}
		equip := func(name string) {
			c.addUser(name, password)
			_, _, pair := c.certificate(name)
			devices[name] = &tls.Config{RootCAs: c.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}
			var url string
			url, hooks[name] = startHook(t, func(_ http.ResponseWriter, r *http.Request) bool {
				return r.Header.Get("Authorization") != "Bearer secret-of-"+name
			})
			c.setConnector(name, "from: [%s/#]\nwebhook: {url: '%s', token_file: %s}", name, url, c.file(name+".token", "secret-of-"+name))
		}
		equip("old-ca")
		c.Nodes[0].CLI("ca", "rotate")
		equip("new-ca")
		c.joinWith(append(v.schedule(v.dir), "--ca.pass-file", c.file("pass", "a passphrase that is lost with the machine"))...)
		c.WaitWhole()
		path := v.awaitFile("*-n3-*.mqb")
		c.killAll()

		for round := range 2 {
			address, next := freeAddress(t), fmt.Sprint("round", round)
			c = v.restore(path, append(v.schedule(filepath.Join(v.dir, next)), "--listener", "tls,require_client_cert=true,identity=cn,address="+address)...)
			path = v.awaitFile(next + "/*.mqb")
			for name, config := range devices {
				login{address: address, tls: config}.must(t, clean(name)).Pub(name+"/"+next, 1, false, "0")
				hooks[name].await(round + 1)
			}
			if round == 0 {
				c.Nodes[0].Kill()
			}
		}
		n := c.joinWith()
		c.WaitWhole()
		n.CLI("ca", "retire", "--force")
		await(t, patience, func() bool { return n.authorities().Stage == "settled" }, func() string { return "the rotation does not finish" })
		c.awaitBackupAlarm("")
	})
}

// TestBackupAlarms unmounts the target of a schedule. Every node reports that, also while
// the node that makes the backups is down and after all have restarted.
func TestBackupAlarms(t *testing.T) {
	mustMount(t)
	t.Parallel()
	c, v := NewCluster(t, Options{Nodes: 2, Disks: true}), newVault(t)
	must := func(name string, args ...string) {
		t.Helper()
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
	}
	share := c.tinyDisk(8 << 20)
	n := c.joinWith(v.schedule(filepath.Join(share, "cluster"))...)
	await(t, patience, func() bool { return found(c.Nodes[0].doctor(), "ok", "backup", "node n3 completed") }, func() string { return "doctor shows no backup" })
	n.Kill()
	must("umount", share)
	n.Restart()
	c.awaitBackupAlarm("backup of node n3 failed")
	says(t, n.alarms(t), share+" is no longer mounted")
	if left, err := os.ReadDir(share); err != nil || len(left) > 0 {
		t.Errorf("written below the mount point: %v %v", left, err)
	}

	c.killAll()
	c.Nodes[0].Start()
	c.Nodes[1].Restart()
	c.awaitBackupAlarm("backup of node n3 failed")
	must("mount", "-o", "loop", filepath.Join(c.dir, "tiny.img"), share)
	n.Restart()
	c.awaitBackupAlarm("")
}

// TestBackupJobs covers an external job, and a schedule on a node without the CA key.
func TestBackupJobs(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := NewCluster(t, Options{Nodes: 1}), newVault(t)
		n := c.Nodes[0]
		for _, end := range []string{"--interval=1h", "--forget"} {
			n.CLI("backup", "report", "offsite", "--interval=1h", "--failed", "403")
			c.awaitBackupAlarm("backup of job offsite failed")
			n.CLI("backup", "report", "offsite", end)
			c.awaitBackupAlarm("")
		}
		for _, bad := range [][]string{{"a"}, {"a", "--interval=1s"}, {"A b", "--interval=1h"}} {
			n.refusesCLI(append([]string{"backup", "report"}, bad...))
		}

		serving := c.joinWith(append(v.schedule(v.dir), "--serving-only")...)
		says(t, n.CLI("restore", v.awaitFile("*.no-ca-key.mqb"), "--key-file", v.key, "--dry-run"), "not included")
		c.awaitBackupAlarm("backup of node n2 lacks the CA key")
		serving.Kill()
		c.local.Env = append(c.local.Env, "MQCLUSTER_BACKUP_DIRECTORY=")
		serving.Restart()
		// It was the only schedule, so the cluster misses it until the operator says otherwise.
		c.awaitBackupAlarm("backup of node n2 lacks the CA key")
		n.CLI("backup", "report", "n2", "--forget")
		c.awaitBackupAlarm("")
	})
}

// TestRestoreKeepsEarlierBackups restores a node with its old name and schedule, which keeps one file.
func TestRestoreKeepsEarlierBackups(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		v := newVault(t)
		flags := append(v.schedule(v.dir), "--backup.keep=1")
		old := NewCluster(t, Options{Nodes: 1, Flags: flags}).Nodes[0]
		path := v.awaitFile("*.mqb")
		old.Kill()

		n := emptyCluster(t, Options{}).add()
		n.rename(old.ID)
		if out, err := command(t, "", append([]string{"restore", path, "--key-file", v.key}, n.flags(flags)...)...); err != nil {
			t.Fatalf("restore: %v\n%s", err, out)
		}
		n.Restart()
		v.awaitFile("*-g*-" + n.ID + "-*.mqb")
		n.Stop() // waits for the rotation
		if files, err := filepath.Glob(path); len(files) != 1 {
			t.Errorf("the restored backup is gone: %v", err)
		}
	})
}

// TestOldBackup restores a scheduled backup of 40 days ago, whose node certificates have all
// expired. Before that, the old cluster reports a job that has become stale.
func TestOldBackup(t *testing.T) {
	parallelWithShiftedClock(t)
	const then = -40 * 24 * time.Hour
	v := newVault(t)
	c := NewCluster(t, Options{Nodes: 1, Wall: true, Ahead: then, Flags: v.schedule(v.dir)})
	n := c.Nodes[0]
	_, _, pair := c.certificate(user)
	n.CLI("backup", "report", "offsite", "--interval=1h")
	first := v.awaitFile("*.mqb")
	n.ShiftWall(then + 25*time.Hour)
	await(t, patience, func() bool { return v.awaitFile("*.mqb") != first }, func() string { return "the schedule misses the clock jump" })
	c.awaitBackupAlarm("backup of job offsite is stale")
	n.Kill()

	restored, address := v.restore(v.awaitFile("*.mqb")), freeAddress(t)
	restored.joinWith("--listener", "tls,require_client_cert=true,identity=cn,address="+address)
	device := &tls.Config{RootCAs: c.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}
	login{address: address, tls: device}.must(t, clean("device")).Pub("x", 1, false, "x")
	restored.awaitBackupAlarm("")
}
