//go:build linux

package e2e

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const imageBytes = 500_000

// publishImages fails the test if one is refused.
func publishImages(p *harness.Client, count int) {
	image := make([]byte, imageBytes)
	for i := range count {
		rand.Read(image)
		ack, err := p.PublishAcked(rawmqtt.Publish{Topic: "camera/1", QoS: 1, ID: p.Next(), Payload: image})
		if err != nil || ack.Reason >= 0x80 {
			p.T.Fatalf("image %d of %d: %v, %v", i, count, ack, err)
		}
	}
}

// storedBytes is the size of a node's state and snapshots. Hard links count once.
func storedBytes(n *harness.Node) (total int64) {
	seen := map[uint64]bool{}
	for _, dir := range []string{"state", "raft/snapshots"} {
		_ = filepath.WalkDir(filepath.Join(n.Dir, dir), func(path string, _ fs.DirEntry, _ error) error {
			var s syscall.Stat_t
			if syscall.Stat(path, &s) == nil && !seen[s.Ino] { // files come and go
				seen[s.Ino] = true
				total += s.Size
			}
			return nil
		})
	}
	return total
}

// ioDuring returns the bytes that a node reads and writes while f runs, sockets included.
func ioDuring(n *harness.Node, f func()) (read, written int64) {
	counters := func() (r, w int64) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.PID()))
		if err == nil {
			_, err = fmt.Sscanf(string(text), "rchar: %d\nwchar: %d", &r, &w)
		}
		setup.Must(n.T, err)
		return r, w
	}
	r, w := counters()
	f()
	read, written = counters()
	return read - r, written - w
}

// awaitMoreLines waits until a node has logged text count more times, and calls step meanwhile.
func awaitMoreLines(n *harness.Node, text string, count int, step func()) {
	n.T.Helper()
	want := strings.Count(n.Log(), text) + count
	harness.Await(n.T, 2*harness.Patience, func() bool {
		step()
		return strings.Count(n.Log(), text) >= want
	}, func() string { return n.ID + " did not log " + text })
}

// More messages than fit above storage.low pass through a node with default settings.
func TestLogFitsTheDisk(t *testing.T) {
	mustMount(t)
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Disks: true}).Nodes[0]
	publishImages(n.Connect(harness.Clean("camera")), (harness.DefaultDiskSize-diskLow)/imageBytes+1)
	if size := n.Metric("mqcluster_consensus_log_file_bytes"); size == 0 || size > diskLow {
		t.Errorf("raft.db has %.0f bytes on a disk of %d", size, harness.DefaultDiskSize)
	}
}

// TestSnapshotsOfABacklog follows a backlog through snapshots, a dead follower, a damaged
// snapshot, a transfer and a purge.
func TestSnapshotsOfABacklog(t *testing.T) {
	t.Parallel()
	const images, backlog = 80, 80 * imageBytes
	c := harness.NewCluster(t, harness.Options{RealDisk: true, Flags: []string{"--raft.snapshot-interval", "200ms", "--raft.snapshot-threshold", "64", "--raft.trailing-logs", "10", "--raft.heartbeat", "2s", "--raft.election", "2s"}})
	leader, away := c.Leader(), c.Followers()[0]
	absent := leader.Connect(harness.Persistent("absent", 3600))
	absent.Sub(rawmqtt.Sub("camera/#", 1))
	absent.Disconnect(0)
	away.Kill()
	p := leader.Connect(harness.Clean("camera"))
	publishImages(p, images)
	twoSnapshots := func() {
		awaitMoreLines(leader, "snapshot complete", 2, func() {
			for range 8 {
				p.Pub("small", 1, false, "x")
			}
		})
	}
	// Pebble compacts new tables once, after four flushes. That is no cost of each snapshot.
	for range 3 {
		twoSnapshots()
	}
	read, written := ioDuring(leader, twoSnapshots)
	if t.Logf("two snapshots read %d and wrote %d bytes", read, written); max(read, written) > backlog/2 {
		t.Error("snapshots copy or read the backlog")
	}
	read, _ = ioDuring(leader, func() { awaitMoreLines(leader, "opening snapshot", 1, sync.OnceFunc(twoSnapshots)); twoSnapshots() })
	if t.Logf("with an attempt to reach the dead follower: %d bytes read", read); read > backlog/2 {
		t.Error("the snapshot is read for a dead follower")
	}

	damageSnapshots(leader)
	away.Start()
	harness.Await(t, 2*harness.Patience, func() bool {
		// A scheduled snapshot may still replace the damaged one unseen.
		damageSnapshots(leader)
		return leader.Metric("mqcluster_consensus_snapshots_damaged_total") > 0
	}, func() string { return "the damage was not found" })
	away.WaitReady(2 * harness.Patience)
	if out, _ := harness.CommandBoth(t, "status", "--data-dir", away.Dir); !strings.Contains(out, "A snapshot of "+leader.ID+" was damaged") {
		t.Errorf("status has no alarm:\n%s", out)
	}
	leader.CLI("verify")
	awaitStored := func(least, most int64) {
		for _, n := range c.Nodes {
			harness.Await(t, 2*harness.Patience, func() bool { size := storedBytes(n); return size >= least && size <= most },
				func() string {
					return fmt.Sprintf("%s stores %d bytes, want %d to %d", n.ID, storedBytes(n), least, most)
				})
		}
	}
	awaitStored(backlog, backlog*5/4)
	leader.CLI("session", "purge", "absent")
	awaitStored(0, backlog/3)
}

// damageSnapshots changes a byte in a file that the state does not share.
func damageSnapshots(n *harness.Node) {
	all, _ := filepath.Glob(filepath.Join(n.Dir, "raft/snapshots/*[0-9]/files/OPTIONS-*"))
	for _, path := range all {
		if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
			_, _ = f.WriteString("?")
			_ = f.Close()
		}
	}
}
