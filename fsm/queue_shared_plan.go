package fsm

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// When a pool of workers restarts, the first to return would fill its window from the backlog, and a window is
// often larger than that. So while members are offline and none has been online for restartPeriod (in ms of
// cluster time), each holds at most restartWindow messages of the backlog.
const (
	restartPeriod = 5000
	restartWindow = 4
)

// qos2ReturnTimeout is how long, in ms of cluster time, the partitions of an offline member wait for it to finish
// its QoS 2 messages. Those cannot go to another member [MQTT-4.8.2-5], so later messages would overtake them.
const qos2ReturnTimeout = 15_000

// dispatchPlan sorts the members of a share group by their part in distributing messages. It is computed from the
// replicated state alone, and must be discarded whenever that changes, or nodes would diverge after a restart.
type dispatchPlan struct {
	strategy ShareStrategy
	level    uint32 // that the cluster has reached
	expires  int64  // the cluster time at which the plan is outdated, or 0

	subscriber *sub // of a member for which messages are queued, online or not; nil if there is none
	hasQoS0    bool // an online member subscribes at QoS 0
	maxWindow  int  // limits what a member gets from the backlog

	workers []groupMember // online members for which messages are queued
	leaving []groupMember
	// absent are the offline members and ended subscriptions whose messages go to the workers now. awaited are the
	// offline members that keep theirs until qos2ReturnTimeout, and the failed messages that keep their place.
	absent, awaited []groupMember
	retries         []groupMember // the placeholders of other failed messages that are due

	main groupMember // the main queue; its sess is nil if it does not exist
	// unsorted are the partitions of an earlier strategy, followed by the main queue, whose messages are newer.
	unsorted []groupMember

	// The rest is only for strategies that keep the order.
	partitions []sharePartition
	// blocked marks the partitions of which another member than the owner holds messages. It is nil until
	// applier.isBlocked has computed it.
	blocked *partitionSet
}

type partitionSet [sharePartitions]bool

// sharePartition is the queue and the owner of a partition. The sess of either is nil until it is needed.
type sharePartition struct{ queue, owner groupMember }

// partitionPrefix returns the part of the ID of a partition's placeholder that precedes the text of its group.
func partitionPrefix(s ShareStrategy, partition int) string {
	return string(s) + "/" + strconv.Itoa(partition) + "/"
}

func (m groupMember) isOnline() bool { return m.sess.owner.Load() != nil }

// hasQueued reports whether m exists and has messages after its cursor.
func (m groupMember) hasQueued() bool { return m.sess != nil && m.sess.hasBacklogOn(m.sub) }

// planOf returns the current plan of g.
func (a *applier) planOf(g *group) *dispatchPlan {
	if p := g.plan; p != nil && (p.expires == 0 || a.now < p.expires) {
		return p
	}
	p := &dispatchPlan{strategy: a.visible.strategyOf(g), level: a.reached, maxWindow: math.MaxInt}
	p.partitions = make([]sharePartition, p.strategy.partitionCount())
	firstOnline, someOffline := int64(math.MaxInt64), false
	for _, m := range g.memberList() {
		switch {
		case m.sess.isRefusedQueue():
			continue
		case m.sess.holdsFailed():
			p.addRetry(m, a.now)
			continue
		case m.sess.isGroupQueue():
			p.addQueue(m, strings.TrimSuffix(m.sess.client[1:], g.text))
			continue
		}
		a.addToPlan(p, m)
		switch {
		case m.sub.QoS == 0 || !m.takesMessages():
		case !m.isOnline():
			someOffline = true
		default:
			firstOnline = min(firstOnline, m.sess.rec.Since)
		}
	}
	if p.main.sess != nil {
		p.unsorted = append(p.unsorted, p.main)
	}
	if someOffline && len(p.workers) > 0 && p.expireAt(firstOnline+restartPeriod, a.now) {
		p.maxWindow = restartWindow
	}
	g.plan = p
	return p
}

// expireAt makes the plan expire at a cluster time, and reports whether that is later than now.
func (p *dispatchPlan) expireAt(at, now int64) bool {
	if at > now && (p.expires == 0 || at < p.expires) {
		p.expires = at
	}
	return at > now
}

// addQueue adds a queue of the group to the plan. prefix is from partitionPrefix, or empty for the main queue.
func (p *dispatchPlan) addQueue(q groupMember, prefix string) {
	strategy, number, _ := strings.Cut(strings.TrimSuffix(prefix, "/"), "/")
	switch n, err := strconv.ParseUint(number, 10, 8); {
	case prefix == "":
		p.main = q
	case err == nil && ShareStrategy(strategy) == p.strategy && int(n) < len(p.partitions):
		p.partitions[n].queue = q
	default:
		p.unsorted = append(p.unsorted, q)
	}
}

// addToPlan adds a client to a plan, or the placeholder for what a member has left.
func (a *applier) addToPlan(p *dispatchPlan, m groupMember) {
	online := m.isOnline()
	if m.sub.QoS == 0 {
		p.hasQoS0 = p.hasQoS0 || online
		return
	}
	if m.sub.leaving {
		p.leaving = append(p.leaving, m)
	}
	if p.subscriber == nil && m.isSubscribed() {
		p.subscriber = m.sub
	}
	switch {
	case online && m.takesMessages():
		p.workers = append(p.workers, m)
	case online, !m.hasQueued() && !m.sess.isPlaceholder():
	case p.strategy != ShareSpread && m.sess.hasUnfinishedQoS2() &&
		(m.sess.isLost() || p.expireAt(m.sess.rec.Since+qos2ReturnTimeout, a.now)):
		p.awaited = append(p.awaited, m)
	case m.sess.isPlaceholder() || a.holdsReassignable(m):
		p.absent = append(p.absent, m)
	}
}

// holdsReassignable reports whether an offline member has messages that may go to another one.
func (a *applier) holdsReassignable(m groupMember) bool {
	canReassign := m.sess.canReassign()
	return slices.ContainsFunc(a.heldBy(m).list, func(h heldMessage) bool { return canReassign(h.pos) })
}

func (s *sess) hasUnfinishedQoS2() bool {
	for _, o := range s.outbound {
		if session.OutState(o.State) != session.OutDone && !isSkipped(o) {
			return true
		}
	}
	return false
}

// ownerOf returns the worker that gets the messages of a partition. The plan must have a worker.
func (p *dispatchPlan) ownerOf(partition int) groupMember {
	at := &p.partitions[partition]
	if at.owner.sess == nil {
		at.owner, _ = partitionOwner(p.strategy, p.workers, partition, p.level)
	}
	return at.owner
}

// isBlocked reports whether a partition must wait, because another member than its owner has not finished the
// earlier messages of it. The plan must have a worker.
func (a *applier) isBlocked(p *dispatchPlan, partition int) bool {
	if planted == neverBlocked {
		return false
	}
	if p.blocked == nil {
		p.blocked = a.heldByOthers(p)
		for _, m := range p.absent {
			a.markPartitions(p.blocked, p, m, m.sess.canReassign())
		}
	}
	return p.blocked[partition]
}

// heldByOthers returns the partitions of which another member than the owner holds messages that it may still finish.
func (a *applier) heldByOthers(p *dispatchPlan) *partitionSet {
	held := new(partitionSet)
	for _, m := range slices.Concat(p.workers, p.leaving) {
		if m.isOnline() {
			a.markPartitions(held, p, m, anyPos)
		}
	}
	for _, m := range p.awaited {
		a.markPartitions(held, p, m, anyPos)
	}
	return held
}

// markPartitions adds to set the partitions that m does not own, and of which it holds a message that counts.
func (a *applier) markPartitions(set *partitionSet, p *dispatchPlan, m groupMember, counts func(session.Pos) bool) {
	for _, held := range a.heldBy(m).list {
		if p.ownerOf(int(held.partition)).sess != m.sess && counts(held.pos) {
			set[held.partition] = true
		}
	}
}

// roomOf returns how many more messages a worker can take, if it holds no more than maxWindow.
func (a *applier) roomOf(m groupMember, maxWindow int) int {
	h := a.heldBy(m)
	if h.strategy != ShareSpread && h.bytes >= maxHeldBytes {
		return 0
	}
	return max(min(m.sess.capacity(), maxWindow)-a.loadOf(m.sess), 0)
}

// leastLoaded returns the worker with the fewest unacknowledged messages among those that have room. Of several,
// it returns the one that has gone longest without a message, so that idle workers take turns.
func (a *applier) leastLoaded(workers []groupMember, maxWindow int) (best groupMember, found bool) {
	var bestLoad int
	var bestLast session.Pos
	for _, m := range workers {
		load := a.loadOf(m.sess)
		if load >= min(m.sess.capacity(), maxWindow) || found && load > bestLoad {
			continue
		}
		if last := max(a.heldBy(m).lastPos(), m.sess.cursorPos()); !found || load < bestLoad || last < bestLast {
			best, bestLoad, bestLast, found = m, load, last, true
		}
	}
	return best, found
}
