//go:build linux

package e2e

import (
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestBackupAlarms unmounts the target of a schedule. Every node reports that, also while
// the node that makes the backups is down and after all have restarted.
func TestBackupAlarms(t *testing.T) {
	mustMount(t)
	t.Parallel()
	c, v := harness.NewCluster(t, harness.Options{Nodes: 2, Disks: true}), harness.NewVault(t)
	must := func(name string, args ...string) {
		t.Helper()
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
	}
	share := c.TinyDisk(8 << 20)
	n := c.JoinWith(v.Schedule(filepath.Join(share, "cluster"))...)
	harness.Await(t, harness.Patience, func() bool { return harness.HasFinding(c.Nodes[0].Doctor(), "ok", "backup", "node n3 completed") }, func() string { return "doctor shows no backup" })
	n.Kill()
	must("umount", share)
	n.Restart()
	c.AwaitBackupAlarm("backup of node n3 failed")
	harness.Says(t, n.Alarms(t), share+" is no longer mounted")
	if left, err := os.ReadDir(share); err != nil || len(left) > 0 {
		t.Errorf("written below the mount point: %v %v", left, err)
	}

	c.KillAll()
	c.Nodes[0].Start()
	c.Nodes[1].Restart()
	c.AwaitBackupAlarm("backup of node n3 failed")
	must("mount", "-o", "loop", filepath.Join(c.Dir, "tiny.img"), share)
	n.Restart()
	c.AwaitBackupAlarm("")
}

// TestOldBackup restores a scheduled backup of 40 days ago, whose node certificates have all
// expired. Before that, the old cluster reports a job that has become stale.
func TestOldBackup(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	const then = -40 * 24 * time.Hour
	v := harness.NewVault(t)
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Wall: true, Ahead: then, Flags: v.Schedule(v.Dir)})
	n := c.Nodes[0]
	_, _, pair := c.Certificate(harness.User)
	n.CLI("backup", "report", "offsite", "--interval=1h")
	first := v.AwaitFile("*.mqb")
	n.ShiftWall(then + 25*time.Hour)
	harness.Await(t, harness.Patience, func() bool { return v.AwaitFile("*.mqb") != first }, func() string { return "the schedule misses the clock jump" })
	c.AwaitBackupAlarm("backup of job offsite is stale")
	n.Kill()

	restored, address := v.Restore(v.AwaitFile("*.mqb")), harness.FreeAddress(t)
	restored.JoinWith("--listener", "tls,require_client_cert=true,identity=cn,address="+address)
	device := &tls.Config{RootCAs: c.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}
	harness.Login{Address: address, TLS: device}.Must(t, harness.Clean("device")).Pub("x", 1, false, "x")
	restored.AwaitBackupAlarm("")
}
