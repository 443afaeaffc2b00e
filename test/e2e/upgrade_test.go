//go:build linux

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

func TestUpgradeFromLastRelease(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, lastRelease, "64"), feature{"snapshots", upgradeSnapshots}, feature{"rollback", upgradeRollback})
}

func TestUpgradeUnderLoad(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, lastRelease, "500"), feature{"messages", upgradeMessages}, feature{"postgres", upgradePostgres})
}

// A node may have crashed before its upgrade, and so have little or nothing of its state on disk. A new node may join meanwhile.
func TestUpgradeOfCrashedAndNewNodes(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Program: buildOf(t, lastRelease)})
	d := writeDataset(c.Nodes[0], "before", 5)
	crashed := c.Followers()[0]
	crashed.Kill()
	crashed.Program = ""
	crashed.Restart()
	joinWithThisProgram(c).WaitReady(harness.Patience)
	crashed.CLI("verify")
	d.check(crashed)
}

// joinWithThisProgram adds a node that runs this program to a cluster of a release, and starts it.
func joinWithThisProgram(c *harness.Cluster) *harness.Node {
	c.T.Helper()
	token := c.Leader().Token(1)
	n := c.Add()
	n.Program = ""
	c.Must(c.Join(n, token))
	n.Start()
	return n
}

// A feature is a subtest of a rolling upgrade. It starts while all nodes run the release.
type feature struct {
	name string
	test func(t *testing.T, u *rollingUpgrade)
}

// These are the steps of upgrading one node.
const (
	aboutToStop = iota
	nodeStopped
	nodeUpgraded
	stepsPerNode
)

// A rollingUpgrade is one feature's view of a rolling upgrade.
type rollingUpgrade struct {
	*harness.Cluster
	resume chan struct{}
	// paused receives the step that the subtest waits for, and is closed when the subtest ends.
	paused  chan int
	awaited int
}

// runUpgrade upgrades the nodes in order, and runs the features as subtests alongside. They take turns in the given
// order, so only one uses the cluster at a time, but each must use names and topics of its own.
func runUpgrade(c *harness.Cluster, features ...feature) {
	t := c.T
	var waiting []*rollingUpgrade
	awaitPause := func(u *rollingUpgrade) {
		var running bool
		u.awaited, running = <-u.paused
		if c.In(t); !running {
			waiting = slices.DeleteFunc(slices.Clone(waiting), func(other *rollingUpgrade) bool { return other == u })
		}
	}
	defer func() { // Subtests must end before their parent, also if the upgrade fails.
		for _, u := range waiting {
			close(u.resume)
			awaitPause(u)
		}
	}()
	c.In(t) // Its cleanup runs last, and so leaves the cluster with this test.
	for _, f := range features {
		u := &rollingUpgrade{Cluster: c, resume: make(chan struct{}), paused: make(chan int)}
		waiting = append(waiting, u)
		go func() {
			defer close(u.paused)
			t.Run(f.name, func(t *testing.T) { c.In(t); f.test(t, u) })
		}()
		awaitPause(u)
	}
	reach := func(step, node int) {
		for _, u := range waiting {
			if u.awaited == node*stepsPerNode+step {
				u.resume <- struct{}{}
				awaitPause(u)
			}
		}
	}
	last := c.Nodes[len(c.Nodes)-1]
	for i, n := range c.Nodes {
		reach(aboutToStop, i)
		n.Stop()
		reach(nodeStopped, i)
		n.Program = ""
		n.Restart()
		if c.WaitWhole(); n == last {
			awaitNewestLevel(n)
		} else {
			last.CLI("verify") // Both versions compare the states.
		}
		n.CLI("verify")
		reach(nodeUpgraded, i)
	}
	last.CLI("verify")
}

// await lets the upgrade and the other features run until the node with this index reaches a step, and returns the node.
func (u *rollingUpgrade) await(step, node int) *harness.Node {
	t := u.T
	u.paused <- node*stepsPerNode + step
	_, reached := <-u.resume
	if u.In(t); !reached {
		t.Fatalf("the upgrade did not reach step %d of node %d", step, node)
	}
	return u.Nodes[node]
}

// awaitNewestLevel waits until every member has announced the feature level of this node's program.
func awaitNewestLevel(n *harness.Node) {
	n.T.Helper()
	type level struct {
		Level int `json:"feature_level"`
	}
	var status struct {
		level
		Members []level
	}
	harness.Await(n.T, harness.Patience, func() bool {
		n.DecodeCLI(&status, "status")
		return status.Level > 0 && !slices.ContainsFunc(status.Members, func(m level) bool { return m != status.level })
	}, func() string { return fmt.Sprintf("the feature levels are %+v", status) })
}

// upgradeRollback finds a rollback permitted until the last node is upgraded. After that, the release can neither
// serve nor join.
func upgradeRollback(t *testing.T, u *rollingUpgrade) {
	release := u.Nodes[0].Program
	check := []string{"upgrade", "--check", "--to", release}
	out, _ := u.await(nodeUpgraded, 1).TryCLI("", check...)
	harness.Says(t, out, "going back is possible")

	first, last := u.Nodes[0], u.await(nodeUpgraded, 2)
	last.RefusesCLI(check, "failed checks: feature level")
	last.Stop()
	last.Program = release
	last.Start()
	first.AwaitStatus("the alarm", harness.HasAlarm("version_too_old", last.ID))
	if code, _ := last.Ready(); code != 503 {
		t.Errorf("/readyz of the old node says %d", code)
	}
	last.Kill()
	last.Program = ""
	last.Restart()
	u.WaitWhole()

	joiner := u.Add()
	token := strings.TrimSpace(first.CLI("token", "create", "--quiet"))
	refusal, _ := exec.CommandContext(t.Context(), release, append([]string{"join", first.Advertise, "--token", token}, joiner.AllFlags(nil)...)...).CombinedOutput()
	harness.Says(t, string(refusal), "too old for this cluster")
}

// upgradeSnapshots has a released leader send a snapshot to this program, and this program send one to a released follower.
func upgradeSnapshots(t *testing.T, u *rollingUpgrade) {
	catchUp := func(n *harness.Node, name string, restart func()) {
		// Until the stopped node's lease expires, a change reports that it is not applied there.
		harness.Await(t, harness.Patience, func() bool {
			_, err := u.Leader().TryCLI("", "setting", "set", "queue.max_messages", "4321")
			return err == nil
		}, func() string { return "changes still wait for " + n.ID })
		d := writeDataset(u.Leader(), name, 60)
		snapshotEverything(u.Cluster)
		logged := len(n.Log())
		restart()
		harness.Says(t, n.Log()[logged:], "Installed remote snapshot")
		n.Kill() // What it received must also open from its disk.
		n.Restart()
		u.WaitWhole()
		n.CLI("verify")
		d.check(n)
	}
	catchUp(u.await(nodeStopped, 0), "old-to-new", func() { u.await(nodeUpgraded, 0) })
	last := u.await(aboutToStop, 2)
	last.Stop()
	catchUp(last, "new-to-old", func() { last.Restart(); u.WaitWhole() })
	harness.Says(t, last.CLI("status"), "2 different versions")
}

// upgradePostgres has a connector write each message once through the upgrade. Afterwards its table takes the mapped
// rows of a second connector.
func upgradePostgres(t *testing.T, u *rollingUpgrade) {
	const each = 2000
	d := startPostgres(t, u.Cluster)
	u.SetConnector("rows", "from: [rows/#]\n%s  columns: {n: payload.n integer}", d.section(d.address, "messages"))
	publish := func(n *harness.Node, round int) {
		harness.ConnectPublisher(t, n.Plain).PubMany(round*each, (round+1)*each, func(i int) (string, string) {
			return "rows/a", fmt.Sprintf(`{"n":%d,"v":[1,"2,5"]}`, i)
		})
	}
	for i := range u.Nodes {
		u.await(aboutToStop, i)
		publish(u.Nodes[(i+1)%3], i)
	}
	u.await(nodeUpgraded, 2)
	d.psql("ALTER TABLE messages ADD v real")
	u.SetConnector("values", "from: [rows/#]\nmap: {each: payload.v, fields: {v: item}}\n%s", d.section(d.address, "messages"))
	publish(u.Nodes[0], 3)
	u.AwaitDrained("rows")
	u.AwaitDrained("values")
	d.wants("SELECT count(n), count(DISTINCT n), count(v), sum(v) FROM messages", fmt.Sprintf("%d|%[1]d|%d|%d", 4*each, 2*each, 7*each/2))
}
