//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestHistoryLargerThanTheDisk records more than fits on the disk while messages are queued for one
// session and the replay of another is paused.
func TestHistoryLargerThanTheDisk(t *testing.T) {
	mustMount(t)
	t.Parallel()
	size, owed := harness.Sized[int64](256<<20, 1<<30), harness.Sized(5000, 100_000)
	c := harness.NewCluster(t, harness.Options{Nodes: harness.Sized(1, 3), Disks: true, DiskSize: size, Flags: harness.Sized([]string{"--storage.low", "32MiB", "--storage.reserve", "8MiB"}, nil)})
	a := c.Leader()
	a.CLI("history", "set", "plant", "plant/#", "--max-bytes", harness.Sized("256MiB", "40GiB"))
	a.AllowReplay()
	queue := a.Connect(harness.Persistent("queue", 3600))
	queue.Sub(rawmqtt.Sub("cmd", 1))
	queue.Disconnect(0)
	paused := a.Connect(harness.Persistent("paused", 3600))
	paused.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
	p := a.Connect(harness.Clean("pub"))
	harness.PublishBulk(p, 0, 1)
	harness.ReadBulk(paused, -1, 0)
	paused.Disconnect(0)

	// Deleting this later ends the evictions, which would otherwise overtake the replay again.
	ballast := func(n *harness.Node) string { return filepath.Join(n.Disk.Mount, "ballast") }
	for _, n := range c.Nodes {
		setup.Must(t, os.WriteFile(ballast(n), make([]byte, size/8), 0o600))
	}
	const rounds = 50
	perRound := int(harness.Sized(size*5/8, size*9/8)) / harness.BulkSize / rounds // more than the space for history
	for i := range rounds {                                                        // a refused publish fails the test
		harness.PublishBulk(p, 1+i*perRound, 1+(i+1)*perRound)
		p.PubMany(i*owed/rounds, (i+1)*owed/rounds, func(i int) (topic, payload string) { return "cmd", strconv.Itoa(i) })
	}
	for i, m := range a.Connect(harness.Persistent("queue", 3600)).Messages(owed, 4*harness.Patience) {
		if string(m.Payload) != strconv.Itoa(i) {
			t.Fatalf("queued message %d is %q", i, m.Payload)
		}
	}
	for _, n := range c.Nodes {
		setup.Must(t, os.Remove(ballast(n)))
	}
	first, gaps := harness.ReadBulk(a.Connect(harness.Persistent("paused", 3600)), 0, rounds*perRound)
	evicted := a.Metric("mqcluster_history_segments_evicted_total")
	t.Logf("%v segments were evicted, and the replay continued at message %d of %d", evicted, first, rounds*perRound)
	if gaps != 1 || evicted == 0 {
		t.Errorf("the paused replay has %d gaps, want 1", gaps)
	}
	harness.Says(t, a.CLI("status"), "too small for the history")
}
