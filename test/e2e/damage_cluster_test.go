//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// rebuildWaiting is what a node logs while it cannot be rebuilt because the others have no quorum.
// A node that only waits for a snapshot logs another line, and must not need a node that is down.
const rebuildWaiting = "the rebuild is waiting for the other nodes"

// statusInterval is the pause between checks that involve all nodes.
const statusInterval = 100 * time.Millisecond

var (
	// quickFailover shortens leases and password checks. With a shorter heartbeat, a busy machine loses its leaders.
	quickFailover = slices.Concat([]string{"--raft.lease", "2s"}, cheap)
	// frequentSnapshots also keeps so little of the log that a node which is behind needs a snapshot.
	frequentSnapshots = []string{
		"--raft.snapshot-threshold", "64", "--raft.snapshot-interval", "100ms", "--raft.trailing-logs", "10",
	}
)

// newDamageCluster starts a cluster whose nodes may rebuild themselves.
func newDamageCluster(t *testing.T, nodes int, flags ...string) *Cluster {
	t.Helper()
	return NewCluster(t, Options{Nodes: nodes, Rebuilds: true, Flags: slices.Concat(quickFailover, flags)})
}

// others returns all nodes except the given ones.
func (c *Cluster) others(except ...*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return slices.Contains(except, n) })
}

// killAll kills every node, as a power cut would.
func (c *Cluster) killAll() {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// startAll starts every node, and does not wait until they are ready.
func (c *Cluster) startAll() {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
}

// checkReady passes if /readyz says that the node accepts clients.
func (n *Node) checkReady() error {
	if code, body := n.Ready(); code != http.StatusOK {
		return fmt.Errorf("/readyz of node %s says %d %s", n.ID, code, body)
	}
	return nil
}

func (n *Node) serving() bool { return n.checkReady() == nil }

// logLine returns the last line of the server log that contains the text, or "" if there is none.
func (n *Node) logLine(text string) string {
	for _, line := range slices.Backward(strings.Split(n.Log(), "\n")) {
		if strings.Contains(line, text) {
			return line
		}
	}
	return ""
}

// statusAlarm is the part of an alarm in status -o json that the tests read.
type statusAlarm struct{ Level, Kind, Node, Text string }

// alarmStatus is a Status with its alarms.
type alarmStatus struct {
	Status
	Alarms []statusAlarm
}

func (n *Node) socketStatus() (status alarmStatus, err error) {
	err = n.DecodeStatus(inprocess.Context(n.t), &status)
	return status, err
}

// checkAllVote passes if every node that has been added is ready and votes.
func (c *Cluster) checkAllVote() error {
	for _, n := range c.Nodes {
		if err := n.checkReady(); err != nil {
			return err
		}
	}
	if status, err := c.Nodes[0].socketStatus(); err != nil || status.Voters() != len(c.Nodes) {
		return fmt.Errorf("not all nodes vote: %+v, error %v", status, err)
	}
	return nil
}

func (c *Cluster) awaitAllVote() {
	c.t.Helper()
	setup.Must(c.t, poll.UntilNil(patience, statusInterval, c.checkAllVote))
}

// findAlarm looks for an alarm about a node in the status at n. The error says what is there instead.
func (n *Node) findAlarm(kind string, about *Node) (statusAlarm, error) {
	status, err := n.socketStatus()
	if err != nil {
		return statusAlarm{}, err
	}
	for _, alarm := range status.Alarms {
		if alarm.Kind == kind && alarm.Node == about.ID {
			return alarm, nil
		}
	}
	return statusAlarm{}, fmt.Errorf("node %s shows no alarm %s about %s, but %+v", n.ID, kind, about.ID, status.Alarms)
}

// awaitAlarmAbout waits until the status at n has the alarm. The node that it is about must keep running.
func (n *Node) awaitAlarmAbout(kind string, about *Node) (alarm statusAlarm) {
	n.t.Helper()
	err := poll.UntilNil(2*patience, statusInterval, func() (err error) {
		setup.Must(n.t, about.ExitError())
		alarm, err = n.findAlarm(kind, about)
		return err
	})
	setup.Must(n.t, err)
	return alarm
}

// awaitRebuiltFromPeers waits until the node reports that it was rebuilt with the data of other nodes.
func (n *Node) awaitRebuiltFromPeers() {
	n.t.Helper()
	says(n.t, n.awaitAlarmAbout("node_rebuilt", n).Text, "was rebuilt from its peers")
}
