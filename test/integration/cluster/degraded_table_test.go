//go:build linux

package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/degrade"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestDegradedNodes crosses the faults of package degrade with the places where they can be. The devices know the
// addresses of all nodes, and have no load balancer to help them. Without E2E_LONG, it runs the severe faults of the
// leader and of a follower, and one cell of each fault besides. make proof NAME=degraded runs and prints the whole table.
func TestDegradedNodes(t *testing.T) {
	places := []string{"leader", "follower", "witness", "all nodes"}
	for i, fault := range degrade.Faults() {
		for j, severity := range degrade.Severities() {
			for k, place := range places {
				if harness.Long() || severity == degrade.Severe && k < 2 || j == (i+1)%3 && k == (i+3)%4 {
					t.Run(fmt.Sprintf("%s/%s/%s", fault.Name, severity, place), func(t *testing.T) {
						inprocess.Test(t, func(t *testing.T) { testDegraded(t, fault, severity, place) })
					})
				}
			}
		}
	}
}

func testDegraded(t *testing.T, fault degrade.Fault, severity degrade.Severity, place string) {
	c, serving, victims := degradedSite(t, place)
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(serving[len(serving)-1]), Name: "sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load", 1)}})
	var pubs []*transcript.Publisher
	for _, n := range serving {
		pubs = append(pubs, run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: "pub-" + n.ID, Expiry: 3600, QoS: 1,
			Topics: []string{"load"}, Rate: harness.DegradedRate, Window: 100, Size: harness.DegradedSize}))
	}
	site := c.StartSite(harness.SmallSite)
	before := countChanges(c)

	limit := 5 * time.Second
	switch {
	case place == "all nodes":
		limit = 0
	case fault.Random:
		limit = harness.RecoveryTime
	case severity == degrade.Severe:
		limit = time.Second
	}
	var ackedAtRecovery int
	recovered := make(chan struct{})
	time.AfterFunc(harness.RecoveryTime, func() {
		run.ExpectProgress(limit)
		ackedAtRecovery = sumAcked(pubs)
		close(recovered)
	})
	run.FaultBegin("degraded")
	fault.Run(degradeTargets(c, victims), severity, harness.DegradedTime, time.Second, len(serving)*harness.DegradedRate*(harness.DegradedSize+200))
	run.EndProgress()
	run.FaultEnd("degraded")
	<-recovered
	served, after := sumAcked(pubs)-ackedAtRecovery, countChanges(c)

	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
	defer cancel()
	for _, p := range pubs {
		setup.Must(t, p.Stop(ctx))
	}
	if fault.Random {
		time.Sleep(harness.RecoveryTime) // A packet that was lost just before the fault ended can still stall the subscriber's node.
	}
	run.Finish(sub)
	site.Finish()
	stats := run.Judge(judge.Options{MinAcked: 50, MinOwed: 50, FaultGrace: harness.Patience}).Stats
	leaders, leases := after.leaders-before.leaders, after.lostLeases-before.lostLeases
	t.Logf("| %s | %s | %s | %v | %d | %d | %d |", fault.Name, severity, place, stats.Wait.Round(10*time.Millisecond), stats.Acked, leaders, leases)
	switch {
	case place == "all nodes" && (fault.Cuts || fault.Random): // There is no quorum to keep a leader.
	case leaders > 2 || leases > 2:
		t.Errorf("%d leader changes and %d lost leases, want at most 2 of each", leaders, leases)
	case place == "all nodes" && (served == 0 || fault.Name != "thin link" && leaders+leases > 0): // Only another leader can test the links.
		t.Errorf("%d messages were acknowledged, with %d leader changes and %d lost leases: want some, without changes", served, leaders, leases)
	}
	for _, n := range c.Nodes {
		n.AwaitStatus("a lease", func(s api.Status) bool { return s.Lease })
	}
}

// degradedSite starts three voters. It returns those that take clients, with the place of the fault last, and
// the nodes in that place.
func degradedSite(t *testing.T, place string) (c *harness.Cluster, serving, victims []*harness.Node) {
	if place == "witness" {
		c = harness.NewCluster(t, harness.Options{Nodes: 2})
		witness := c.JoinWith("--witness")
		witness.AwaitStatus("three voters", func(s api.Status) bool { return len(s.Members) == 3 && s.Members[2].Votes() })
		return c, c.Nodes[:2], []*harness.Node{witness}
	}
	c = harness.NewCluster(t, harness.Options{})
	if serving = append([]*harness.Node{c.Leader()}, c.Followers()...); place == "leader" {
		slices.Reverse(serving)
	}
	if place == "all nodes" {
		return c, serving, serving
	}
	return c, serving, serving[2:]
}

// degradeTargets returns a target for each node. The first link of a follower is that to the leader.
func degradeTargets(c *harness.Cluster, nodes []*harness.Node) (targets []degrade.Target) {
	all := append([]*harness.Node{c.Leader()}, c.Followers()...)
	for _, n := range nodes {
		var peers []string
		for _, peer := range all {
			if peer != n {
				peers = append(peers, peer.ID)
			}
		}
		disk := c.Bubble().Disk(n.ID)
		targets = append(targets, degrade.NewTarget(c.Bubble().Network, n.ID, peers, disk.SetLatency, disk.SetApplyTime))
	}
	return targets
}

// changeCounts are how often a node has become the leader, and how often one has lost its lease.
type changeCounts struct{ leaders, lostLeases int }

func countChanges(c *harness.Cluster) (sum changeCounts) {
	for _, n := range c.Nodes {
		log := n.Log()
		sum.leaders += strings.Count(log, "this node is now the leader")
		// An exclusion that is followed by the expiry of the lease counts once.
		sum.lostLeases += max(strings.Count(log, "serves no clients until it keeps up"), strings.Count(log, " incarnation=0"))
	}
	return sum
}

func sumAcked(pubs []*transcript.Publisher) (sum int) {
	for _, p := range pubs {
		sum += p.Acked()
	}
	return sum
}
