package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// If a member's connection ends through its own fault, the oldest message that it was sent has had a failed attempt.
// After the second, the message waits on a placeholder of its own before each further one. It is refused, and waits for an
// operator, once it has failed often enough on members that complete other jobs. So an outage in which every job fails
// refuses nothing.

// These decide what apply stores, so changing one needs a feature level. Times are in ms of cluster time.
const (
	immediateAttempts = 2
	firstRetryDelay   = 5000 // It doubles with each attempt.
	maxRetryDelay     = 60_000
	// maxConfirmedFailures is the value of Failure.confirmed at which a message is refused.
	maxConfirmedFailures = 3
	// maxOrderedAttempts is after how many attempts later messages of its partition pass it in any case.
	maxOrderedAttempts = 20
)

// refusedPrefix is the part of the ID of a group's queue of refused messages that precedes the text of the group.
const refusedPrefix = "refused/"

func (s *sess) isRefusedQueue() bool { return strings.HasPrefix(s.client, "\x00"+refusedPrefix) }

// holdsFailed reports whether s is a placeholder for messages that are refused or wait for another attempt.
func (s *sess) holdsFailed() bool { return s.isRefusedQueue() || s.rec.Failure.GetRetryAt() != 0 }

// isClientsFault reports whether a job could have made a connection end in this way.
func isClientsFault(c *logpb.Release) bool {
	return c.Grace == 0 && slices.Contains([]DisconnectReason{
		ReasonDisconnect, ReasonDisconnectWithWill, ReasonKeepAlive, ReasonClosed, ReasonReset, ReasonNetworkError, ReasonProtocolError, ReasonStalled,
	}, disconnectReasonOf(c))
}

// failureOf returns the record of the failed attempts of a message that s holds, or nil.
func (s *sess) failureOf(w postedMessage) *logpb.Failure {
	if f := s.rec.Failure; f != nil && session.Pos(f.Pos) == w.pos {
		return &logpb.Failure{Attempts: f.Attempts, Confirmed: f.Confirmed, At: f.At, Stamp: f.Stamp, Client: f.Client, Unordered: f.Unordered}
	}
	return w.msg.Failure
}

// nextFailure returns the record that follows last, which may be nil, after an attempt by s.
func (a *applier) nextFailure(s *sess, last *logpb.Failure, confirmed bool) *logpb.Failure {
	f := &logpb.Failure{
		Attempts: last.GetAttempts() + 1, Confirmed: last.GetConfirmed(), Unordered: last.GetUnordered(),
		At: a.precedingPos(), Stamp: a.now, Client: s.client,
	}
	if confirmed {
		f.Confirmed++
	}
	return f
}

// recordFailures counts the failed attempts that a disconnect record shows. The caller stores s afterwards.
func (a *applier) recordFailures(s *sess, c *logpb.Release) {
	if a.reached < LevelV050 {
		return
	}
	if s.rec.LastJob = max(s.rec.LastJob, c.LastJob); !isClientsFault(c) {
		return
	}
	a.returnSkipped(s, true)
	p := session.Pos(c.UnfinishedJob)
	if p == 0 || !s.canReassign()(p) {
		return
	}
	for _, n := range s.sharedSubs() {
		m := groupMember{s, n}
		if i, found := a.heldBy(m).search(p); found {
			a.recordFailure(m, a.heldBy(m).list[i])
			return
		}
	}
}

// recordFailure counts a failed attempt of a message that m holds, and takes it from m unless it is the first.
func (a *applier) recordFailure(m groupMember, held heldMessage) {
	s, g := m.sess, m.sub.filter.group
	stored, _ := a.readSharedBacklog(m.sub, held.pos-1, &reassignBudget{1, math.MaxInt}, anyPos)
	if len(stored) == 0 {
		return // The store has failed.
	}
	last := s.failureOf(stored[0])
	hasWaited := last.GetAttempts() >= immediateAttempts
	f := a.nextFailure(s, last, hasWaited && s.rec.LastJob > last.At)
	f.Unordered = f.Unordered || hasWaited && a.mayBePassed(g, held, last)
	f.Pos, s.rec.Failure = uint64(held.pos), f
	if f.Attempts < immediateAttempts {
		return
	}
	if !f.Unordered && a.visible.strategyOf(g) != ShareSpread {
		// The later messages must wait behind it. They move first, as takeOverInOrder expects.
		a.returnToGroup(m, func(p session.Pos) bool { return p != held.pos }, new(reassignBudget))
		m.sub = s.findSub(m.sub.Filter)
	}
	a.reassignFrom(m, func(p session.Pos) bool { return p == held.pos }, &reassignBudget{1, math.MaxInt}, func(msg *logpb.Message) groupMember {
		return a.queueForFailed(g, msg, f)
	})
	s.rec.Failure = nil
}

// mayBePassed reports whether the later messages of its partition should stop waiting for one that has failed again. They
// keep waiting, and so keep their order, as long as the messages of other partitions fail too.
func (a *applier) mayBePassed(g *group, failed heldMessage, last *logpb.Failure) bool {
	strategy := a.visible.strategyOf(g)
	ownQueue := "\x00" + partitionPrefix(strategy, int(failed.partition)) + g.text
	blocksSome, othersWait := false, false
	for _, m := range g.memberList() {
		switch s := m.sess; {
		case s.rec.LastJob > last.At:
			return true
		case !m.hasQueued(), s.isRefusedQueue(), s.holdsFailed() && s.rec.Failure.Unordered:
		case s.isGroupQueue():
			isOwn := s.client == ownQueue || strategy == ShareFirst
			blocksSome, othersWait = blocksSome || isOwn, othersWait || !isOwn
		default:
			for _, held := range a.heldBy(m).list {
				isOwn := held.partition == failed.partition
				blocksSome, othersWait = blocksSome || isOwn && held.pos != failed.pos, othersWait || !isOwn
			}
		}
	}
	return blocksSome && (!othersWait || last.Attempts+1 >= maxOrderedAttempts)
}

// queueForFailed returns where a message waits after the attempt f, and reports it. That is the group's queue of refused
// messages, or a new placeholder.
func (a *applier) queueForFailed(g *group, m *logpb.Message, f *logpb.Failure) groupMember {
	e := Event{Kind: EventShareRefused, Client: g.text, Number: uint64(f.Attempts), Message: &session.Message{Topic: m.Topic, Publisher: m.Publisher}}
	if f.Confirmed < maxConfirmedFailures {
		e.Kind = EventShareFailed
		a.emit(e)
		const maxDoublings = 8
		delay := min(int64(firstRetryDelay)<<min(f.Attempts-immediateAttempts, maxDoublings), maxRetryDelay)
		return a.newEmptyPlaceholder(g, &logpb.Failure{Unordered: f.Unordered, RetryAt: a.now + delay})
	}
	a.emit(e)
	return a.groupQueue(g, refusedPrefix)
}

// setAsideIfRefused queues w, which s held, among the refused messages of g if it has failed too often.
func (a *applier) setAsideIfRefused(g *group, w postedMessage, s *sess, moves *receiptMoves) (refused bool) {
	if refused = w.msg.Failure.Confirmed >= maxConfirmedFailures; refused {
		a.reassignMessage(w, s, a.queueForFailed(g, w.msg, w.msg.Failure), moves)
	}
	return refused
}

// addRetry adds the placeholder of a failed message to a plan.
func (p *dispatchPlan) addRetry(m groupMember, now int64) {
	f := m.sess.rec.Failure
	switch waits, ordered := p.expireAt(f.RetryAt, now), p.strategy != ShareSpread && !f.Unordered; {
	case ordered && waits:
		p.awaited = append(p.awaited, m)
	case ordered:
		p.absent = append(p.absent, m)
	case !waits:
		p.retries = append(p.retries, m)
	}
}

// requeueRetries moves the failed messages that are due to the end of the backlog. At its front, many of them could keep
// all other messages from the workers.
func (a *applier) requeueRetries(g *group, budget *reassignBudget) {
	if plan := a.planOf(g); len(plan.workers) > 0 {
		for _, m := range plan.retries {
			a.reassignFrom(m, anyPos, budget, func(*logpb.Message) groupMember { return a.groupQueue(g, "") })
		}
	}
}

// One ShareSettle ends when it has handled this many messages or bytes.
const MaxSettledMessages, MaxSettledBytes = maxReassignMessages, maxReassignBytes

// applyShareSettle retries or discards failed messages, and returns their number.
func (a *applier) applyShareSettle(c *logpb.ShareSettle) (count int) {
	budget := reassignBudget{MaxSettledMessages, MaxSettledBytes}
	isSelected := func(p session.Pos) bool { return c.From <= uint64(p) && uint64(p) <= c.To }
	for _, m := range a.failureQueues(c.Name) {
		g := m.sub.filter.group
		if budget.isSpent() {
			break
		}
		if f := m.sess.rec.Failure; c.Retry && f != nil && !f.Unordered && a.visible.strategyOf(g) != ShareSpread {
			if isSelected(a.heldBy(m).lastPos()) { // It keeps its place at the front of its partition.
				m.sess.rec.Failure, count = nil, count+1
				a.putSession(m.sess)
				a.scheduleGroupsOf(m.sess)
			}
			continue
		}
		a.reassignFrom(m, isSelected, &budget, func(msg *logpb.Message) (nowhere groupMember) {
			if msg.Failure, count = nil, count+1; c.Retry {
				return a.groupQueue(g, "")
			}
			return nowhere
		})
		a.scheduleReassign(g)
	}
	return count
}

// failureQueues returns the placeholders with the failed messages of the share groups that have a name.
func (st *state) failureQueues(name string) (all []groupMember) {
	for text, g := range st.groups {
		if of, _, _ := topics.SplitShared(text); of != name {
			continue
		}
		for _, m := range g.memberList() {
			if m.sess.holdsFailed() {
				all = append(all, m)
			}
		}
	}
	slices.SortFunc(all, func(x, y groupMember) int { return cmp.Compare(x.sub.filter.id, y.sub.filter.id) })
	return all
}
