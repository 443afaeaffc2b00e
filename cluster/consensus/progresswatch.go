package consensus

import (
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// progressWatch is the leader's measurement of the nodes' progress in one term. leaseGranter.mu guards it.
type progressWatch struct {
	*progressJudge
	// appended follows the leader's last command, and committed the commit index. Other entries than commands are
	// left out of the first, because the state never sees some of them.
	appended, committed timeline
	tooOld              map[string]time.Duration // when each node was last refused for its feature level
}

func newProgressWatch(c *Consensus) progressWatch {
	c.store.lastCommand.Store(0) // It may be that of an entry which was replaced.
	return progressWatch{progressJudge: newProgressJudge(c.cfg.Node, limitsFor(c.cfg.Lease), c.now()), tooOld: map[string]time.Duration{}}
}

// watchProgress judges the nodes while this node leads, and gives up leadership if it is the slow one. It also
// decides when this node asks for votes, and watches for pauses. It has a goroutine of its own, because
// leaseGranter.run waits for the disk.
func (g *leaseGranter) watchProgress() {
	campaign := campaignWatch{c: g.c}
	for range wakeup.Ticks(g.c.ctx, min(wakeup.BaseInterval, g.c.cfg.renewInterval()/5)) {
		campaign.update()
		lead := g.c.lead.Load()
		if lead == nil {
			g.c.trans.otherDisksHang.Store(false)
			continue
		}
		lead.pauses.read(g.c)
		if cause := g.judgeProgress(); cause != "" && planted != leaderStays {
			g.c.giveWay(lead, cause)
		}
	}
}

// judgeProgress updates the judgement of all nodes, and returns why this leader should give way, or "".
func (g *leaseGranter) judgeProgress() Cause {
	c, servers := g.c, g.c.Servers()
	view := leaderView{self: c.cfg.Node, write: c.store.sustainedWrite(), latestWrite: c.store.latestWrite()}
	view.currentWrite, _, _ = c.store.writes.recent()
	for _, s := range servers {
		if s.Voter {
			view.voters = append(view.voters, s.Node)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p, now, commit := &g.progress, c.now(), c.raft.CommitIndex()
	maps.DeleteFunc(p.nodes, func(node string, _ *nodeProgress) bool {
		return !slices.ContainsFunc(servers, func(s Server) bool { return s.Node == node })
	})
	p.appended.add(max(c.store.lastCommand.Load(), c.deps.State.AppliedIndex()), now, now-2*overloadFactor*p.stall)
	p.committed.add(commit, now, now-2*p.lease)
	view.commitDelay = p.appended.lag(commit, now)
	cause := p.update(view, now)
	c.trans.otherDisksHang.Store(p.doOtherDisksHang())
	return cause
}

// verdict is what a lease response says about progress.
type verdict struct {
	// Excluded is why the node is refused although it could have a lease. ReturnsIn is when that ends if it keeps up.
	Excluded  Cause         `json:"excluded,omitempty"`
	ReturnsIn time.Duration `json:"returns_in,omitempty"`
	// Late means that the node is much slower than the others, and is to take no new clients.
	Late      bool  `json:"late,omitempty"`
	LateCause Cause `json:"late_cause,omitempty"`
	// DelayedFor is how long ago the delays began that still count against the node, or 0.
	DelayedFor time.Duration `json:"delayed_for,omitempty"`
	// Slow means that a quorum is slow, and Overloaded that one is busy.
	Slow       bool `json:"slow,omitempty"`
	Overloaded bool `json:"overloaded,omitempty"`
	// CheckDisk means that the leader is waiting for its own disk. See diskcheck.go.
	CheckDisk bool `json:"check_disk,omitempty"`
}

// judgeRequest records the report in a lease request, and judges it.
func (g *leaseGranter) judgeRequest(node string, r leaseRequest) verdict {
	current := g.c.findMember(node).GetIncarnation()
	g.mu.Lock()
	p, now := &g.progress, g.c.now()
	delete(p.tooOld, node)
	g.clocks[node] = clockReport{time.Duration(r.Wall)*time.Millisecond - now, now}
	p.record(node, r.selfReport, p.appended.lag(r.Applied, now), r.Incarnation != 0 && r.Incarnation == current, now)
	before := p.nodes[node].excluded
	v := p.admit(node)
	g.mu.Unlock()
	switch cause := v.Excluded; {
	case cause != "" && before == "":
		g.c.metrics.exclusions.Inc()
		g.c.log.Warn("excluding a node that is much slower than the others: it gets no lease until it keeps up", "member", node, "cause", cause)
	case cause == "" && before != "":
		g.c.log.Info("a node that was excluded gets a lease again", "member", node)
	}
	return v
}

// laggingServers returns the servers that have not stored an entry which was committed a lease ago. The loss of
// another voter would leave the cluster waiting for them. The caller holds mu.
func (g *leaseGranter) laggingServers(term uint64) (nodes []string) {
	for _, s := range g.c.Servers() {
		stored := g.c.trans.storedIndex(serverID(s.Node, s.Store), term)
		if s.Node != g.c.cfg.Node && g.progress.committed.lag(stored, g.c.now()) > g.c.cfg.Lease {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}
