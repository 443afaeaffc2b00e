package consensus

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// leaseHolder is the leader's record of the lease of one incarnation (run) of a node.
type leaseHolder struct {
	incarnation uint64
	store       string
	// renewedAt is the time of the last grant, or when this leader first saw the incarnation.
	renewedAt time.Duration
	granted   bool          // by this leader
	grace     time.Duration // see progressJudge.graceOf; as at the last grant
	applied   uint64
	lag       applyLag
	// aliveUntil is the last Raft index that it stored while its renewals came in time. See logpb.NodeDown.
	aliveUntil uint64
	// endedAt is when the leader decided that the incarnation is over, or 0. It grants it no lease after that.
	endedAt time.Duration
	// takesLoad means that fewer logins would help it to catch up: it has clients and takes more, or is saturated.
	takesLoad bool
}

// leaseGranter is the leader's side of leases: it grants them, and marks a node down when its lease expires.
//
// For safety, a node counts its lease from when it sent the request. The leader confirms its
// leadership after receiving the request, so any later leader was elected after that. That leader waits a
// whole lease and a margin from its own start before it ends an incarnation.
type leaseGranter struct {
	c   *Consensus
	age timestampAge

	mu          sync.Mutex
	holders     map[string]*leaseHolder
	pendingUp   map[string]chan struct{} // NodeUp proposals in flight, by node and nonce
	changed     chan struct{}            // closed when a holder reports its applied index or expires
	wantIndex   uint64
	streams     map[chan struct{}]struct{} // wakes the writer of each lease stream
	disks       map[string]diskReport      // by node
	leaderSince time.Duration              // when this node became leader
	progress    progressWatch
	clocks      map[string]clockReport // by node
	// expectedWall is wall time, less Consensus.now, according to the Raft log or to the last agreement of the voters.
	expectedWall time.Duration

	verifyMu  sync.Mutex
	verifying bool         // a round is running or about to begin
	nextRound *verifyRound // the round that has not begun yet

	agreedWall atomic.Int64 // expectedWall once a majority of the voters has reported its clocks, and 0 before
	wallKnown  bool         // a majority has done so recently
}

func newLeaseGranter(c *Consensus) *leaseGranter {
	return &leaseGranter{
		age: timestampAge{maxElection: 2 * (c.cfg.HeartbeatTimeout + c.cfg.ElectionTimeout)},
		c:   c, holders: map[string]*leaseHolder{}, pendingUp: map[string]chan struct{}{},
		progress: progressWatch{progressJudge: newProgressJudge(c.cfg.Node, limitsFor(c.cfg.Lease), 0)},
		changed:  make(chan struct{}), streams: map[chan struct{}]struct{}{}, disks: map[string]diskReport{},
	}
}

// resetForNewTerm is called when this node becomes the leader. It counts every lease from now, and forgets
// what the nodes have reported in earlier terms. wall is the time according to the Raft log.
func (g *leaseGranter) resetForNewTerm(wall time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holders = map[string]*leaseHolder{}
	g.disks, g.leaderSince = map[string]diskReport{}, g.c.now()
	g.wantIndex = 0
	g.progress, g.clocks = newProgressWatch(g.c), map[string]clockReport{}
	g.expectedWall, g.wallKnown = time.Duration(wall.UnixNano())-g.c.now(), false
	g.agreedWall.Store(0)
	g.syncHolders()
}

// syncHolders makes holders match the members that are up in the replicated state. The lease of a newly seen
// incarnation counts from now. The caller holds mu.
func (g *leaseGranter) syncHolders() {
	now := g.c.now()
	seen := map[string]bool{}
	for _, m := range g.c.deps.State.Members() {
		if m.Incarnation == 0 {
			continue
		}
		seen[m.Node] = true
		if h := g.holders[m.Node]; h == nil || h.incarnation != m.Incarnation {
			g.holders[m.Node] = &leaseHolder{
				incarnation: m.Incarnation, store: m.Store, renewedAt: now, aliveUntil: g.c.deps.State.AppliedIndex(),
			}
		}
	}
	maps.DeleteFunc(g.holders, func(node string, _ *leaseHolder) bool { return !seen[node] })
}

// run calls poll until the node stops, twice as often while it is the leader.
func (g *leaseGranter) run() {
	last, every := g.c.now(), min(wakeup.BaseInterval, g.c.cfg.leaseMargin()/4)
	for range wakeup.Ticks(g.c.ctx, every) {
		if !g.poll(&last) {
			continue
		}
		for range wakeup.Ticks(g.c.ctx, every/2) { // a leader wakes that often for its heartbeats anyway
			if !g.poll(&last) {
				break
			}
		}
	}
}

// poll updates the age of the last timestamp, and reports whether this node is the leader. A leader also
// expires leases, checks the clocks and proposes due Ticks. last is the time of the previous poll.
func (g *leaseGranter) poll(last *time.Duration) bool {
	_, hasLeader := g.c.Leader()
	stamp, now := g.c.deps.State.Stamp(), g.c.now()
	g.age.update(stamp, hasLeader, now)
	gap := now - *last
	*last = now
	lead := g.c.lead.Load()
	if lead == nil {
		return false
	}
	g.expireLeases(lead, now, gap)
	g.recordWallOffset(lead, now)
	g.checkClockSkew(lead)
	for g.proposeTickIfDue(lead) && g.c.now()-now < maxTickBurst {
	}
	return true
}

// expireLeases proposes NodeDown for each incarnation whose lease expired longer than the margin ago.
func (g *leaseGranter) expireLeases(lead *leadership, now, sinceLastPoll time.Duration) {
	var down []*logpb.NodeDown
	g.mu.Lock()
	g.syncHolders()
	g.updateWallTime()
	for node, h := range g.holders {
		if sinceLastPoll > g.c.cfg.leaseMargin()/2 {
			// This process was paused, and requests may be waiting unread, so that time counts against no node.
			h.renewedAt += sinceLastPoll
		}
		if now-h.renewedAt <= g.c.cfg.renewInterval() {
			h.noteAlive(g.c.trans.storedIndex(serverID(node, h.store), lead.term))
		}
		if now-h.renewedAt <= g.c.cfg.Lease+g.c.cfg.leaseMargin()+h.grace {
			continue
		}
		if h.endedAt == 0 || now-h.endedAt > g.c.cfg.Lease {
			h.endedAt = now
			down = append(down, &logpb.NodeDown{Node: node, Incarnation: h.incarnation, AliveUntil: h.aliveUntil})
		}
	}
	g.mu.Unlock()
	for _, d := range down {
		g.c.log.Warn("node down: its lease was not renewed", "member", d.Node, "incarnation", d.Incarnation)
		g.c.metrics.nodesDown.Inc()
		if err := g.c.proposeEntry(lead, &logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: d}}); err != nil {
			g.c.log.Debug("failed to propose marking a node as down", "member", d.Node, "err", err)
			return
		}
	}
	if len(down) > 0 {
		g.wakeWaiters()
	}
}

// maxTickBurst is how long one poll proposes Ticks back to back. The state splits long work over many Ticks.
const maxTickBurst = 50 * time.Millisecond

// proposeTickIfDue proposes a Tick entry if a timer in the state is due, and reports whether it was applied.
func (g *leaseGranter) proposeTickIfDue(lead *leadership) bool {
	if g.c.deps.NextDue == nil {
		return false
	}
	due, ok := g.c.deps.NextDue()
	if !ok {
		return false
	}
	g.c.proposeMu.Lock()
	stamp, _, _ := g.c.readClock(lead)
	g.c.proposeMu.Unlock()
	if due > stamp {
		return false
	}
	if err := g.c.proposeEntry(lead, &logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}}); err != nil {
		g.c.log.Debug("failed to propose a tick", "err", err)
		return false
	}
	return true
}

// handleRequest grants or refuses a lease to node, the peer that the certificate names. It proposes NodeUp if
// the node needs an incarnation, and blocks until a majority confirms this node's leadership.
func (g *leaseGranter) handleRequest(ctx context.Context, lead *leadership, node string, r leaseRequest) leaseResponse {
	refuse := func(why string) leaseResponse { return leaseResponse{Seq: r.Seq, Refused: why} }
	if r.Node != node {
		return refuse("the node in the request does not match the certificate")
	}
	if !slices.ContainsFunc(g.c.Servers(), func(s Server) bool { return s.Node == node && s.Store == r.Store }) {
		return refuse("the node is not a member of this cluster: it was removed or its disk was replaced; join it again")
	}
	if err := g.c.deps.State.CheckNodeLevel(r.Level); err != nil {
		g.recordTooOld(node)
		return refuse(err.Error())
	}
	g.recordDiskState(node, r.Room)
	if r.Room == DiskFull {
		return refuse(errDiskFull.Error())
	}
	judged := g.judgeRequest(node, r)
	if judged.Excluded != "" {
		return leaseResponse{Seq: r.Seq, Refused: "the node is much slower than the others", verdict: judged}
	}
	m := g.c.findMember(node)
	if m == nil || m.Incarnation == 0 || m.Nonce != r.Nonce {
		if err := g.proposeNodeUp(ctx, lead, node, r); err != nil {
			return refuse(err.Error())
		}
		if m = g.c.findMember(node); m == nil || m.Incarnation == 0 || m.Nonce != r.Nonce {
			return refuse("the state does not list the node as a member yet")
		}
	}
	if err := g.verifyLeadership(ctx); err != nil {
		return refuse(err.Error())
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.syncHolders()
	h := g.holders[node]
	if h == nil || h.incarnation != m.Incarnation || h.endedAt != 0 || g.c.lead.Load() != lead {
		return refuse("the lease expired")
	}
	h.renewedAt, h.granted, h.applied = g.c.now(), true, max(h.applied, r.Applied)
	h.takesLoad = !r.Empty && !judged.Late || g.progress.isSaturated(node)
	h.grace = g.progress.graceOf(node)
	g.checkLag(h)
	g.wakeWaitersLocked()
	scarce, known := g.isQuorumDiskLow()
	a := leaseResponse{
		Seq: r.Seq, Granted: g.c.cfg.Lease.Milliseconds(), Incarnation: h.incarnation,
		Term: lead.term, Commit: g.c.raft.CommitIndex(), Scarce: scarce, Unheard: !known, Behind: g.isAnyBehind(h.renewedAt), verdict: judged,
	}
	if h.applied < g.wantIndex {
		a.Want = g.wantIndex
	}
	l := g.c.leaseClient
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.secretsVersion != r.Secrets && l.secrets != nil {
		a.Secrets, a.SecretsVersion = l.secrets, l.secretsVersion
	}
	return a
}

// proposeNodeUp proposes a node's new incarnation, and waits until it is applied here. Concurrent requests
// with the same nonce share one proposal.
func (g *leaseGranter) proposeNodeUp(ctx context.Context, lead *leadership, node string, r leaseRequest) error {
	key := node + "/" + r.Nonce
	g.mu.Lock()
	if wait := g.pendingUp[key]; wait != nil {
		g.mu.Unlock()
		select {
		case <-wait:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	done := make(chan struct{})
	g.pendingUp[key] = done
	up := &logpb.NodeUp{Node: node, Store: r.Store, Nonce: r.Nonce, Level: r.Level, Version: r.Version}
	if h := g.holders[node]; h != nil {
		up.AliveUntil = h.aliveUntil
	}
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		delete(g.pendingUp, key)
		g.mu.Unlock()
		close(done)
	}()
	return g.c.proposeEntry(lead, &logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: up}})
}

// verifyRound is one call of confirmLeadership, whose result several lease requests share.
type verifyRound struct {
	done chan struct{}
	err  error
}

// verifyLeadership returns nil if a majority has confirmed, after the call began, that this node leads. Calls
// that arrive during a round share the next one, because a round costs a heartbeat to every follower.
func (g *leaseGranter) verifyLeadership(ctx context.Context) error {
	g.verifyMu.Lock()
	v := g.nextRound
	if v == nil {
		v = &verifyRound{done: make(chan struct{})}
		g.nextRound = v
	}
	if !g.verifying {
		g.verifying = true
		g.c.wg.Go(g.runVerifyRounds)
	}
	g.verifyMu.Unlock()
	select {
	case <-v.done:
		return v.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runVerifyRounds confirms leadership, one round after another, until no caller waits for a round.
func (g *leaseGranter) runVerifyRounds() {
	for {
		g.verifyMu.Lock()
		v := g.nextRound
		g.nextRound = nil
		g.verifying = v != nil
		g.verifyMu.Unlock()
		if v == nil {
			return
		}
		v.err = ErrNotLeader
		if lead := g.c.lead.Load(); lead != nil {
			v.err = g.c.confirmLeadership(g.c.ctx, lead)
		}
		close(v.done)
	}
}

// wakeWaitersLocked makes the callers of WaitApplied check again. The caller holds mu.
func (g *leaseGranter) wakeWaitersLocked() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// wakeWaiters makes the callers of WaitApplied check again.
func (g *leaseGranter) wakeWaiters() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.wakeWaitersLocked()
}

// pushToStreams makes every lease stream send its node an unsolicited message with wantIndex.
func (g *leaseGranter) pushToStreams() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for ch := range g.streams {
		wakeup.Signal(ch)
	}
}
