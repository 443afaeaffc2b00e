//go:build linux

package e2e

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
)

// These tests cover the clusters that are too old for a rolling upgrade, and the risks that ADR 28 lists.

const (
	upgradeAdvice = "upgrade to 0.6.0 first, or stop all nodes and start them with the new version"
	awaitsMembers = "serves clients only once these members have started with this version"
)

// checkUpgrade runs upgrade --check with this program against a node of any release.
func checkUpgrade(n *harness.Node) (string, error) {
	own := n.Program
	defer func() { n.Program = own }()
	n.Program = harness.Program
	return n.TryCLI("", "upgrade", "--check", "--to", harness.Program)
}

func wantUpgradeRefused(n *harness.Node, words ...string) {
	n.T.Helper()
	out, err := checkUpgrade(n)
	if err == nil {
		n.T.Fatalf("the check permits a rolling upgrade:\n%s", out)
	}
	harness.Says(n.T, out+err.Error(), append(words, upgradeAdvice)...)
}

// wantHeldBack waits until a node explains that it is held back by its old data, and checks that it serves nobody.
func wantHeldBack(n *harness.Node, words ...string) {
	t := n.T
	t.Helper()
	var code int
	var body string
	lacks := func(word string) bool { return !strings.Contains(body, word) }
	harness.Await(t, harness.Patience, func() bool {
		code, body = n.Ready()
		return code == http.StatusServiceUnavailable && !slices.ContainsFunc(append(words, awaitsMembers), lacks)
	}, func() string { return n.ID + " says " + body })
	if _, ack, err := n.TryConnect(harness.Clean("too-early")); err == nil && ack.Reason == 0 {
		t.Errorf("%s has accepted a client", n.ID)
	}
}

func restartWith(n *harness.Node, program string) {
	n.T.Helper()
	n.Stop()
	n.Program = program
	n.Restart()
	n.Cluster.WaitWhole()
}

// The check refuses. A node that is upgraded anyway stays apart, the others go on, and the node can be put back.
func TestOlderReleasesRefuseARollingUpgrade(t *testing.T) {
	forOlderReleases(t, func(t *testing.T, release string) {
		c := releasedCluster(t, release, "64")
		before := writeDataset(c.Nodes[0], "before", 5)
		snapshotEverything(c)
		n, leader := c.Followers()[0], c.Leader()
		wantUpgradeRefused(n)

		n.Stop()
		n.Program = ""
		n.Start()
		wantHeldBack(n, leader.ID, "put this node's old version back")
		harness.AwaitLog(t, n, "talks only to nodes of its own version")
		const lastIndex = "mqcluster_consensus_last_index"
		index := n.Metric(lastIndex)
		leader.Connect(harness.Clean("meanwhile")).Pub("meanwhile", 1, true, "x")
		if now := n.Metric(lastIndex); now != index || index == 0 {
			t.Errorf("the upgraded node's log went from %v to %v", index, now)
		}

		restartWith(n, leader.Program)
		before.check(n)
		harness.AwaitRetained(t, n, "meanwhile", 1)
	})
}

// A new node that joins such a cluster gets neither a lease nor a vote.
func TestOlderReleasesNewNode(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, fifthRelease)})
	n := joinWithThisProgram(c)
	wantHeldBack(n, c.Nodes[0].ID)
	harness.AwaitLog(t, c.Leader(), "the peer offered no mesh protocol")
	var status api.Status
	c.Leader().DecodeCLI(&status, "status")
	i := slices.IndexFunc(status.Members, func(m api.Member) bool { return m.Node == n.ID })
	if i < 0 || status.Members[i].Lease > 0 || status.Members[i].Votes() {
		t.Errorf("the members are %+v", status.Members)
	}
}

// All nodes are stopped, and one never returns. The others wait for it until it is removed.
func TestOlderReleasesLostMember(t *testing.T) {
	forOlderReleases(t, func(t *testing.T, release string) {
		c := releasedCluster(t, release, "500")
		d := writeDataset(c.Nodes[0], "before", 5)
		c.KillAll()
		left, lost := c.Nodes[:2], c.Nodes[2]
		for _, n := range left {
			n.Program = ""
			n.Start()
		}
		for _, n := range left {
			wantHeldBack(n, "this version: "+lost.ID+";")
		}
		left[0].RefusesCLI([]string{"setting", "set", "queue.max_messages", "4321"}, lost.ID, "upgrade every node first")
		harness.NewVault(t).Take(left[0], "waiting.mqb")
		left[0].CLI("leave", lost.ID, "--force")
		for _, n := range left {
			n.WaitReady(harness.Patience)
		}
		left[0].CLI("verify")
		d.check(left[1])
	})
}

// A member that still runs its old version counts as down for the upgraded ones, but is not removed without force.
// Until then, all can go back.
func TestOlderReleasesRunningMember(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, fifthRelease)})
	d := writeDataset(c.Nodes[0], "before", 5)
	upgraded, old := c.Nodes[:2], c.Nodes[2]
	startWith := func(program string) {
		for _, n := range upgraded {
			n.Stop()
			n.Program = program
			n.Start()
		}
	}
	startWith("")
	wantHeldBack(upgraded[0], "this version: "+old.ID+";")
	harness.Await(t, harness.Patience, func() bool {
		_, err := upgraded[0].TryCLI("", "leave", old.ID)
		if err == nil {
			t.Fatal("the running member was removed")
		}
		return strings.Contains(err.Error(), "is running an old version")
	}, func() string { return "leave does not say that the member runs an old version" })

	startWith(old.Program)
	c.WaitWhole()
	old.CLI("verify")
	d.check(upgraded[0])
}

// Only one data directory of a crashed cluster is left.
func TestOlderReleasesRecover(t *testing.T) { forOlderReleases(t, testRecoverReleasedData) }

func TestRecoverReleasedData(t *testing.T) {
	t.Parallel()
	testRecoverReleasedData(t, lastRelease)
}

func testRecoverReleasedData(t *testing.T, release string) {
	c := releasedCluster(t, release, "500")
	early := writeDataset(c.Nodes[0], "in-snapshot", 5)
	snapshotEverything(c)
	late := writeDataset(c.Nodes[0], "in-log", 5)
	n := c.Leader()
	c.KillAll()
	n.Program = ""
	n.CLI("recover", "--yes")
	n.Restart()
	early.check(n)
	late.check(n)
}

// A cluster that runs the last release is still too old while it has a dead member of the release before.
func TestOlderReleasesDeadMember(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, fifthRelease)})
	left, dead := c.Nodes[:2], c.Nodes[2]
	for _, n := range left {
		restartWith(n, buildOf(t, lastRelease))
	}
	dead.Kill()
	left[0].AwaitStatus("the member is down", harness.HasAlarm("node_down", dead.ID))
	wantUpgradeRefused(left[0], "mqcluster leave "+dead.ID)

	left[0].CLI("leave", dead.ID, "--force")
	// The log of the new node begins below the minimum level.
	joinWithThisProgram(c).WaitReady(harness.Patience)
	c.WaitWhole()
	harness.Await(t, harness.Patience, func() bool {
		_, err := checkUpgrade(left[0])
		return err == nil
	}, func() string { return "the check still refuses a rolling upgrade" })
}

// A node's stored state is from just before its cluster reached the minimum level, as after a crash at that moment.
// Once upgraded, the node stays apart until a node of this release leads.
func TestOlderReleasesStateLeftBehind(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, fifthRelease)})
	behind, last := c.Nodes[0], c.Nodes[2]
	d := writeDataset(behind, "before", 5)
	for _, n := range c.Nodes[:2] {
		restartWith(n, buildOf(t, lastRelease))
	}
	behind.Stop()
	last.Stop()
	last.Program = buildOf(t, lastRelease)
	last.Restart()

	behind.Program = ""
	behind.Start()
	wantHeldBack(behind, last.ID)
	for _, n := range c.Nodes[1:] {
		n.Stop()
		n.Program = ""
		n.Restart()
	}
	c.WaitWhole()
	behind.CLI("verify")
	d.check(behind)
}
