package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// bulkSize is the payload of the messages that fill a history in these tests.
const bulkSize = 16 << 10

// publishBulk publishes incompressible messages to plant/bulk, each of which begins with its number.
func publishBulk(p *Client, from, to int) {
	random := rand.NewChaCha8([32]byte{byte(from), byte(from >> 8), byte(from >> 16)})
	p.pubMany(from, to, func(i int) (topic, payload string) {
		b := make([]byte, bulkSize)
		_, _ = random.Read(b)
		copy(b, fmt.Sprintf("%d ", i))
		return "plant/bulk", string(b)
	})
}

// readBulk reads replayed messages up to the one numbered last. It returns the number of the first
// and how many are marked as following a gap. The marks must match the jumps in the numbers.
func readBulk(c *Client, after, last int) (first, gaps int) {
	c.t.Helper()
	for first = -1; after < last; {
		m := c.Messages(1, patience)[0]
		text, _, _ := strings.Cut(string(m.Payload[:12]), " ")
		number, err := strconv.Atoi(text)
		gap := strings.Contains(m.Topic, "-gap/")
		if err != nil || number <= after || gap != (number > after+1) {
			c.t.Fatalf("message %q on %s follows number %d", text, m.Topic, after)
		}
		if gap {
			gaps++
		}
		if after = number; first < 0 {
			first = number
		}
	}
	return first, gaps
}

func replayBulk(n *Node, last int) (first, gaps int) {
	c := n.Connect(clean("replay"))
	defer c.Close()
	c.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
	return readBulk(c, -1, last)
}

func segmentFiles(n *Node) []string {
	files, _ := filepath.Glob(n.path("history", "*.sst")) // the pattern is valid
	return files
}

func awaitSegments(t *testing.T, count int, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		await(t, 4*patience, func() bool {
			return len(segmentFiles(n)) == count && int(n.Metric("mqcluster_history_segments")) == count
		},
			func() string {
				return fmt.Sprintf("node %s has %d segment files, want %d", n.ID, len(segmentFiles(n)), count)
			})
	}
}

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
		c, v := NewCluster(t, Options{}), newVault(t)
		a, absent := c.Leader(), c.Followers()[0]
		segments, perSegment := whole(8, 32), whole(64, 4080) // a 16th of the limit, or 64 MiB
		a.CLI("history", "set", "plant", "plant/#", "--max-bytes", whole("16MiB", "40GiB"))
		a.allowReplay()
		p, sent := a.Connect(clean("pub")), 0
		fill := func(count int) {
			publishBulk(p, sent, count*perSegment+perSegment/4)
			sent = count*perSegment + perSegment/4
		}
		fetched := func(when string, want int) {
			t.Helper()
			await(t, patience, func() bool { return int(absent.Metric("mqcluster_history_segments_fetched_total")) == want },
				func() string { return fmt.Sprintf("%s: the node has not fetched exactly %d files", when, want) })
		}

		fill(segments - 3)
		awaitSegments(t, segments-3, c.Nodes...)
		absent.Kill()
		fill(segments)
		awaitSegments(t, segments, c.Running()...)
		absent.Restart()
		awaitSegments(t, segments, absent)
		fetched("after missing three segments", 3)

		damaged := segmentFiles(absent)[0]
		setup.Must(t, os.Truncate(damaged, 1000))
		if out, err := a.TryCLI("", "verify", "--history"); err == nil || !strings.Contains(out, "node "+absent.ID+": history/"+filepath.Base(damaged)) {
			t.Errorf("verify with a damaged file: %v\n%s", err, out)
		}
		t.Log(a.CLI("verify", "--history"))
		fetched("after one file was damaged", 4)
		says(t, a.CLI("status"), "A history segment of "+absent.ID+" was damaged")

		dir := filepath.Join(v.dir, "segments")
		var file string
		for _, copied := range []int{segments, 0} {
			var made struct {
				Size    int64
				History struct{ Copied, Present int }
			}
			file = filepath.Join(v.dir, "cluster.mqb")
			setup.Must(t, json.Unmarshal([]byte(a.CLI("backup", file, "--history", dir, "--recipient", v.recipient, "-o", "json")), &made))
			if made.History.Copied != copied || made.History.Present != segments-copied || made.Size > int64(perSegment*bulkSize) {
				t.Errorf("the backup is %+v, want %d segments copied and only the head in the file", made, copied)
			}
		}
		state, snapshots := bytesBelow(a.path("state")), bytesBelow(a.path("raft", "snapshots"))
		t.Logf("history %d MB, state %d MB, snapshots %d MB, backup file %d MB", bytesBelow(a.path("history"))>>20, state>>20, snapshots>>20, bytesBelow(file)>>20)
		if max(state, snapshots) > 300e6 {
			t.Error("the state or its snapshots exceed 300 MB")
		}

		c.killAll()
		out, err := command(t, "", "restore", file, "--key-file", v.key, "--history", dir, "--dry-run")
		if says(t, out, fmt.Sprintf("%d of %d", segments, segments)); err != nil {
			t.Error(err)
		}
		if first, gaps := replayBulk(v.restore(file, "--history", dir).Nodes[0], sent-1); first != 0 || gaps != 0 {
			t.Errorf("restored with the segments: the replay starts at %d and has %d gaps", first, gaps)
		}
		if first, gaps := replayBulk(v.restore(file).Nodes[0], sent-1); first == 0 || gaps != 1 {
			t.Errorf("restored without them: the replay starts at %d and has %d gaps", first, gaps)
		}
	})
}

// TestHistoryLastCopy removes a node that is down and has the only copy of a segment.
func TestHistoryLastCopy(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		a, holder := c.Leader(), c.Followers()[0]
		a.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		a.allowReplay()
		publishBulk(a.Connect(clean("pub")), 0, 13)
		awaitSegments(t, 3, c.Nodes...)
		holder.Kill()
		name := filepath.Base(segmentFiles(a)[1])
		for _, n := range c.Running() {
			setup.Must(t, os.Remove(n.path("history", name)))
		}
		if _, err := a.TryCLI("", "leave", holder.ID, "--force"); err == nil || !strings.Contains(err.Error(), "last copy of 1 history segment") {
			t.Fatalf("leave: %v", err)
		}
		a.CLI("leave", holder.ID, "--force", "--lose-history")
		if _, gaps := replayBulk(a, 12); gaps != 1 {
			t.Errorf("the replay has %d gaps, want 1", gaps)
		}
		await(t, patience, func() bool { return strings.Contains(a.CLI("status"), "Recorded history was lost") }, func() string { return "there is no alarm" })
	})
}

// TestHistoryKills kills nodes while heads are closed, sealed and trimmed many times a second.
// TestHistoryCrashes in history also drops unsynced data.
func TestHistoryKills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		c.Nodes[0].CLI("history", "set", "plant", "plant/#", "--max-bytes", "4MiB")
		c.Nodes[0].allowReplay()
		const perRound = 120
		sent := 0
		for round := range whole(3, 30) {
			p := c.Leader().Connect(clean("pub"))
			publishBulk(p, sent, sent+perRound)
			sent += perRound
			victims := [][]*Node{{c.Leader()}, c.Followers()[:1], c.Nodes}[round%3]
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
			reader := n.Connect(clean("replay"))
			reader.Sub(rawmqtt.Sub("$history/last200/+/plant/#", 1))
			if _, gaps := readBulk(reader, sent-201, sent-1); gaps != 0 {
				t.Errorf("node %s: %d gaps", n.ID, gaps)
			}
		}
	})
}

// TestHistoryLargerThanTheDisk records more than fits on the disk while messages are queued for one
// session and the replay of another is paused.
func TestHistoryLargerThanTheDisk(t *testing.T) {
	mustMount(t)
	t.Parallel()
	size, owed := whole[int64](256<<20, 1<<30), whole(5000, 100_000)
	c := NewCluster(t, Options{Nodes: whole(1, 3), Disks: true, DiskSize: size, Flags: whole([]string{"--storage.low", "32MiB", "--storage.reserve", "8MiB"}, nil)})
	a := c.Leader()
	a.CLI("history", "set", "plant", "plant/#", "--max-bytes", whole("256MiB", "40GiB"))
	a.allowReplay()
	queue := a.Connect(persistent("queue", 3600))
	queue.Sub(rawmqtt.Sub("cmd", 1))
	queue.Disconnect(0)
	paused := a.Connect(persistent("paused", 3600))
	paused.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
	p := a.Connect(clean("pub"))
	publishBulk(p, 0, 1)
	readBulk(paused, -1, 0)
	paused.Disconnect(0)

	// Deleting this later ends the evictions, which would otherwise overtake the replay again.
	ballast := func(n *Node) string { return filepath.Join(n.Disk.mount, "ballast") }
	for _, n := range c.Nodes {
		setup.Must(t, os.WriteFile(ballast(n), make([]byte, size/8), 0o600))
	}
	const rounds = 50
	perRound := int(whole(size*5/8, size*9/8)) / bulkSize / rounds // more than the space for history
	for i := range rounds {                                        // a refused publish fails the test
		publishBulk(p, 1+i*perRound, 1+(i+1)*perRound)
		p.pubMany(i*owed/rounds, (i+1)*owed/rounds, func(i int) (topic, payload string) { return "cmd", strconv.Itoa(i) })
	}
	for i, m := range a.Connect(persistent("queue", 3600)).Messages(owed, 4*patience) {
		if string(m.Payload) != strconv.Itoa(i) {
			t.Fatalf("queued message %d is %q", i, m.Payload)
		}
	}
	for _, n := range c.Nodes {
		setup.Must(t, os.Remove(ballast(n)))
	}
	first, gaps := readBulk(a.Connect(persistent("paused", 3600)), 0, rounds*perRound)
	evicted := a.Metric("mqcluster_history_segments_evicted_total")
	t.Logf("%v segments were evicted, and the replay continued at message %d of %d", evicted, first, rounds*perRound)
	if gaps != 1 || evicted == 0 {
		t.Errorf("the paused replay has %d gaps, want 1", gaps)
	}
	says(t, a.CLI("status"), "too small for the history")
}

func TestHistoryScheduledBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		v := newVault(t)
		dir := filepath.Join(v.dir, "scheduled")
		c := NewCluster(t, Options{Nodes: 1, Flags: []string{"--backup.directory", dir, "--backup.recipient", v.recipient, "--backup.history=true"}})
		n := c.Nodes[0]
		find := func(pattern string, count int) (files []string) {
			await(t, patience, func() bool { files, _ = filepath.Glob(filepath.Join(dir, pattern)); return len(files) == count },
				func() string { return fmt.Sprintf("%s matches %v, want %d files", pattern, files, count) })
			return files
		}
		find("*history/*.segments", 1)
		n.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		n.allowReplay()
		publishBulk(n.Connect(clean("pub")), 0, 13)
		awaitSegments(t, 3, n)
		n.Stop()
		if err := os.Remove(find("*.mqb", 1)[0]); err != nil { // makes the next backup due
			t.Fatal(err)
		}
		n.Restart()
		find("*history/*/*.sst.age", 3)
		restored := v.restore(find("*.mqb", 1)[0], "--history", find("*history", 1)[0])
		if first, gaps := replayBulk(restored.Nodes[0], 12); first != 0 || gaps != 0 {
			t.Errorf("the replay starts at %d and has %d gaps", first, gaps)
		}
	})
}
