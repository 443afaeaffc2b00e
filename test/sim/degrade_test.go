package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/support/degrade"
)

// Publishers must be served promptly from recoveryTime after a node became slow, until the fault ends. That is longer
// than the three leases of P13, because the timeouts of clients are not scaled down with the lease.
const (
	recoveryTime = 5 * lease
	degradedTime = 8 * lease
)

// withDegradation makes a quarter of the plans begin with a node that is slow for a long time. With SIM_FAULTS=degrade,
// that is the only fault of every plan; slow-leader and slow-follower choose one fault.
func (p *plan) withDegradation() {
	r, only := rand.New(rand.NewPCG(p.seed, 7)), os.Getenv("SIM_FAULTS")
	isOnly := only == "degrade" || strings.HasPrefix(only, "slow-")
	if !isOnly && (only != "" || r.IntN(4) > 0) {
		return
	}
	faults, severities := degrade.Faults(), degrade.Severities()
	fault, severity, onLeader := faults[r.IntN(len(faults))], severities[r.IntN(len(severities))], r.IntN(2) == 0
	if strings.HasPrefix(only, "slow-") {
		fault, severity, onLeader = faults[0], degrade.Severe, only == "slow-leader"
	}
	if isOnly {
		p.steps = nil
	}
	if p.budget != nil {
		// A full queue cannot answer an older client, which resends until there is room. That wait is not the slow node's fault.
		for i := range p.load.publishers {
			p.load.publishers[i].Version = 5
		}
	}
	p.degradation = fault.Name
	text := fmt.Sprintf("%s, %s, on the leader: %v", fault.Name, severity, onLeader)
	p.steps = slices.Insert(p.steps, 0, step{after: 100 * time.Millisecond, text: text, do: func(c *cluster) {
		c.degrade(text, fault, severity, onLeader)
	}})
}

// degrade applies a fault to the leader, or to the node of a publisher, and returns when it is over.
func (c *cluster) degrade(what string, fault degrade.Fault, severity degrade.Severity, onLeader bool) {
	leader := c.leader()
	name, peers := leader, others(leader)
	if !onLeader {
		addresses := c.plan.load.publishers[0].Addresses
		name = addresses[slices.IndexFunc(addresses, func(n string) bool { return n != leader })]
		peers = append([]string{leader}, slices.DeleteFunc(peers, func(n string) bool { return n == name })...)
	}
	p, load := c.node(name), 20_000.0 // for the other clients, and for raft itself
	for _, pub := range c.plan.load.publishers {
		load += pub.Rate * float64(pub.Size+200)
	}
	target := degrade.NewTarget(c.net.Network, name, peers,
		func(d time.Duration) { p.slowDisk.Store(int64(d)) }, func(d time.Duration) { p.slowApply.Store(int64(d)) })
	limit := lease * 3 / 2 // An election can follow a fault that is too short for an exclusion.
	if fault.Random {
		limit = recoveryTime
	} else if severity == degrade.Severe {
		limit = lease * 2 / 5
	}
	defer c.begin(name+": "+what, nodes())()
	c.isDegraded.Store(true)
	defer c.isDegraded.Store(false)
	c.later(recoveryTime, func() { c.rec.ExpectProgress(limit) })
	fault.Run([]degrade.Target{target}, severity, degradedTime, lease/5, int(load))
	c.rec.EndProgress()
}
