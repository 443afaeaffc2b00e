//go:build linux

package cluster

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/degrade"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// balanced returns a site behind a load balancer, which closes the connections of a node that is not ready.
func balanced(o harness.SiteOptions) harness.SiteOptions {
	o.Balancer = true
	return o
}

// stall pauses the disk of a node, as the snapshot of a virtual machine does.
func stall(n *harness.Node, d time.Duration) {
	disk := n.Cluster.Bubble().Disk(n.ID)
	disk.Hang()
	time.Sleep(d)
	disk.Heal()
}

// wantNoHarm requires that the site has had no will, and no disconnect but at the given nodes.
func wantNoHarm(t *testing.T, s *harness.Site, event string, stopped ...*harness.Node) {
	t.Helper()
	harm := s.TakeHarm()
	for _, n := range stopped {
		delete(harm.Disconnects, n.ID)
	}
	if harm.Wills > 0 || len(harm.Disconnects) > 0 || harm.Wait > harness.RecoveryTime {
		t.Errorf("%s: %+v", event, harm)
	}
}

func rollingRestart(t *testing.T, c *harness.Cluster, s *harness.Site) {
	for _, n := range c.Nodes {
		n.Restart()
		c.WaitWhole()
		time.Sleep(20 * time.Second) // A device moves several times within drain.grace.
		wantNoHarm(t, s, "the restart of "+n.ID, n)
	}
}

// The days are seven minutes long, to save time.
func TestWeekOfRoutineCostsNothing(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		s := c.StartSite(balanced(harness.SmallSite))
		stepClock := func(by time.Duration) func() {
			return func() { c.Bubble().StepClock(c.Leader().ID, by) }
		}
		redeploy := func() {
			for i := range s.Workers.Count {
				s.Workers.Restart(i)
				time.Sleep(10 * time.Second) // between two steps of the deployment
			}
		}
		for day, event := range []func(){
			redeploy, func() { rollingRestart(t, c, s) }, stepClock(time.Hour), redeploy, stepClock(-2 * time.Hour), func() {}, func() {},
		} {
			event()
			machines := make([]*harness.Client, 30)
			for i := range machines {
				o := harness.Persistent(fmt.Sprint("machine", i), 7*86400)
				o.KeepAlive = 0
				machines[i] = c.Nodes[i%3].Connect(o)
			}
			time.Sleep(3 * time.Minute) // the working day
			for _, m := range machines {
				m.Pub("machines", 1, false, "last")
				m.Close()
				time.Sleep(3 * time.Second) // one machine after another
			}
			stall(c.Nodes[day%3], 7*time.Second)
			time.Sleep(2 * time.Minute) // the night
			wantNoHarm(t, s, fmt.Sprint("day ", day+1))
		}
		s.Finish()
		var critical []api.Alarm
		if c.Leader().DecodeCLI(&critical, "alarm", "history", "--level", "critical"); len(critical) > 0 {
			t.Errorf("critical alarms: %+v", critical)
		}
	})
}

func TestOneStallDisconnectsNobody(t *testing.T) {
	for _, place := range []string{"follower", "leader"} {
		t.Run(place, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				s := c.StartSite(balanced(harness.SmallSite))
				// The stalls begin at different phases of the lease renewals.
				for _, ms := range []time.Duration{2400, 3000, 3600, 5000, 6300, 7000, 7000, 7000} {
					stall(nodeAt(c, place), ms*time.Millisecond)
					time.Sleep(20300 * time.Millisecond) // The node makes up for being late.
					wantNoHarm(t, s, fmt.Sprint("a stall of ", ms*time.Millisecond))
				}
				s.Finish()
			})
		})
	}
}

// A snapshot of shared storage stops all disks at once.
func TestStallOfAllDisksDisconnectsNobody(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		s, before := c.StartSite(balanced(harness.SmallSite)), countChanges(c)
		for _, ms := range []time.Duration{3000, 6300, 7000, 7000, 7000} {
			var stalls sync.WaitGroup
			for _, n := range c.Nodes {
				stalls.Go(func() { stall(n, ms*time.Millisecond) })
			}
			stalls.Wait()
			time.Sleep(20300 * time.Millisecond) // The next stall begins at another phase of the lease renewals.
			wantNoHarm(t, s, fmt.Sprint("a stall of ", ms*time.Millisecond))
		}
		if after := countChanges(c); after != before {
			t.Errorf("the counts went from %+v to %+v", before, after)
		}
		for _, n := range c.Nodes {
			if strings.Contains(n.Log(), "this node is late") {
				t.Errorf("%s was late, although the others were no faster", n.ID)
			}
		}
		s.Finish()
	})
}

// The node is excluded before its process exits, which a hanging disk can prevent. Its devices return in time to cancel their wills.
func TestLongStallMovesTheDevices(t *testing.T) {
	for _, place := range []string{"follower", "leader"} {
		t.Run(place, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				s, n := c.StartSite(balanced(harness.SmallSite)), nodeAt(c, place)
				stall(n, 9900*time.Millisecond)
				harness.Says(t, n.Log(), "serves no clients until it keeps up")
				time.Sleep(90 * time.Second) // outlasts drain.grace
				wantNoHarm(t, s, "the stall", n)
				s.Finish()
			})
		})
	}
}

// HAProxy closes the connections of an excluded node, and can be quicker than the node itself.
func TestExcludedNodeDelaysTheWillsOfBrokenConnections(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, slow, o := c.Leader(), c.Followers()[0], harness.Clean("device")
		o.KeepAlive, o.Will = 0, &rawmqtt.Will{Topic: "state", Payload: []byte("offline"), QoS: 1}
		device, monitor := slow.Connect(o), leader.Connect(harness.Clean("monitor"))
		monitor.Sub(rawmqtt.Sub("state", 1))
		keepBusy(c, leader)
		c.Bubble().Disk(slow.ID).SetLatency(2 * time.Second)
		if !poll.Until(harness.Patience, 10*time.Millisecond, func() bool { return slow.HealthCode("/readyz") == 503 }) {
			t.Fatal("the node is not excluded")
		}
		device.Close()
		monitor.Quiet(time.Second)
		leader.Connect(o)
		monitor.Quiet(10 * time.Second)
	})
}

func nodeAt(c *harness.Cluster, place string) *harness.Node {
	if place == "leader" {
		return c.Leader()
	}
	return c.Followers()[0]
}

// The clients that a late node keeps do not go on under the old rules (P11), and the others lose nothing.
func TestLateNodeKeepsItsClientsAndTheRules(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, late := c.Leader(), c.Followers()[0]
		banned, honest, other := late.Connect(harness.Clean("banned")), late.Connect(harness.Clean("honest")), leader.Connect(harness.Clean("other"))
		banned.Sub(rawmqtt.Sub("down", 0))
		honest.Sub(rawmqtt.Sub("down", 0))
		other.Sub(rawmqtt.Sub("up", 1))
		keepBusy(c, leader)
		time.Sleep(time.Second) // until entries are flowing

		disk := c.Bubble().Disk(late.ID)
		disk.Hang()
		time.AfterFunc(7*time.Second, disk.Heal)
		_, _ = leader.TryCLI("", "ban", "add", "client", "banned") // After 5 s, it names the node as one that has yet to apply it.
		other.Pub("down", 0, false, "secret")
		c.Must(banned.Publish(rawmqtt.Publish{Topic: "up", Payload: []byte("banned")}))
		c.Must(banned.Publish(rawmqtt.Publish{Topic: "up", QoS: 1, ID: 1, Payload: []byte("banned")}))
		honest.Pub("up", 0, false, "honest")

		if code := late.HealthCode("/readyz?draining=404"); code != 404 || late.HealthCode("/readyz") != 200 {
			t.Errorf("the late node answers the load balancer with %d", code)
		}
		if _, ack, err := late.TryConnect(harness.Clean("new")); !errors.Is(err, io.EOF) { // Libraries give up after a refusal.
			t.Errorf("the late node answers a new client with %v, %v", ack, err)
		}
		status, _ := leader.TryCLI("", "status")
		harness.Says(t, status, late.ID+" is late (disk)")
		if got := late.Metric(`mqcluster_consensus_late{cause="disk"}`); got != 1 {
			t.Errorf("the metric is %v", got)
		}

		packets, err := banned.AwaitClose(harness.Patience)
		if c.Must(err); slices.ContainsFunc(packets, func(p *rawmqtt.Packet) bool { return p.Type != rawmqtt.DISCONNECT }) {
			t.Errorf("the banned client received %v", packets)
		}
		if down, up := harness.Payloads(honest.Messages(1, harness.Patience)), harness.Payloads(other.Messages(1, harness.Patience)); down != "secret" || up != "honest" {
			t.Errorf("%q and %q arrived", down, up)
		}
		other.Quiet(3 * time.Second)
		late.Connect(harness.Clean("new"))
	})
}

// Many short logins are no reason for patience (P13).
func TestStarvedNodeBesideLogins(t *testing.T) {
	for _, place := range []string{"follower", "leader"} {
		t.Run(place, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				s := c.StartSite(harness.SiteOptions{Devices: 30, Period: 2 * time.Second, Sleepers: 200, ScriptPause: 20 * time.Millisecond, Balancer: true})
				time.Sleep(10 * time.Second) // until the sleepers have woken once
				starved := degrade.Faults()[1]
				starved.Run(degradeTargets(c, []*harness.Node{nodeAt(c, place)}), degrade.Severe, 25*time.Second, time.Second, 0)
				if harm := s.TakeHarm(); harm.Wait > harness.RecoveryTime || len(harm.Disconnects) != 1 {
					t.Errorf("%+v", harm)
				}
				s.Finish()
			})
		})
	}
}

func TestFailoverAfterLogins(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		s := c.StartSite(harness.SiteOptions{Devices: 9, Period: time.Second, ScriptPause: 10 * time.Millisecond, Balancer: true})
		for range 3 {
			time.Sleep(6 * time.Second) // a few seconds of short logins
			old, others := c.Leader(), c.Followers()
			began := time.Now()
			old.Kill()
			others[0].AwaitStatus("a new leader", func(s api.Status) bool { return s.Leader != "" && s.Leader != old.ID })
			// Patient followers would need 2 s at the least to notice, and as long again to elect.
			took := time.Since(began)
			time.Sleep(8 * time.Second) // outlasts the leases
			if at := slices.Collect(maps.Keys(s.TakeHarm().Disconnects)); took > 3*time.Second || slices.ContainsFunc(at, func(id string) bool { return id != old.ID }) {
				t.Errorf("the failover from %s took %v, with disconnects at %v", old.ID, took, at)
			}
			old.Restart()
			c.WaitWhole()
		}
		s.Finish()
	})
}

// A node returns after a backup, although its disk goes on with pauses that would not have excluded it.
func TestNodeReturnsAfterBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		c.StartSite(harness.SmallSite)
		n := c.Followers()[0]
		for range 6 {
			stall(n, 6*time.Second)
			time.Sleep(4 * time.Second) // too short to make up for the stall
		}
		status, _ := c.Leader().TryCLI("", "status")
		harness.Says(t, status, n.ID+" is excluded (disk): it serves again in ")
		if n.Metric(`mqcluster_consensus_excluded{cause="disk"}`) != 1 || n.Metric("mqcluster_consensus_exclusion_remaining_seconds") <= 0 {
			t.Error("the metrics do not show the exclusion")
		}
		for i := range 5 {
			stall(n, 2*time.Second)
			if time.Sleep(18 * time.Second); i > 0 && n.HealthCode("/readyz?draining=404") != 200 { // three pauses a minute
				t.Errorf("the node is out of service %d s after the backup", 20*(i+1))
			}
		}
	})
}

func TestRollingRestartPublishesNoWill(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		s := c.StartSite(harness.SiteOptions{Devices: 60, Period: 10 * time.Second, ScriptPause: time.Second, Balancer: true})
		rollingRestart(t, c, s)
		time.Sleep(time.Minute) // outlasts drain.grace, after which a false will would be published
		wantNoHarm(t, s, "the end of the grace period")
		s.Finish()
	})
}
