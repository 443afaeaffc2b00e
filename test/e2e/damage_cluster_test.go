//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// rebuildWaiting is what a node logs while it cannot be rebuilt because the others have no quorum.
// A node that only waits for a snapshot logs another line, and must not need a node that is down.
const rebuildWaiting = "the rebuild is waiting for the other nodes"

// statusInterval is the pause between checks that involve all nodes.
const statusInterval = 100 * time.Millisecond

var (
	// quickFailover shortens leases and password checks. With a shorter heartbeat, a busy machine loses its leaders.
	quickFailover = slices.Concat([]string{"--raft.lease", "2s"}, harness.CheapHashes)
	// frequentSnapshots also keeps so little of the log that a node which is behind needs a snapshot.
	frequentSnapshots = []string{
		"--raft.snapshot-threshold", "64", "--raft.snapshot-interval", "100ms", "--raft.trailing-logs", "10",
	}
)

// newDamageCluster starts a cluster whose nodes may rebuild themselves.
func newDamageCluster(t *testing.T, nodes int, flags ...string) *harness.Cluster {
	t.Helper()
	return harness.NewCluster(t, harness.Options{Nodes: nodes, Rebuilds: true, Flags: slices.Concat(quickFailover, flags)})
}

// others returns all nodes except the given ones.
func others(c *harness.Cluster, except ...*harness.Node) []*harness.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *harness.Node) bool { return slices.Contains(except, n) })
}

func serving(n *harness.Node) bool { return n.CheckReady() == nil }

// logLine returns the last line of the server log that contains the text, or "" if there is none.
func logLine(n *harness.Node, text string) string {
	for _, line := range slices.Backward(strings.Split(n.Log(), "\n")) {
		if strings.Contains(line, text) {
			return line
		}
	}
	return ""
}

func awaitAllVote(c *harness.Cluster) {
	c.T.Helper()
	setup.Must(c.T, poll.UntilNil(harness.Patience, statusInterval, c.CheckAllVote))
}

// findAlarm looks for an alarm about a node in the status at n. The error says what is there instead.
func findAlarm(n *harness.Node, kind string, about *harness.Node) (harness.StatusAlarm, error) {
	status, err := n.SocketStatus()
	if err != nil {
		return harness.StatusAlarm{}, err
	}
	for _, alarm := range status.Alarms {
		if alarm.Kind == kind && alarm.Node == about.ID {
			return alarm, nil
		}
	}
	return harness.StatusAlarm{}, fmt.Errorf("node %s shows no alarm %s about %s, but %+v", n.ID, kind, about.ID, status.Alarms)
}

// awaitAlarmAbout waits until the status at n has the alarm. The node that it is about must keep running.
func awaitAlarmAbout(n *harness.Node, kind string, about *harness.Node) (alarm harness.StatusAlarm) {
	n.T.Helper()
	err := poll.UntilNil(2*harness.Patience, statusInterval, func() (err error) {
		setup.Must(n.T, about.ExitError())
		alarm, err = findAlarm(n, kind, about)
		return err
	})
	setup.Must(n.T, err)
	return alarm
}

// awaitRebuiltFromPeers waits until the node reports that it was rebuilt with the data of other nodes.
func awaitRebuiltFromPeers(n *harness.Node) {
	n.T.Helper()
	harness.Says(n.T, awaitAlarmAbout(n, "node_rebuilt", n).Text, "was rebuilt from its peers")
}
