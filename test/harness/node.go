//go:build linux

package harness

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Node is one node of a Cluster, running or not. Under inprocess.Test its process is simulated.
type Node struct {
	*localcluster.Node
	ID         string // its Name; change both with Rename
	TLS, Plain string // the addresses for clients
	Disk       *Disk  // with Options.Disks

	T       *testing.T
	Cluster *Cluster
	wall    string // file, with Options.Wall
	Paused  bool
}

// Rename gives a node that has not joined yet another name.
func (n *Node) Rename(id string) { n.ID, n.Name = id, id }

// AllFlags are all that a test needs to run init, join or restore for the node itself.
func (n *Node) AllFlags(extra []string) []string { return n.BareFlags(n.Settings(extra)...) }

// BareFlags are the flags of a node without its listeners, and those given.
func (n *Node) BareFlags(more ...string) []string {
	return slices.Concat([]string{"--data-dir", n.Dir}, n.Flags(), more)
}

// Settings are the usual listeners and the extra flags. The clients of these tests have
// no balancer that would have to notice a drain; of flags that come twice the later one counts.
func (n *Node) Settings(extra []string) []string {
	if more := n.Cluster.Options.Listeners; more != nil {
		for _, l := range more(n) {
			extra = append([]string{"--listener", l}, extra...)
		}
	}
	if inprocess.Of(n.T) != nil { // A hash takes no virtual time, so its cost shows nothing.
		extra = slices.Concat(CheapHashes, extra)
	}
	return append([]string{
		"--drain.delay", "0s", "--listener", "tls,address=" + n.TLS + n.Cluster.Options.TLS,
		"--listener", "tcp,allow_plaintext=true,allow_anonymous=true,address=" + n.Plain,
	}, extra...)
}

// Start starts the process and returns at once; WaitReady waits for it.
func (n *Node) Start() {
	n.T.Helper()
	if n.Running() {
		n.T.Fatalf("node %s is started while it runs", n.ID)
	}
	n.Paused = false
	setup.Must(n.T, n.Node.Start())
}

// PID is the process id, 0 if the node does not run.
func (n *Node) PID() int { return n.Process().PID() }

// Running reports whether the process is there, paused or not.
func (n *Node) Running() bool { return n.Process().Running() }

func (n *Node) Signal(s syscall.Signal) {
	n.T.Helper()
	if !n.Running() {
		n.T.Fatalf("node %s does not run and cannot be sent %v", n.ID, s)
	}
	if err := n.Process().Signal(s); err != nil {
		n.T.Fatalf("node %s: %v: %v", n.ID, s, err)
	}
}

// Kill is kill -9; it returns when the process is gone.
func (n *Node) Kill() {
	n.T.Helper()
	n.Signal(syscall.SIGKILL)
	<-n.Process().Exited()
	n.Forget()
}

// Forget drops a process that has ended.
func (n *Node) Forget() { n.Node.Kill() }

// Stop is SIGTERM; it returns when the process has ended by itself.
func (n *Node) Stop() {
	n.T.Helper()
	n.Signal(syscall.SIGTERM)
	n.AwaitExit(Patience)
}

// AwaitExit waits until the process has ended, with code 0.
func (n *Node) AwaitExit(limit time.Duration) {
	n.T.Helper()
	select {
	case <-n.Process().Exited():
	case <-time.After(limit):
		n.T.Fatalf("node %s did not end within %v", n.ID, limit)
	}
	if n.Process().ExitCode() != 0 {
		n.T.Errorf("node %s ended with %s", n.ID, n.Process().State())
	}
	n.Forget()
}

// Pause is SIGSTOP: the node hangs and its connections stay.
func (n *Node) Pause() {
	n.T.Helper()
	n.Signal(syscall.SIGSTOP)
	AwaitStopped(n.T, n.Process().PID())
	n.Paused = true
}

// AwaitStopped waits until a signal has stopped or killed every thread of a process, which can take a while
// on a busy machine. A thread that waits for a disk (D) stops before it computes again.
func AwaitStopped(t *testing.T, pid int) {
	t.Helper()
	Await(t, Patience, func() bool {
		tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		if err != nil || len(tasks) == 0 {
			return false
		}
		for _, task := range tasks {
			stat, err := os.ReadFile(task)
			if _, rest, ok := strings.Cut(string(stat), ") "); err == nil && (!ok || !strings.ContainsRune("TDZX", rune(rest[0]))) {
				return false
			}
		}
		return true
	}, func() string { return fmt.Sprintf("process %d does not stop", pid) })
}

// Resume is SIGCONT.
func (n *Node) Resume() {
	n.T.Helper()
	n.Signal(syscall.SIGCONT)
	n.Paused = false
}

// Restart stops the node if it runs, starts it and waits until it is ready.
func (n *Node) Restart() {
	n.T.Helper()
	if n.Running() {
		n.Stop()
	}
	n.Start()
	n.WaitReady(Patience)
}

// Ready asks /readyz and returns its code, 0 if nobody answered.
func (n *Node) Ready() (code int, body string) { return n.ask("/readyz") }

// HealthCode returns the code of a path at the health listener, 0 if nobody answered.
func (n *Node) HealthCode(path string) int {
	code, _ := n.ask(path)
	return code
}

func (n *Node) ask(path string) (code int, body string) {
	client := HTTPClient(n.T, nil)
	client.Timeout = time.Second
	r, err := client.Get("http://" + n.Health + path)
	if err != nil {
		return 0, err.Error()
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(r.Body, 4096))
	return r.StatusCode, strings.TrimSpace(string(text))
}

// WaitReady waits until /readyz says 200. One exclusion does not count towards the limit.
func (n *Node) WaitReady(limit time.Duration) {
	n.T.Helper()
	n.awaitReadyz(limit, "ready", IsReadyOrExcluded)
	n.WaitReadyz(http.StatusOK, ExclusionTime+limit)
}

// IsReadyOrExcluded reports whether an answer of /readyz says that the node is ready, or that the leader has excluded it.
func IsReadyOrExcluded(code int, body string) bool {
	return code == http.StatusOK || strings.Contains(body, "much slower than the others")
}

// WaitReadyz waits until /readyz answers with the code and returns how long that
// took.
func (n *Node) WaitReadyz(code int, limit time.Duration) time.Duration {
	n.T.Helper()
	return n.awaitReadyz(limit, fmt.Sprint(code), func(got int, _ string) bool { return got == code })
}

func (n *Node) awaitReadyz(limit time.Duration, want string, is func(code int, body string) bool) time.Duration {
	n.T.Helper()
	var last int
	var body string
	return Await(n.T, limit, func() bool {
		if !n.Running() {
			n.T.Fatalf("node %s has ended", n.ID)
		}
		last, body = n.Ready()
		return is(last, body)
	}, func() string { return fmt.Sprintf("node %s: /readyz says %d (%s), not %s", n.ID, last, body, want) })
}

// Metric returns the value of a metric without labels, or the sum over labels.
func (n *Node) Metric(name string) float64 {
	n.T.Helper()
	r, err := HTTPClient(n.T, nil).Get("http://" + n.Health + "/metrics")
	if err != nil {
		n.T.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		n.T.Fatal(err)
	}
	return localcluster.ParseMetrics(string(text))[name]
}

// CLI runs a command for this node and fails the test if it fails.
func (n *Node) CLI(args ...string) string {
	n.T.Helper()
	out, err := n.TryCLI("", args...)
	if err != nil {
		n.T.Fatalf("mqcluster %s: %v", strings.Join(args, " "), err)
	}
	return out
}

// TryCLI runs a command and returns its standard output. The error has its standard error.
func (n *Node) TryCLI(stdin string, args ...string) (string, error) {
	return n.Command(stdin, append(args, "--data-dir", n.Dir)...)
}

// Status and Member are the part of status -o json that the tests read.
type (
	Status = localcluster.Status
	Member = localcluster.Member
)

// Status asks the node for the cluster as it sees it.
func (n *Node) Status() (Status, error) {
	return n.Node.Status(inprocess.Context(n.T))
}

func (n *Node) Path(elem ...string) string {
	return filepath.Join(append([]string{n.Dir}, elem...)...)
}

// Await polls a condition until it holds and returns how long that took; after
// limit the test fails with what it says.
func Await(t *testing.T, limit time.Duration, is func() bool, says func() string) time.Duration {
	t.Helper()
	start := time.Now()
	// On virtual time a check is the only cost of waiting, so a long wait checks less often.
	virtual := inprocess.Of(t) != nil
	check := func() bool {
		met := is()
		if !met && virtual {
			time.Sleep(time.Since(start) / 10)
		}
		return met
	}
	if !poll.Until(limit, 20*time.Millisecond, check) {
		t.Fatalf("after %v: %s", limit, says())
	}
	return time.Since(start)
}
