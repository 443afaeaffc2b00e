//go:build linux

package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const chaosHistory = "chaos"

// recordHistory starts a history that is so small that several segments a second are sealed and trimmed.
// It records only part of the load, so that other QoS 0 messages still bypass the Raft log.
func (l *crowd) recordHistory() {
	first := l.x.Nodes[0]
	first.CLI("setting", "set", "devices.max_bytes", "4MiB") // segments are sealed, but not trimmed
	l.x.run.RecordHistory(first, chaosHistory, "256KiB", "chaos/2/#", "chaos/rival/#", "few/#", "will/#")

	roam := func(c *transcript.SubscriberConfig) { c.Roam, c.Up, c.Away = true, 4*time.Second, 2*time.Second }
	sleep := func(c *transcript.SubscriberConfig) { c.Up, c.Away = time.Second, 15*time.Second } // a trim may overtake it
	byOffset := func(c *transcript.SubscriberConfig) { c.ByOffset = true }
	l.subscribe("replay-roaming", l.at(0, 5), 3600, harness.Subscriptions(transcript.ReplayFilter("earliest", "#"), 1), roam)
	l.subscribe("replay-clean", l.at(1, 4), 0, harness.Subscriptions(transcript.ReplayFilter("earliest", "chaos/2/1/#"), 1), roam, byOffset)
	l.subscribe("replay-late", l.at(2, 4), 3600, harness.Subscriptions(transcript.ReplayFilter("latest", "chaos/2/2/+"), 1), sleep)
}

// receiptClients has one subscriber of each kind.
func receiptClients() []string {
	return []string{"keep-0", "keep-old-1", "clean-0", "clean-1", "offline", "roaming", "one-at-a-time", "shared-1-0", "shared-1-3", "shared-2-1", "witness-0"}
}

// askReceipts asks about recent messages while the load continues, before they are trimmed.
func (l *crowd) askReceipts(since time.Duration) {
	l.x.T.Helper()
	clients, nodes := receiptClients(), l.x.Running()
	for _, i := range l.x.random.Perm(len(clients))[:3] {
		l.x.run.InspectReceipts(nodes[i%len(nodes)], clients[i], since.Round(time.Second).String())
	}
}

// inspect runs after the clients have left. One node first loses its segments, and has to fetch them.
func (l *crowd) inspect() {
	t, nodes := l.x.T, l.x.Running()
	t.Helper()
	nodes[0].AwaitIntactHistory()
	// A node whose disk was full may still lack segments. The one with the fewest has no last copy.
	const held, fetched = "mqcluster_history_segments", "mqcluster_history_segments_fetched_total"
	victim := slices.MinFunc(nodes, func(a, b *harness.Node) int { return cmp.Compare(a.Metric(held), b.Metric(held)) })
	before := victim.Metric(fetched)
	files, err := filepath.Glob(victim.Path("history", "*.sst"))
	setup.Must(t, err)
	for _, file := range files {
		if err := os.Remove(file); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		l.x.run.InspectHistory(n)
		for _, client := range []string{"device-0", "device-2", "rival", "bearer-1", "roaming"} {
			l.x.run.InspectTimeline(n, client)
		}
	}
	for i, client := range receiptClients() {
		l.x.run.InspectReceipts(nodes[i%len(nodes)], client, "2000-01-01")
	}
	victim.AwaitIntactHistory()
	if victim.Metric(fetched) == before {
		t.Errorf("%s lost %d segments and has fetched none", victim.ID, len(files))
	}
}
