//go:build linux

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestUpgradeFromSecondRelease(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, secondRelease, "500"),
		feature{"history", upgradeHistory},
		feature{"postgres", upgradePostgres},
		feature{"connector_queue", upgradeConnectorQueue},
		feature{"integrations", upgradeIntegrations},
		feature{"bans", upgradeBans},
	)
}

func TestUpgradeFromThirdRelease(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, thirdRelease, "64"),
		feature{"units", upgradeUnits},
		feature{"pools", upgradePools},
		feature{"generated_passwords", upgradeGeneratedPasswords},
		feature{"sparkplug", upgradeSparkplug},
		feature{"refusals", upgradeRefusals},
		feature{"tenants", upgradeTenants},
		feature{"ca_rotation", upgradeCARotation}, // It is last, because it retires the CA that clients trust.
	)
}

func TestUpgradeFromFourthRelease(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, fourthRelease, "64"), feature{"snapshots", upgradeSnapshots}, feature{"rollback", upgradeRollback},
		feature{"aliases", upgradeAliases}, feature{"emqx", upgradeEMQX})
}

func TestUpgradeFromLastRelease(t *testing.T) {
	t.Parallel()
	runUpgrade(releasedCluster(t, lastRelease, "64"), feature{"snapshots", upgradeSnapshots}, feature{"rollback", upgradeRollback})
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

func upgradeAliases(t *testing.T, u *rollingUpgrade) {
	if count := u.await(nodeUpgraded, 1).OfferedAliases(); count != 64 {
		t.Errorf("an upgraded node offers %d topic aliases", count)
	}
}

// upgradeEMQX can turn the setting on only after the last node. A client that connected earlier then has its event.
func upgradeEMQX(t *testing.T, u *rollingUpgrade) {
	turnOn := []string{"setting", "set", "compatibility.emqx", "on"}
	n := u.await(nodeUpgraded, 1)
	n.RefusesCLI(turnOn, "compatibility.emqx", "level")
	n = u.await(nodeUpgraded, 2)
	device := n.Connect(harness.Clean("emqx-device"))
	n.CLI(turnOn...)
	n.CLI("acl", "set", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#")
	backend := n.Connect(harness.Clean("emqx-backend"))
	backend.Sub(rawmqtt.Sub("$queue/$SYS/brokers/+/clients/emqx-device/+", 1))
	u.Must(device.Disconnect(0))
	if _, e := backend.NextEMQXEvent(); e.Reason != "normal" || e.SockPort == 0 {
		t.Errorf("the event is %+v", e)
	}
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
