//go:build linux

package storage

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func bytesBelow(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error { // files come and go
		if err == nil && !info.IsDir() {
			total += info.Size()
		}
		return nil
	})
	return total
}

// TestHistorySegments follows the files of a history of 8 MB, or of 2 GB with E2E_LONG, through repair,
// verification, backup and restore.
func TestHistorySegments(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, v := harness.NewCluster(t, harness.Options{}), harness.NewVault(t)
		a, absent := c.Leader(), c.Followers()[0]
		segments, perSegment := harness.Sized(8, 32), harness.Sized(64, 4080) // a 16th of the limit, or 64 MiB
		a.CLI("history", "set", "plant", "plant/#", "--max-bytes", harness.Sized("16MiB", "40GiB"))
		a.AllowReplay()
		p, sent := a.Connect(harness.Clean("pub")), 0
		fill := func(count int) {
			harness.PublishBulk(p, sent, count*perSegment+perSegment/4)
			sent = count*perSegment + perSegment/4
		}
		fetched := func(when string, want int) {
			t.Helper()
			harness.Await(t, harness.Patience, func() bool { return int(absent.Metric("mqcluster_history_segments_fetched_total")) == want },
				func() string { return fmt.Sprintf("%s: the node has not fetched exactly %d files", when, want) })
		}

		fill(segments - 3)
		harness.AwaitSegments(t, segments-3, c.Nodes...)
		absent.Kill()
		fill(segments)
		harness.AwaitSegments(t, segments, c.Running()...)
		absent.Restart()
		harness.AwaitSegments(t, segments, absent)
		fetched("after missing three segments", 3)

		damaged := harness.SegmentFiles(absent)[0]
		setup.Must(t, os.Truncate(damaged, 1000))
		if out, err := a.TryCLI("", "verify", "--history"); err == nil || !strings.Contains(out, "node "+absent.ID+": history/"+filepath.Base(damaged)) {
			t.Errorf("verify with a damaged file: %v\n%s", err, out)
		}
		t.Log(a.CLI("verify", "--history"))
		fetched("after one file was damaged", 4)
		harness.Says(t, a.CLI("status"), "A history segment of "+absent.ID+" was damaged")

		dir := filepath.Join(v.Dir, "segments")
		var file string
		for _, copied := range []int{segments, 0} {
			var made struct {
				Size    int64
				History struct{ Copied, Present int }
			}
			file = filepath.Join(v.Dir, "cluster.mqb")
			setup.Must(t, json.Unmarshal([]byte(a.CLI("backup", file, "--history", dir, "--recipient", v.Recipient, "-o", "json")), &made))
			if made.History.Copied != copied || made.History.Present != segments-copied || made.Size > int64(perSegment*harness.BulkSize) {
				t.Errorf("the backup is %+v, want %d segments copied and only the head in the file", made, copied)
			}
		}
		state, snapshots := bytesBelow(a.Path("state")), bytesBelow(a.Path("raft", "snapshots"))
		t.Logf("history %d MB, state %d MB, snapshots %d MB, backup file %d MB", bytesBelow(a.Path("history"))>>20, state>>20, snapshots>>20, bytesBelow(file)>>20)
		if max(state, snapshots) > 300e6 {
			t.Error("the state or its snapshots exceed 300 MB")
		}

		c.KillAll()
		out, err := harness.Command(t, "", "restore", file, "--key-file", v.Key, "--history", dir, "--dry-run")
		if harness.Says(t, out, fmt.Sprintf("%d of %d", segments, segments)); err != nil {
			t.Error(err)
		}
		if first, gaps := harness.ReplayBulk(v.Restore(file, "--history", dir).Nodes[0], sent-1); first != 0 || gaps != 0 {
			t.Errorf("restored with the segments: the replay starts at %d and has %d gaps", first, gaps)
		}
		if first, gaps := harness.ReplayBulk(v.Restore(file).Nodes[0], sent-1); first == 0 || gaps != 1 {
			t.Errorf("restored without them: the replay starts at %d and has %d gaps", first, gaps)
		}
	})
}

// TestHistoryLastCopy removes a node that is down and has the only copy of a segment.
func TestHistoryLastCopy(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		a, holder := c.Leader(), c.Followers()[0]
		a.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		a.AllowReplay()
		harness.PublishBulk(a.Connect(harness.Clean("pub")), 0, 13)
		harness.AwaitSegments(t, 3, c.Nodes...)
		holder.Kill()
		name := filepath.Base(harness.SegmentFiles(a)[1])
		for _, n := range c.Running() {
			setup.Must(t, os.Remove(n.Path("history", name)))
		}
		if _, err := a.TryCLI("", "leave", holder.ID, "--force"); err == nil || !strings.Contains(err.Error(), "last copy of 1 history segment") {
			t.Fatalf("leave: %v", err)
		}
		a.CLI("leave", holder.ID, "--force", "--lose-history")
		if _, gaps := harness.ReplayBulk(a, 12); gaps != 1 {
			t.Errorf("the replay has %d gaps, want 1", gaps)
		}
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(a.CLI("status"), "Recorded history was lost") }, func() string { return "there is no alarm" })
	})
}

// TestHistoryKills kills nodes while heads are closed, sealed and trimmed many times a second.
// TestHistoryCrashes in history also drops unsynced data.
func TestHistoryKills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		c.Nodes[0].CLI("history", "set", "plant", "plant/#", "--max-bytes", "4MiB")
		c.Nodes[0].AllowReplay()
		const perRound = 120
		sent := 0
		for round := range harness.Sized(3, 30) {
			p := c.Leader().Connect(harness.Clean("pub"))
			harness.PublishBulk(p, sent, sent+perRound)
			sent += perRound
			victims := [][]*harness.Node{{c.Leader()}, c.Followers()[:1], c.Nodes}[round%3]
			time.Sleep(rand.N(100 * time.Millisecond)) // somewhere between closing and sealing
			for _, n := range victims {
				n.Kill()
			}
			for _, n := range victims {
				n.Start()
			}
			c.WaitWhole()
		}
		c.Nodes[0].CLI("verify", "--history")
		for _, n := range c.Nodes {
			reader := n.Connect(harness.Clean("replay"))
			reader.Sub(rawmqtt.Sub("$history/last200/+/plant/#", 1))
			if _, gaps := harness.ReadBulk(reader, sent-201, sent-1); gaps != 0 {
				t.Errorf("node %s: %d gaps", n.ID, gaps)
			}
		}
	})
}

func TestHistoryScheduledBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		v := harness.NewVault(t)
		dir := filepath.Join(v.Dir, "scheduled")
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--backup.directory", dir, "--backup.recipient", v.Recipient, "--backup.history=true"}})
		n := c.Nodes[0]
		find := func(pattern string, count int) (files []string) {
			harness.Await(t, harness.Patience, func() bool { files, _ = filepath.Glob(filepath.Join(dir, pattern)); return len(files) == count },
				func() string { return fmt.Sprintf("%s matches %v, want %d files", pattern, files, count) })
			return files
		}
		find("*history/*.segments", 1)
		n.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		n.AllowReplay()
		harness.PublishBulk(n.Connect(harness.Clean("pub")), 0, 13)
		harness.AwaitSegments(t, 3, n)
		n.Stop()
		if err := os.Remove(find("*.mqb", 1)[0]); err != nil { // makes the next backup due
			t.Fatal(err)
		}
		n.Restart()
		find("*history/*/*.sst.age", 3)
		restored := v.Restore(find("*.mqb", 1)[0], "--history", find("*history", 1)[0])
		if first, gaps := harness.ReplayBulk(restored.Nodes[0], 12); first != 0 || gaps != 0 {
			t.Errorf("the replay starts at %d and has %d gaps", first, gaps)
		}
	})
}
