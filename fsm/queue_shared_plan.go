package fsm

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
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

	policy  *auth.Policy  // decides which messages a member may take
	members []groupMember // for which messages are queued, online or not
	digests []uint64      // of their access, sorted; only if isSelective
	// isSelective is set if there are workers, and one of them may not take every message, or messages are deferred.
	isSelective bool

	workers []groupMember // online members for which messages are queued
	leaving []groupMember
	// absent are the offline members and ended subscriptions whose messages go to the workers now. awaited are the
	// offline members that keep theirs until qos2ReturnTimeout, and the failed messages that keep their place.
	absent, awaited []groupMember
	retries         []groupMember // the placeholders of other failed messages that are due

	main groupMember // the main queue; its sess is nil if it does not exist
	// unsorted are the partitions of an earlier strategy, followed by the main queue, whose messages are newer.
	unsorted []groupMember
	deferred []groupMember // only with ShareSpread
	refused  []groupMember

	// The rest is only for strategies that keep the order.
	partitions []sharePartition
	holders    *partitionHolders // nil until applier.isBlocked has computed it
}

// partitionHolders says for each partition who holds unfinished messages of it.
type partitionHolders struct {
	first   [sharePartitions]*sess
	several [sharePartitions]bool
}

func (h *partitionHolders) add(partition int32, s *sess) {
	h.first[partition] = cmp.Or(h.first[partition], s)
	h.several[partition] = h.several[partition] || h.first[partition] != s
}

// hasOtherThan reports whether another session than s holds messages of a partition.
func (h *partitionHolders) hasOtherThan(s *sess, partition int32) bool {
	return h.several[partition] || h.first[partition] != nil && h.first[partition] != s
}

// sharePartition has the queues and the owner of a partition. The sess of queue and owner is nil until it is needed.
type sharePartition struct {
	queue, owner groupMember
	deferred     []groupMember // in the order of their creation
}

// partitionPrefix returns the part of the ID of a partition's placeholder that precedes the text of its group.
func partitionPrefix(s ShareStrategy, partition int) string {
	return string(s) + "/" + strconv.Itoa(partition) + "/"
}

func (m groupMember) isOnline() bool { return m.sess.owner.Load() != nil }

// hasQueued reports whether m exists and has messages after its cursor.
func (m groupMember) hasQueued() bool { return m.sess != nil && m.sess.hasBacklogOn(m.sub) }

// planOf returns the current plan of g.
func (a *applier) planOf(g *group) *dispatchPlan {
	if p := g.plan; p != nil && p.policy == a.objects.policy && (p.expires == 0 || a.now < p.expires) {
		return p
	}
	p := &dispatchPlan{strategy: a.visible.strategyOf(g), level: a.reached, maxWindow: math.MaxInt, policy: a.objects.policy}
	if g.isMatched { // They would be most of the memory of a group that has ended.
		p.partitions = make([]sharePartition, p.strategy.partitionCount())
	}
	firstOnline, someOffline := int64(math.MaxInt64), false
	for _, m := range g.memberList() {
		switch {
		case m.sess.isRefusedQueue():
			p.refused = append(p.refused, m)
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
	p.checkAccess()
	if someOffline && len(p.workers) > 0 && p.expireAt(firstOnline+restartPeriod, a.now) {
		p.maxWindow = restartWindow
	}
	g.plan = p
	return p
}

// checkAccess completes the plan for the access of its workers. If the ACL rules deny the subscription to all of them, the
// group waits as if they were offline, so that a mistaken rule or a disabled user sets nothing aside.
func (p *dispatchPlan) checkAccess() {
	if !slices.ContainsFunc(p.workers, func(m groupMember) bool { return !m.accessUnder(p.policy).isBarred }) {
		p.workers, p.isSelective = nil, false
		return
	}
	p.isSelective = p.isSelective || slices.ContainsFunc(p.workers, func(m groupMember) bool { return m.accessUnder(p.policy).digest != 0 })
	if p.isSelective {
		p.digests = p.digestsOf(p.members)
	}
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
	prefix, isDeferred := strings.CutPrefix(prefix, deferredPrefix)
	if isDeferred {
		_, prefix, _ = strings.Cut(prefix, "/")
		p.isSelective = true
	}
	strategy, number, _ := strings.Cut(strings.TrimSuffix(prefix, "/"), "/")
	n, err := strconv.ParseUint(number, 10, 8)
	switch isPartition := err == nil && ShareStrategy(strategy) == p.strategy && int(n) < len(p.partitions); {
	case isDeferred && isPartition:
		p.partitions[n].deferred = append(p.partitions[n].deferred, q)
	case isDeferred && prefix == "" && p.strategy == ShareSpread:
		p.deferred = append(p.deferred, q)
	case prefix == "" && !isDeferred:
		p.main = q
	case isPartition:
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
	if m.isSubscribed() {
		p.subscriber, p.members = cmp.Or(p.subscriber, m.sub), append(p.members, m)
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

// isBlocked reports whether a partition must wait, because another member than the worker to has not finished the
// earlier messages of it. Messages that no worker may take hold up no others, except with ShareFirst.
func (a *applier) isBlocked(p *dispatchPlan, partition int, to groupMember) bool {
	if planted == neverBlocked {
		return false
	}
	if p.holders == nil {
		p.holders = a.activeHolders(p)
		for _, m := range p.absent {
			canReassign := m.sess.canReassign()
			for _, held := range a.heldBy(m).list {
				if _, found := p.takerOf(int(held.partition), held.header); (found || !p.mayPassOffline()) && canReassign(held.pos) {
					p.holders.add(held.partition, m.sess)
				}
			}
		}
	}
	return p.holders.hasOtherThan(to.sess, int32(partition))
}

// activeHolders returns the members that hold messages which they may still finish.
func (a *applier) activeHolders(p *dispatchPlan) *partitionHolders {
	holders := new(partitionHolders)
	online := slices.DeleteFunc(slices.Concat(p.workers, p.leaving), func(m groupMember) bool { return !m.isOnline() })
	for _, m := range append(online, p.awaited...) {
		for _, held := range a.heldBy(m).list {
			holders.add(held.partition, m.sess)
		}
	}
	return holders
}

// roomOf returns how many more messages a worker can take, if it holds no more than maxWindow.
func (a *applier) roomOf(m groupMember, maxWindow int) int {
	h := a.heldBy(m)
	if h.strategy != ShareSpread && h.bytes >= maxHeldBytes {
		return 0
	}
	return max(min(m.sess.capacity(), maxWindow)-a.loadOf(m.sess), 0)
}

// leastLoaded returns the worker with the fewest unacknowledged messages among those that have room and may take a
// message. Of several, it returns the one that has gone longest without a message, so that idle workers take turns.
func (a *applier) leastLoaded(plan *dispatchPlan, maxWindow int, job jobHeader) (best groupMember, found bool) {
	var bestLoad int
	var bestLast session.Pos
	for _, m := range plan.workers {
		load := a.loadOf(m.sess)
		if load >= min(m.sess.capacity(), maxWindow) || found && load > bestLoad {
			continue
		}
		last := max(a.heldBy(m).lastPos(), m.sess.cursorPos())
		if (!found || load < bestLoad || last < bestLast) && (!plan.isSelective || m.mayTake(plan.policy, job)) {
			best, bestLoad, bestLast, found = m, load, last, true
		}
	}
	return best, found
}
