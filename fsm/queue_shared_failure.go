package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// If a member's connection ends through its own fault, a message that was its only job in flight has had a failed attempt.
// If there were several, they are suspects, and are sent one at a time from then on. After its second attempt, a message
// waits on a placeholder of its own before each further one. It is refused, and waits for an operator, once it has failed
// often enough on members that complete other jobs. So an outage in which every job fails refuses nothing. Below levelV060,
// the oldest job in flight has the attempt.

// These decide what apply stores, so changing one needs a feature level. Times are in ms of cluster time.
const (
	immediateAttempts = 2
	firstRetryDelay   = 5000 // It doubles with each attempt.
	maxRetryDelay     = 60_000
	// maxConfirmedFailures is the value of Failure.confirmed at which a message is refused.
	maxConfirmedFailures = 3
	// maxOrderedAttempts is after how many attempts later messages of its partition pass it in any case.
	maxOrderedAttempts = 20
	// firstIsolation is for how long suspects are sent one at a time. It doubles with each crash that they were part of.
	// Without a limit, one broken connection would stop a worker that acknowledges in batches for hours.
	firstIsolation = 120_000
	maxDoublings   = 8
	// minSuspiciousDisconnects is after how many normal disconnects, at least, a job is suspected of causing them.
	minSuspiciousDisconnects = 5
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
	if f := s.rec.Failure; f != nil && session.Pos(f.Pos) == w.pos && w.msg.Failure.GetCause() == "" {
		f = proto.CloneOf(f)
		f.Pos = 0
		return f
	}
	return w.msg.Failure
}

// nextFailure returns the record that follows last, which may be nil, after an attempt by s.
func (a *applier) nextFailure(s *sess, last *logpb.Failure, confirmed bool) *logpb.Failure {
	f := &logpb.Failure{
		Attempts: last.GetAttempts() + 1, Confirmed: last.GetConfirmed(), Unordered: last.GetUnordered(), Disconnects: last.GetDisconnects(),
		At: a.precedingPos(), Stamp: a.now, Client: s.client,
	}
	if confirmed {
		f.Confirmed++
	}
	return f
}

// recordFailures counts the failed attempts that a disconnect record shows. The caller stores s afterwards.
func (a *applier) recordFailures(s *sess, c *logpb.Release) {
	if a.reached < levelV050 {
		return
	}
	if s.rec.LastJob = max(s.rec.LastJob, c.LastJob); !isClientsFault(c) {
		return
	}
	a.returnSkipped(s, true)
	oldest, newest := session.Pos(c.UnfinishedJob), session.Pos(c.NewestJob)
	m, job, found := a.findJob(s, oldest)
	hasLeft := a.reached >= levelV060 && disconnectReasonOf(c) == ReasonDisconnect
	switch {
	case hasLeft && (!found || !a.countDisconnect(m, job)):
	case newest > oldest:
		a.isolateJobs(s, newest, hasLeft)
		if found && a.keepsJobs(m) { // A session has room for one record, so only its oldest job becomes a suspect.
			s.rec.Failure = a.asSuspect(s.failureOf(job))
			s.rec.Failure.Pos = uint64(job.pos)
		}
	case found:
		a.recordFailure(m, job, hasLeft)
	}
}

// findJob returns the message that s holds at p for a share group, if it can go to another member.
func (a *applier) findJob(s *sess, p session.Pos) (_ groupMember, _ postedMessage, found bool) {
	if p == 0 || !s.canReassign()(p) {
		return groupMember{}, postedMessage{}, false
	}
	for _, n := range s.sharedSubs() {
		if _, found := a.heldBy(groupMember{s, n}).search(p); found {
			// It is missing only if the store has failed.
			if stored, _ := a.readSharedBacklog(n, p-1, &reassignBudget{1, math.MaxInt}, anyPos); len(stored) > 0 {
				return groupMember{s, n}, stored[0], true
			}
		}
	}
	return groupMember{}, postedMessage{}, false
}

// countDisconnect counts that m has left normally before it finished a job. It reports whether that has happened to the job
// more often than two deployments of the group's members can explain.
func (a *applier) countDisconnect(m groupMember, job postedMessage) (isSuspicious bool) {
	f := cloneFailure(m.sess.failureOf(job))
	f.Disconnects++
	f.Pos, m.sess.rec.Failure = uint64(job.pos), f
	members := 0
	for _, other := range m.sub.filter.group.memberList() {
		if other.isSubscribed() {
			members++
		}
	}
	return int(f.Disconnects) > max(minSuspiciousDisconnects, 2*members)
}

func cloneFailure(f *logpb.Failure) *logpb.Failure {
	return proto.CloneOf(cmp.Or(f, new(logpb.Failure)))
}

// keepsJobs reports whether the jobs that m had in flight stay in its session. Its unfinished QoS 2 messages do, and are sent
// first when it returns, so they would overtake an earlier job that went back to a group that keeps the order.
func (a *applier) keepsJobs(m groupMember) bool {
	return a.reached >= levelV060 && a.visible.strategyOf(m.sub.filter.group) != ShareSpread && m.sess.hasUnfinishedQoS2()
}

// asSuspect returns the record that follows last, which may be nil, after a crash among several jobs.
func (a *applier) asSuspect(last *logpb.Failure) *logpb.Failure {
	f := cloneFailure(last)
	f.AloneUntil = max(f.AloneUntil, a.now+int64(firstIsolation)<<min(f.Crashes, maxDoublings))
	f.Crashes++
	return f
}

// isolateJobs returns the jobs of s up to newest to their groups as suspects. If the member has left normally, they all get
// the count of disconnects of the oldest, which is in the session.
func (a *applier) isolateJobs(s *sess, newest session.Pos, hasLeft bool) {
	ofOldest := s.rec.Failure
	for _, n := range s.sharedSubs() {
		m := groupMember{s, n}
		canReassign := s.canReassign()
		if !a.hasWindow(n) || a.keepsJobs(m) ||
			!slices.ContainsFunc(a.heldBy(m).list, func(h heldMessage) bool { return h.pos <= newest && canReassign(h.pos) }) {
			continue
		}
		s.rec.Failure = nil // It would replace the record that is made here.
		g, to := n.filter.group, groupMember{}
		m = a.returnLaterJobs(m, func(p session.Pos) bool { return p > newest })
		isSuspect := func(p session.Pos) bool { return p <= newest }
		a.reassignFrom(m, isSuspect, &reassignBudget{maxBulkMessages, maxBulkBytes}, func(msg *logpb.Message) groupMember {
			f := a.asSuspect(msg.Failure)
			if hasLeft {
				f.Disconnects = ofOldest.Disconnects
			}
			if msg.Failure = f; to.sess == nil {
				to = a.newEmptyPlaceholder(g, nil)
			}
			return to
		})
	}
}

// returnLaterJobs returns the messages of m that must wait behind a failed one to a group that keeps the order. They move
// first, as takeOverInOrder expects. It returns m as it is afterwards.
func (a *applier) returnLaterJobs(m groupMember, isLater func(session.Pos) bool) groupMember {
	if a.visible.strategyOf(m.sub.filter.group) != ShareSpread {
		a.returnToGroup(m, isLater, new(reassignBudget))
		m.sub = m.sess.findSub(m.sub.Filter)
	}
	return m
}

// recordFailure counts a failed attempt of a message that m holds, and takes it from m. If m has left normally, the attempt
// only delays the message: it is neither passed nor refused.
func (a *applier) recordFailure(m groupMember, job postedMessage, hasLeft bool) {
	s, g := m.sess, m.sub.filter.group
	held := a.heldBy(m)
	i, _ := held.search(job.pos)
	last := s.failureOf(job)
	counts := last.GetAttempts() >= immediateAttempts && !hasLeft
	f := a.nextFailure(s, last, counts && s.rec.LastJob > last.At)
	f.Unordered = f.Unordered || counts && a.mayBePassed(g, held.list[i], last)
	f.Pos, s.rec.Failure = uint64(job.pos), f
	if a.reached >= levelV060 {
		f.AloneUntil = math.MaxInt64
	} else if f.Attempts < immediateAttempts {
		return
	}
	if f.Attempts <= immediateAttempts && a.keepsJobs(m) { // Later messages may pass it only from its third attempt on.
		return
	}
	if !f.Unordered {
		m = a.returnLaterJobs(m, func(p session.Pos) bool { return p != job.pos })
	}
	a.reassignFrom(m, func(p session.Pos) bool { return p == job.pos }, &reassignBudget{1, math.MaxInt}, func(msg *logpb.Message) groupMember {
		if f.Attempts < immediateAttempts {
			return a.newEmptyPlaceholder(g, nil)
		}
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
		case !m.hasQueued(), s.isRefusedQueue(), s.rec.Deferral != nil, s.holdsFailed() && s.rec.Failure.Unordered:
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
		delay := min(int64(firstRetryDelay)<<min(f.Attempts-immediateAttempts, maxDoublings), maxRetryDelay)
		return a.newEmptyPlaceholder(g, &logpb.Failure{Unordered: f.Unordered, RetryAt: a.now + delay})
	}
	a.emit(e)
	return (&refuser{a: a, text: g.text}).queue()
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

// applyShareSettle retries or discards failed messages, and returns their number. It retries none of a group that has ended.
func (a *applier) applyShareSettle(c *logpb.ShareSettle) (count int) {
	budget := reassignBudget{MaxSettledMessages, MaxSettledBytes}
	isSelected := func(p session.Pos) bool { return c.From <= uint64(p) && uint64(p) <= c.To }
	for _, m := range a.failureQueues(c.Name) {
		g := m.sub.filter.group
		if budget.isSpent() {
			break
		}
		if c.Retry && g.isAbandoned() {
			continue
		}
		// A long queue of newer messages would otherwise be scanned by each command.
		first, _ := a.readSharedBacklog(m.sub, m.sess.cursorPos(), &reassignBudget{1, math.MaxInt}, anyPos)
		if a.reached >= LevelV070 && len(first) > 0 && uint64(first[0].pos) > c.To {
			continue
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
	for _, g := range st.groupIndex.byName[name] {
		for _, m := range g.memberList() {
			if m.sess.holdsFailed() {
				all = append(all, m)
			}
		}
	}
	slices.SortFunc(all, compareRefusedQueues)
	return all
}
