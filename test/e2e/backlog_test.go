//go:build linux

package e2e

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// backlogFixed is what a node may keep on disk whatever it stores: mostly its log.
const backlogFixed = 512e6

// TestBacklog compares a backlog with one of a tenth its size; make proof NAME=backlog sets the size.
func TestBacklog(t *testing.T) {
	t.Parallel()
	bytes, size := harness.SizeFromEnv(t, "BACKLOG_MB", 60)*1e6, harness.SizeFromEnv(t, "BACKLOG_PAYLOAD", 10_000)
	n := harness.NewCluster(t, harness.Options{Nodes: 1, RealDisk: true}).Nodes[0]
	var sessions []string
	for i := range 10 {
		sessions = append(sessions, fmt.Sprint("away", i))
		n.LeaveSession(sessions[i])
	}
	peak, before, queued := watchPeakDisk(t, n.Dir), settledWrites(n), 0
	var each [2]float64
	for i, count := range []int{bytes / size / 10, bytes / size} {
		n.PublishBulk(count-queued, size, sessions...)
		queued, each[i] = count, float64(settledWrites(n)-before)/float64(count)
		t.Logf("%d MB queued: %d MB on disk, %.0f bytes written per message of %d", count*size/1e6, harness.AllocatedBytes(n.Dir)/1e6, each[i], size)
	}
	if got := int(n.Metric("mqcluster_queue_stored_messages")); got != queued {
		t.Fatalf("%d of %d messages are stored", got, queued)
	}

	for _, s := range sessions {
		n.CLI("session", "purge", s)
	}
	took := harness.Await(t, 4*harness.Patience, func() bool {
		return harness.AllocatedBytes(n.Path("state")) < 20e6 && harness.AllocatedBytes(n.Dir) < backlogFixed
	}, func() string {
		return fmt.Sprintf("the purged node keeps %d MB, %d MB of them state", harness.AllocatedBytes(n.Dir)/1e6, harness.AllocatedBytes(n.Path("state"))/1e6)
	})
	t.Logf("purged: %d MB on disk after %v", harness.AllocatedBytes(n.Dir)/1e6, took.Round(time.Second))

	disk, writes := float64(peak())/float64(bytes), each[1]/each[0]
	t.Logf("peak disk: %.2f times the backlog; bytes written per message: %.2f times those at a tenth", disk, writes)
	// In a smaller backlog the log and the memtable decide both ratios.
	if bytes >= 2*backlogFixed && (disk > 2 || each[0] < float64(size) || writes > 1.5) {
		t.Error("want at most 2 and 1.5 times, on a file system that counts writes")
	}
}

// watchPeakDisk samples a directory until the function it returns is called.
func watchPeakDisk(t *testing.T, dir string) func() int64 {
	return watchPeak(t, func() int64 { return harness.AllocatedBytes(dir) })
}

// watchPeak calls sample until the function it returns is called, which gives the highest result.
func watchPeak(t *testing.T, sample func() int64) func() int64 {
	result := make(chan int64)
	go func() {
		for peak := int64(0); ; {
			peak = max(peak, sample())
			select {
			case result <- peak:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	}()
	stop := sync.OnceValue(func() int64 { return <-result })
	t.Cleanup(func() { stop() })
	return stop
}

// settledWrites is how many bytes the node has written when its compactions have ended.
func settledWrites(n *harness.Node) (written int64) {
	n.T.Helper()
	last, since := int64(0), time.Now()
	harness.Await(n.T, 10*harness.Patience, func() bool {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.PID()))
		if err == nil {
			_, rest, _ := strings.Cut(string(text), "\nwrite_bytes:")
			_, err = fmt.Sscan(rest, &written)
		}
		setup.Must(n.T, err)
		if written-last > 1<<20 {
			last, since = written, time.Now()
		}
		return time.Since(since) > harness.Sized(200*time.Millisecond, 10*time.Second)
	}, func() string { return "the idle node keeps writing" })
	return written
}

// Caches of a fixed size once filled a small node for good, and it refused even the
// clients that would have emptied its queues.
func TestSmallNodeAdmitsAfterBacklog(t *testing.T) {
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.memory", "96MiB"}}).Nodes[0]
	admitted := func() (c *harness.BulkConn) {
		var err error
		harness.Await(t, harness.Patience, func() bool {
			c, err = harness.DialBulk(n, harness.Persistent("away", 86400))
			return err == nil
		}, func() string { return fmt.Sprint("a node without clients: ", err) })
		return c
	}
	const count = 10_000
	admitted().Close()
	n.LeaveSession("away")
	n.PublishBulk(count, 10_000, "away")
	c := admitted()
	setup.Must(t, c.Skip(count))
	c.Close()
	admitted().Close() // reading has filled the block cache, too
}

// The lowest accepted limit is less than an idle node needs.
func TestTinyNodeAdmitsClients(t *testing.T) {
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.memory", "32MiB"}}).Nodes[0]
	harness.AwaitLog(t, n, "the memory limit is too low")
	if got := n.Metric("mqcluster_node_memory_limit_bytes"); got != 64<<20 {
		t.Errorf("the limit is %v", got)
	}
	var err error
	harness.Await(t, harness.Patience, func() bool {
		var c *harness.BulkConn
		if c, err = harness.DialBulk(n, harness.Clean("tiny")); err == nil {
			c.Close()
		}
		return err == nil
	}, func() string { return fmt.Sprint("a node without clients: ", err) })
}

// With default settings an absent session cannot fill a small volume.
func TestQueueDefaultFitsTheVolume(t *testing.T) {
	mustMount(t)
	t.Parallel()
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Disks: true, DiskSize: harness.Sized[int64](harness.DefaultDiskSize, soakVolume)}).Nodes[0]
	_, volume := n.Disk.Space()
	var limit int64
	harness.Await(t, harness.Patience, func() bool {
		limit = int64(n.Metric(`mqcluster_queue_limit{limit="total_bytes"}`))
		return limit > volume/7 && limit <= volume/3
	}, func() string { return fmt.Sprintf("the limit is %d on a volume of %d", limit, volume) })
	harness.Says(t, n.CLI("setting", "get", "queue.total_bytes"), fmt.Sprintf("%dMiB", limit>>20))
	n.LeaveSession("away")
	for range harness.Sized(12, 60) {
		n.PublishBulk(int(limit/10/100_000), 100_000, "away")
		harness.Await(t, harness.Patience, func() bool { return int64(n.Metric("mqcluster_queue_stored_bytes")) <= limit },
			func() string { return "the queue stays above its limit" })
	}
	harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Log(), "dropping its oldest messages") },
		func() string { return "the node does not report dropped messages" })
}
