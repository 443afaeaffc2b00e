//go:build linux

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestBackupDiskFull backs up to a disk that fills: nothing is left of it, the error
// says so, and the node, whose own disk it is, goes on.
func TestBackupDiskFull(t *testing.T) {
	mustMount(t)
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Disks: true})
	v := harness.NewVault(t)
	n := c.Nodes[0]
	pid := n.PID()
	p := n.Connect(harness.Clean("pub"))
	s := n.Connect(harness.Persistent("queue", 3600))
	s.Sub(rawmqtt.Sub("queue", 1))
	s.Disconnect(0)
	large := strings.Repeat("0123456789abcdef", 48<<10/16)
	for range 400 {
		p.Pub("queue", 1, false, large)
	}
	// A file as large as the queue takes the disk below its mark.
	target := filepath.Join(filepath.Dir(n.Dir), "backup.mqb")
	_, all := n.Disk.Space()
	fillDisks(t, all/2+8<<20, n)
	out, err := n.TryCLI("", "backup", target, "--recipient", v.Recipient)
	if err == nil || !strings.Contains(err.Error(), "nearly full") {
		t.Errorf("a backup onto the node's last room: %v\n%s", err, out)
	}
	if left, err := filepath.Glob(filepath.Join(filepath.Dir(target), "*mqb*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
	// Another disk that is full.
	tiny := c.TinyDisk(4 << 20)
	out, err = n.TryCLI("", "backup", filepath.Join(tiny, "backup.mqb"), "--recipient", v.Recipient)
	if err == nil || !strings.Contains(err.Error(), "not enough space for the backup") {
		t.Errorf("a backup to a full disk: %v\n%s", err, out)
	}
	if left, err := filepath.Glob(filepath.Join(tiny, "*mqb*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
	n.Disk.Empty()
	harness.Await(t, harness.Patience, func() bool {
		ack, err := p.PublishAcked(rawmqtt.Publish{Topic: "queue", QoS: 1, ID: p.Next(), Payload: []byte("x")})
		return err == nil && ack.Reason < 0x80
	}, func() string { return "the node does not go on" })
	alive(t, map[*harness.Node]int{n: pid}, "backups that failed")
	if _, made := v.Take(n, "whole.mqb"); made.Contents.Messages < 400 {
		t.Errorf("afterwards: %+v", made)
	}
}
