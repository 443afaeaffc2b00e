//go:build linux

package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// forgottenPatience limits each step whose time grows with the backlog.
const forgottenPatience = time.Hour

// forgottenRun is a cluster with one forgotten session, and what was measured in it.
type forgottenRun struct {
	count, size int // of the queued messages

	join, backup, p50, p99 time.Duration
	// These are bytes of anonymous memory: of the node at rest, and its peak during the backup and the join.
	memory, peakMemory int64
	liveMemory         int64 // memory without garbage
}

// TestForgottenSession measures what the backlog of a forgotten session costs the rest of a cluster, and checks that a
// joined node and a backup have all of it. make proof NAME=forgotten runs it.
func TestForgottenSession(t *testing.T) {
	sizes := os.Getenv("FORGOTTEN_MB")
	if sizes == "" {
		t.Skip("FORGOTTEN_MB is not set")
	}
	size := harness.SizeFromEnv(t, "FORGOTTEN_PAYLOAD", 10_000)
	runs := []*forgottenRun{{size: size}}
	for text := range strings.SplitSeq(sizes, ",") {
		mb, err := strconv.Atoi(text)
		if err != nil || mb*1e6 < size {
			t.Fatalf("FORGOTTEN_MB is %q: write sizes such as 1000,10000", sizes)
		}
		runs = append(runs, &forgottenRun{count: mb * 1e6 / size, size: size})
	}
	for _, r := range runs {
		t.Run(fmt.Sprintf("%dMB", r.megabytes()), func(t *testing.T) {
			vault := harness.NewVault(t)
			// The first cluster is deleted with its subtest, which leaves its disk space to the restored one.
			if t.Run("measure", func(t *testing.T) { r.measure(t, vault) }) {
				r.checkBackup(t, vault)
			}
		})
	}
	if !t.Failed() {
		t.Log("\n" + forgottenTable(runs))
	}
}

func (r *forgottenRun) megabytes() int { return r.count * r.size / 1e6 }

func (r *forgottenRun) measure(t *testing.T, vault *harness.Vault) {
	c := harness.NewCluster(t, harness.Options{Nodes: 1, RealDisk: true})
	n := c.Nodes[0]
	// Any traffic fills the caches and leaves garbage, so the node without a backlog has had some too.
	n.LeaveSession("warm-up")
	n.PublishBulk(min(300e6/r.size, 300_000), r.size, "warm-up")
	n.CLI("session", "end", "warm-up")
	n.LeaveSession("forgotten")
	n.PublishBulk(r.count, r.size, "forgotten")
	settledWrites(n)

	r.p50, r.p99 = deviceLatency(n)
	r.memory, r.liveMemory = anonymousMemory(n.PID()), int64(n.Metric("mqcluster_node_memory_used_bytes"))
	pid := n.PID()
	peak := watchPeak(t, func() int64 { return anonymousMemory(pid) })
	began := time.Now()
	longCommand(t, "backup", filepath.Join(vault.Dir, "backup"), "--recipient", vault.Recipient, "--data-dir", n.Dir)
	r.backup, began = time.Since(began), time.Now()
	joined := c.Grow(1)[0]
	joined.WaitReady(forgottenPatience)
	r.join, r.peakMemory = time.Since(began), peak()
	if r.memory == 0 {
		t.Error("the memory of the node cannot be read")
	}
	r.checkBacklog(joined)
}

// anonymousMemory returns 0 for a process that has ended.
func anonymousMemory(pid int) int64 {
	usage, _ := process.UsageOf(pid)
	return usage.Own
}

// longCommand runs a command that may take longer than harness.Patience.
func longCommand(t *testing.T, args ...string) {
	t.Helper()
	var out bytes.Buffer
	if err := harness.Execute(t.Context(), t, harness.Program, nil, "", &out, &out, args); err != nil {
		t.Fatalf("%s: %v\n%s", args[0], err, &out)
	}
}

// deviceLatency measures how long a QoS 1 message takes to be acknowledged, and to reach a persistent session.
func deviceLatency(n *harness.Node) (p50, p99 time.Duration) {
	n.LeaveSession("device")
	device, err := harness.DialBulk(n, harness.Persistent("device", 86400))
	setup.Must(n.T, err)
	defer device.Close()
	sender, err := harness.DialBulk(n, harness.Clean("sender"))
	setup.Must(n.T, err)
	defer sender.Close()
	times, payload := make([]time.Duration, 3000), make([]byte, 100)
	for i := range times {
		began := time.Now()
		sender.Publish("device", i, payload)
		setup.Must(n.T, errors.Join(sender.Skip(1), device.Skip(1)))
		times[i] = time.Since(began)
	}
	slices.Sort(times)
	return times[len(times)/2], times[len(times)*99/100]
}

// checkBacklog resumes the session on n, and compares every message with what was published.
func (r *forgottenRun) checkBacklog(n *harness.Node) {
	c, err := harness.DialBulk(n, harness.Persistent("forgotten", 86400))
	setup.Must(n.T, err)
	defer c.Close()
	if !c.Present {
		n.T.Fatalf("node %s does not have the session", n.ID)
	}
	noise := harness.NewBulkNoise()
	for i := range r.count {
		p, err := c.Read()
		if err != nil || len(p.Payload) != r.size || binary.BigEndian.Uint32(p.Payload) != uint32(i) || !bytes.Equal(p.Payload[4:], noise.Rest(i, r.size)) {
			n.T.Fatalf("message %d of %d is missing or damaged on node %s: %v", i, r.count, n.ID, err)
		}
	}
}

func (r *forgottenRun) checkBackup(t *testing.T, vault *harness.Vault) {
	n := harness.EmptyCluster(t, harness.Options{RealDisk: true}).Add()
	n.Rename("restored")
	longCommand(t, append([]string{"restore", filepath.Join(vault.Dir, "backup"), "--key-file", vault.Key}, n.AllFlags(nil)...)...)
	n.Start()
	n.WaitReady(forgottenPatience)
	r.checkBacklog(n)
}

// forgottenTable compares the join and the backup with those of the previous size, and the rest with no backlog.
func forgottenTable(runs []*forgottenRun) string {
	var out strings.Builder
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "backlog\tjoin\tbackup\tmemory\tlive memory\tpeak memory\tp50\tp99")
	none := runs[0]
	for i, r := range runs {
		previous := runs[max(i-1, 0)]
		backlog := fmt.Sprintf("%d MB", r.megabytes())
		if previous.count > 0 {
			backlog += fmt.Sprintf(" (%.1fx)", float64(r.count)/float64(previous.count))
		}
		took := func(d, base, unit time.Duration) string {
			return fmt.Sprintf("%v (%.2fx)", d.Round(unit), float64(d)/float64(base))
		}
		held := func(n, base int64) string { return fmt.Sprintf("%d MiB (%.2fx)", n>>20, float64(n)/float64(base)) }
		fmt.Fprintln(w, strings.Join([]string{
			backlog, took(r.join, previous.join, time.Millisecond), took(r.backup, previous.backup, time.Millisecond),
			held(r.memory, none.memory), held(r.liveMemory, none.liveMemory), held(r.peakMemory, none.peakMemory),
			took(r.p50, none.p50, time.Microsecond), took(r.p99, none.p99, time.Microsecond),
		}, "\t"))
	}
	_ = w.Flush() // A strings.Builder does not fail.
	return out.String() + "The backlog, the join and the backup are compared with the previous row, and the others with the first."
}
