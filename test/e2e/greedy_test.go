//go:build linux

package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// greedyRow is one way in which one peer can take too much of a node. The peer runs in a
// process of its own, see greedyPeer.
type greedyRow struct {
	name string
	run  greedyWay
	// quick: it is among those that run always.
	quick bool
	// settings are what an operator has set, as KEY VALUE.
	settings []string
}

// greedyRows are the ways that are known.
func greedyRows() []greedyRow {
	return []greedyRow{
		{name: "pages of the API not read", run: pagesNotRead},
		{name: "metrics not read", run: metricsNotRead, quick: true},
		{name: "idle connections at the health port", run: healthIdle},
		{name: "messages of 1 MB for an absent session", run: megabytesForAbsent, quick: true},
		{name: "filters of 60 kB", run: longFilters, quick: true},
		{name: "SCRAM begun and silent", run: scramSilent, settings: []string{"auth.scram on"}},
		{name: "tests of rules, hung up", run: ruleTests},
		{name: "PUBLISH without its last byte", run: lastByteMissing, quick: true},
		{name: "wills of 1 MB", run: fatWills, quick: true},
		{name: "subscribers that do not read", run: subscribersNotReading, quick: true},
		{name: "QoS 2 never released", run: neverReleased},
		{name: "client ids of 60 kB", run: longClientIDs},
		{name: "handshakes begun and silent", run: handshakesSilent},
		{name: "handshakes as fast as it goes", run: handshakesFast},
		{name: "small messages as fast as it goes", run: smallPublishes},
		{name: "wills of 240 kB", run: middlingWills},
		{name: "200,000 topics", run: distinctTopics},
		{name: "aliases of 65 kB", run: longAliases},
		{name: "50,000 retained messages with long topics", run: longRetained},
		{name: "subscriptions made and ended", run: subscribeFast},
		{name: "all retained messages again and again", run: retainedAgain},
		{name: "retained messages looked through in vain", run: retainedInVain},
		{name: "16,000 filters in a packet", run: manyFilters},
		{name: "small subscriptions in packets of 900 kB", run: paddedSubscribes},
		{name: "topics of 60 kB that are counted", run: topicsCounted},
		{name: "connections made and ended", run: connectsFast},
		{name: "one client id on many connections", run: takeovers},
		{name: "wrong passwords", run: wrongPasswords},
		{name: "WebSocket upgrades begun and silent", run: upgradesSilent},
		{name: "WebSocket frames bit by bit", run: framesSlow},
		{name: "lists of the API as fast as it goes", run: listsFast},
		{name: "metrics as fast as it goes", run: metricsFast},
		{name: "wrong tokens at the API", run: wrongTokens},
		{name: "streams of the API not read", run: streamsNotRead},
		{name: "20,000 shared groups", run: manyGroups},
		{name: "16,000 filters with wildcards", run: manyWildcards},
		{name: "user properties of 240 kB for an absent session", run: hugeProperties},
		{name: "2,000 sessions of one user", run: manySessions},
		{name: "wills published again and again", run: willsAtOnce},
		{name: "pings whose answers are not read", run: pingsNotRead},
		{name: "messages read and never acknowledged", run: neverAcknowledged},
		{name: "long listings of the API not read", run: listingsNotRead},
		{name: "messages of 4 MB for subscribers that do not read", run: imagesNotRead, quick: true},
	}
}

// greedyFor is how long a peer is greedy.
const greedyFor = 5 * time.Second

// TestGreedy is the table of greedy peers: beside each of them the node serves everybody
// else, within its memory. Some rows run always, all with E2E_LONG.
//
// Each row runs once, on a new node. Latency depends on the machine, so it is only reported.
func TestGreedy(t *testing.T) {
	for i, row := range greedyRows() {
		if !row.quick && !harness.Long() {
			continue
		}
		t.Run(row.name, func(t *testing.T) {
			n := newGreedyNode(t, row.settings...)
			memory := n.watchMemory()
			calm := n.startCalm(0)
			peer := n.startPeer(row, fmt.Sprintf("127.0.%d.1", 20+i))
			said, err := peer.wait(memory.much)
			if t.Log(said); err != nil {
				t.Error(err)
			}
			n.judge(calm, memory) // while the peer still holds what it has
			peer.end()
			n.probe()
		})
	}
}

// greedyMemory excludes mapped files, which the kernel drops when it needs the space.
const greedyMemory = 512 << 20

// judge stops the calm clients and the memory watch. It fails the test for a crash, a panic, a
// failed probe, a lost message, a new client that was not served, or a memory overrun.
func (n *greedyNode) judge(calm *calm, memory *memoryWatch) {
	n.T.Helper()
	probes := n.probe()
	late, newcomers := calm.stop()
	peak := memory.stop()
	if len(late) == 0 || len(newcomers) == 0 {
		n.T.Fatal("the run ended before the calm clients had started")
	}
	n.T.Logf("messages p50 %v p99 %v max %v; %d newcomers, the slowest %v; probes %v; %v", ms(late[len(late)/2]), ms(late[len(late)*99/100]),
		ms(late[len(late)-1]), len(newcomers), ms(newcomers[len(newcomers)-1].took), ms(probes), peak)
	if lost := calm.missing(); lost > 0 {
		n.T.Errorf("%d of %d messages between calm clients were lost", lost, len(late))
	}
	if failed := slices.DeleteFunc(slices.Clone(newcomers), func(c newcomer) bool { return c.err == nil }); len(failed) > 0 {
		n.T.Errorf("%d of %d new clients were not served, for example: %v", len(failed), len(newcomers), failed[0].err)
	}
	if peak.anon >= greedyMemory {
		n.T.Errorf("the node took %v", peak)
	}
}

// probe fails the test unless the node is healthy, and returns how long the probes took.
func (n *greedyNode) probe() time.Duration {
	n.T.Helper()
	start := time.Now()
	for _, fault := range n.wellbeing() {
		n.T.Error(fault)
	}
	return time.Since(start)
}

func ms(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }

// memoryUse is what a process has in memory.
type memoryUse struct {
	all  int // bytes; with what the kernel keeps for it of mapped files
	anon int // of them the process's own
}

func (m memoryUse) String() string {
	return fmt.Sprintf("%d MiB of memory (%d MiB without mapped files)", m.all>>20, m.anon>>20)
}

// memoryOf reads what a process uses.
func memoryOf(pid int) (m memoryUse) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return m // it has ended, which others notice
	}
	for line := range strings.Lines(string(text)) {
		var kib int
		if n, _ := fmt.Sscanf(line, "VmRSS: %d kB", &kib); n == 1 {
			m.all = kib << 10
		}
		if n, _ := fmt.Sscanf(line, "RssAnon: %d kB", &kib); n == 1 {
			m.anon = kib << 10
		}
	}
	return m
}

// memoryWatch follows the memory of a node.
type memoryWatch struct {
	// much is closed when the node takes so much that the machine would suffer.
	much chan struct{}
	quit chan struct{}
	peak chan memoryUse
}

func (n *greedyNode) watchMemory() *memoryWatch {
	w := &memoryWatch{make(chan struct{}), make(chan struct{}), make(chan memoryUse, 1)}
	pid := n.PID()
	go func() {
		var peak memoryUse
		defer func() { w.peak <- peak }()
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for much := false; ; {
			now := memoryOf(pid)
			peak.all, peak.anon = max(peak.all, now.all), max(peak.anon, now.anon)
			if !much && now.anon > greedyMemory*3/2 {
				much = true
				close(w.much)
			}
			select {
			case <-tick.C:
			case <-w.quit:
				return
			}
		}
	}()
	return w
}

// stop returns the most that there was.
func (w *memoryWatch) stop() memoryUse {
	close(w.quit)
	return <-w.peak
}
