package consensus

import (
	"math"
	"slices"
	"time"
)

// A node that answers is not always a node that works. The leader therefore measures how long each node would keep
// a client waiting, and compares that with a quorum of the voters. docs/operations/slow-nodes.md states the rules,
// and DESIGN.md has the reasons. This file has no clock or lock of its own.

// Cause is why a node is slower than the others.
type Cause string

// These are the causes that the leader can tell apart.
const (
	CauseDisk    Cause = "disk"    // its writes to the Raft log are slow
	CauseCPU     Cause = "cpu"     // it is busy applying entries
	CauseNetwork Cause = "network" // neither of these
)

const (
	// slowFactor is how many times slower than a quorum a node must be to count as slow.
	slowFactor = 4
	// recoveryDivisor is how much more slowly a meter empties than it fills.
	recoveryDivisor = 4
	// overloadFactor multiplies the time that a node is given while the cluster is overloaded.
	overloadFactor = 4
)

// progressLimits are the durations of the rules. All follow from the lease; the comments give those for 5 s.
type progressLimits struct {
	lease     time.Duration
	delay     time.Duration // 1 s: the time between two reports, and the least delay that counts as late
	write     time.Duration // 200 ms: the least time per write for which a leader gives way
	patience  time.Duration // 3 s: for how long a node may be late
	stall     time.Duration // 8 s: for how long after its first delay a node keeps its clients in any case
	exclusion time.Duration // 30 s: the least time for which a node is excluded
}

func limitsFor(lease time.Duration) progressLimits {
	return progressLimits{lease: lease, delay: lease / 5, write: lease / 25, patience: 3 * lease / 5, stall: 8 * lease / 5, exclusion: 6 * lease}
}

// slowWrite is the time of a write from which a disk explains a delay.
func (l progressLimits) slowWrite() time.Duration { return l.delay / 2 }

// meter adds up the time for which a condition holds. It also fills if the condition comes and goes.
type meter time.Duration

// update accounts for the time step, and reports whether the meter has reached limit.
func (m *meter) update(holds bool, step, limit time.Duration) bool {
	if !holds {
		step /= -recoveryDivisor
	}
	*m = meter(min(max(time.Duration(*m)+step, 0), limit))
	return time.Duration(*m) == limit
}

// decay returns the recent peak of a duration after a time step. It falls to a third within span.
func decay(peak, current, step, span time.Duration) time.Duration {
	return max(current, time.Duration(float64(peak)*math.Exp(-float64(step)/float64(span))))
}

// nodeProgress is what the leader knows about one run of a node.
type nodeProgress struct {
	selfReport
	reportedAt time.Duration
	// lateBy is for how long it had had something outstanding at that time.
	lateBy    time.Duration
	peakWrite time.Duration
	// batchesLost means that its batches do not reach the leader, although its reports do and it keeps up with the log.
	batchesLost bool
	// serving means that it has its current incarnation. A node that is still catching up to that has no clients.
	serving bool
	catchUp catchUp

	late         meter
	delayedSince time.Duration // when the first delay began that late still counts
	isDue        bool          // it is to be excluded at its next request

	excluded      Cause
	excludedUntil time.Duration
}

// catchUp follows a new incarnation until it has reached the leader's log. The entries behind its NodeUp are as old as
// the way to that entry was long, so its delay says nothing about its health yet. It takes no clients while it is late.
type catchUp struct {
	active bool
	// deadline is when the node is judged although it is still behind. It is 0 until the node has its incarnation.
	deadline time.Duration
	lateBy   time.Duration // when deadline was set
}

// leaderView is what progressJudge.update needs besides the nodes' reports.
type leaderView struct {
	self   string
	voters []string
	// commitDelay is for how long the oldest entry that is not committed has been in the leader's log.
	commitDelay time.Duration
	// write is how long the leader's writes take if several in a row were slow, and latestWrite how long the last one did.
	write, latestWrite time.Duration
	// currentWrite is how long its write in progress has taken, or 0. All nodes wait for that.
	currentWrite time.Duration
}

// progressJudge decides, for one term of a leader, which nodes take no clients and when the leader gives way.
type progressJudge struct {
	progressLimits
	nodes      map[string]*nodeProgress
	view       leaderView
	began, now time.Duration // of the term, and of the last update

	quorumDelay, peakDelay time.Duration
	overloadedUntil        time.Duration
	slowDisk, slowCommits  meter
}

func newProgressJudge(self string, limits progressLimits, now time.Duration) *progressJudge {
	return &progressJudge{progressLimits: limits, nodes: map[string]*nodeProgress{}, view: leaderView{self: self}, began: now, now: now}
}

// record takes a node's report. lag is for how long the leader has had the oldest entry that the node has not
// applied.
func (j *progressJudge) record(node string, r selfReport, lag time.Duration, serving bool, now time.Duration) {
	// The reports that were due during a cut may be lost. The next one shows no delay, although the clients have waited.
	var silence time.Duration
	n := j.nodes[node]
	if n == nil || n.Process != r.Process { // A new leader continues what the last one has told the node.
		n = &nodeProgress{late: meter(min(r.DelayedFor, j.patience)), delayedSince: now - r.DelayedFor}
		if j.nodes[node] = n; r.Excluded != "" {
			n.excluded, n.excludedUntil, n.late = r.Excluded, now+r.ReturnsIn, meter(j.patience)
		}
	} else if j.isHeard(n) {
		silence = j.overdue(n)
	}
	// All have waited for the election, so the time before this term counts only if the node's own disk has taken it.
	n.selfReport, n.reportedAt, n.lateBy = r, now, min(max(lag, r.Waiting), max(now-j.began, r.Write))
	n.peakWrite, n.serving = max(n.peakWrite, r.Write), serving
	n.batchesLost = n.lateBy > max(j.delay, slowFactor*lag)
	n.lateBy = max(n.lateBy, silence)
	j.followCatchUp(n, now)
	j.checkExclusion(n)
}

// followCatchUp updates n.catchUp after a report. A node has the time of a stall, which starts again whenever its delay
// has shrunk while no client waited for it. Another incarnation gets no new time, or a link that keeps breaking would
// never be excluded.
func (j *progressJudge) followCatchUp(n *nodeProgress, now time.Duration) {
	switch c := &n.catchUp; {
	case n.excluded != "", n.serving && n.lateBy <= j.delay:
		*c = catchUp{}
	case !n.serving:
		c.active = true
	case c.active && (c.deadline == 0 || n.Empty && n.lateBy <= c.lateBy-j.delay):
		c.deadline, c.lateBy = now+j.stall, n.lateBy
	}
}

// overdue returns for how long the node's next report has been overdue.
func (j *progressJudge) overdue(n *nodeProgress) time.Duration {
	return max(j.now-n.reportedAt-j.delay, 0)
}

// delayOf returns for how long the node has been keeping its clients waiting.
func (j *progressJudge) delayOf(n *nodeProgress) time.Duration { return n.lateBy + j.overdue(n) }

// isHeard reports whether the node still asks for leases.
func (j *progressJudge) isHeard(n *nodeProgress) bool {
	return n != nil && j.now-n.reportedAt <= j.lease
}

// isOverloaded reports whether a quorum of the voters has been busy within the last lease.
func (j *progressJudge) isOverloaded() bool { return j.now < j.overloadedUntil }

// update advances the judgement to now, and returns why the leader should give way, or "".
func (j *progressJudge) update(view leaderView, now time.Duration) Cause {
	step := min(now-j.now, j.delay) // A longer step means that the leader itself was paused.
	j.view, j.now = view, now
	j.quorumDelay = max(j.measureQuorum(), view.commitDelay, view.currentWrite, 2*view.write)
	j.peakDelay = decay(j.peakDelay, j.quorumDelay, step, j.lease)
	if j.countVoters(func(_ string, n *nodeProgress) bool { return n.Busy }) > len(view.voters)/2 {
		j.overloadedUntil = now + j.lease
	}
	for _, n := range j.nodes {
		n.peakWrite = decay(n.peakWrite, n.Write, step, j.lease)
		if !j.isHeard(n) {
			continue // Its meter stays as it is, so one outage excludes nobody, but a second one soon after does.
		}
		if n.late == 0 {
			n.delayedSince = n.reportedAt - n.lateBy
		}
		n.late.update(j.isLate(n) && !n.catchUp.active, step, j.patience)
		j.checkExclusion(n)
	}
	return j.judgeLeader(step)
}

// measureQuorum returns the delay that a quorum of the voters does not exceed, or 0 until a quorum has reported.
func (j *progressJudge) measureQuorum() time.Duration {
	var delays []time.Duration
	for _, voter := range j.view.voters {
		if n := j.nodes[voter]; n != nil {
			delays = append(delays, j.delayOf(n))
		}
	}
	if quorum := len(j.view.voters)/2 + 1; len(delays) >= quorum {
		slices.Sort(delays)
		return delays[quorum-1]
	}
	return 0
}

// isLate reports whether the node is much slower than a quorum. It is the one measure for refusing new clients, for an
// exclusion and for the return.
func (j *progressJudge) isLate(n *nodeProgress) bool {
	limit := max(j.delay, slowFactor*j.peakDelay)
	switch {
	case !n.serving && n.excluded == "":
		return false
	case !j.isOverloaded() || n.Write >= j.delay:
	case n.Saturated:
		return false // All nodes admit fewer clients until it has caught up.
	case n.isBusy():
		limit = max(limit, overloadFactor*j.stall) // Moving its clients would only add to the load.
	}
	return j.delayOf(n) > limit
}

// hasFullMeter reports whether the node has been late for as long as it may be.
func (j *progressJudge) hasFullMeter(n *nodeProgress) bool {
	return time.Duration(n.late) >= j.patience
}

// checkExclusion marks a node for exclusion if it is known to be still late when a single stall would be over, or
// when its time to catch up is.
func (j *progressJudge) checkExclusion(n *nodeProgress) {
	knownUntil := n.reportedAt + j.overdue(n)
	switch {
	case !j.isLate(n):
	case !n.catchUp.active:
		n.isDue = n.isDue || j.hasFullMeter(n) && knownUntil-n.delayedSince >= j.stall
	case knownUntil >= n.catchUp.deadline:
		n.catchUp, n.late, n.isDue = catchUp{}, meter(j.patience), true
	}
}

// countVoters counts the voters that are heard and for which is returns true.
func (j *progressJudge) countVoters(is func(node string, n *nodeProgress) bool) (count int) {
	for _, voter := range j.view.voters {
		if n := j.nodes[voter]; j.isHeard(n) && is(voter, n) {
			count++
		}
	}
	return count
}

// othersFormQuorum reports whether the voters other than the leader for which is returns true are a quorum.
func (j *progressJudge) othersFormQuorum(is func(*nodeProgress) bool) bool {
	return j.countVoters(func(node string, n *nodeProgress) bool {
		return node != j.view.self && j.now-n.reportedAt <= j.lease/2 && is(n)
	}) > len(j.view.voters)/2
}

// judgeLeader returns why the leader should give way, or "". It gives way only to a quorum that does not need it.
func (j *progressJudge) judgeLeader(step time.Duration) Cause {
	write := j.view.write
	slowDisk := (write >= j.delay || write >= j.write && !j.isOverloaded()) &&
		j.othersFormQuorum(func(n *nodeProgress) bool { return n.excluded == "" && slowFactor*n.peakWrite <= write })
	// If batches are not committed although no disk is slow and the others have nothing to do, a link is at fault. Only
	// another leader can show whether it is this one's, so that is tried once.
	stuck := j.quorumDelay > j.delay || j.countVoters(func(node string, n *nodeProgress) bool {
		return node != j.view.self && n.batchesLost && j.overdue(n) < j.delay
	}) > 0
	mayBeLink := j.view.latestWrite < j.delay && j.countVoters(func(_ string, n *nodeProgress) bool { return n.GaveWay }) == 0 &&
		j.othersFormQuorum(func(n *nodeProgress) bool { return !n.isBusy() && n.peakWrite < j.write && n.excluded == "" })
	switch own := j.nodes[j.view.self]; {
	case j.slowDisk.update(slowDisk, step, j.patience):
		return CauseDisk
	case j.slowCommits.update(mayBeLink && stuck, step, j.patience):
		return CauseNetwork
	case own != nil && j.hasFullMeter(own) &&
		j.othersFormQuorum(func(n *nodeProgress) bool { return n.excluded == "" && j.delayOf(n) <= j.delay }):
		return CauseCPU // It has the entries, and does not apply them.
	}
	return ""
}

// admit decides on the lease request that was just recorded.
func (j *progressJudge) admit(node string) verdict {
	n, replaceable := j.nodes[node], j.isReplaceable(node)
	switch {
	case node == j.view.self: // A leader that is slow gives way instead.
		n.excluded = ""
	case !n.Closed && !replaceable && j.now-j.began > j.delay: // By then, the others have reported.
		n.excluded = ""
	case n.excluded == "" && n.isDue && planted != laggingNodeStays:
		n.excluded, n.excludedUntil = j.causeOf(n), j.now+j.exclusion
	case n.late == 0 && j.now >= n.excludedUntil:
		n.excluded = ""
	}
	n.isDue = false
	v := verdict{Excluded: n.excluded, Slow: j.quorumDelay > j.delay, Overloaded: j.isOverloaded(), CheckDisk: j.view.currentWrite >= j.write}
	if n.late > 0 {
		v.DelayedFor = j.now - n.delayedSince
	}
	if n.excluded != "" {
		v.ReturnsIn = max(n.excludedUntil-j.now, recoveryDivisor*time.Duration(n.late))
	} else if v.Late = replaceable && j.isLate(n); v.Late {
		v.LateCause = j.causeOf(n)
	}
	return v
}

// isSaturated reports whether logins use all the CPU time of a node in an overloaded cluster.
func (j *progressJudge) isSaturated(node string) bool {
	n := j.nodes[node]
	return n != nil && n.serving && n.Saturated && j.isOverloaded()
}

// graceOf returns for how long a node keeps its incarnation after its lease has expired. A saturated node can miss
// its renewals and be well, and the wills and reconnects of all its clients would add to the load.
func (j *progressJudge) graceOf(node string) time.Duration {
	if j.isSaturated(node) {
		return (overloadFactor - 1) * j.lease
	}
	return 0
}

func (j *progressJudge) causeOf(n *nodeProgress) Cause {
	switch {
	case n.peakWrite >= j.slowWrite():
		return CauseDisk
	case n.Busy:
		return CauseCPU
	}
	return CauseNetwork
}

// isReplaceable reports whether another node would take the clients of this one, and serve them in time.
func (j *progressJudge) isReplaceable(node string) bool {
	for other, n := range j.nodes {
		isBehind := (j.hasFullMeter(n) || n.catchUp.active) && j.isLate(n)
		if other != node && j.isHeard(n) && n.serving && !n.Closed && n.excluded == "" && !isBehind {
			return true
		}
	}
	return false
}

// wouldLeadBadly reports whether a voter is so slow that the leader would give way in its place. write is how long
// the leader's own writes take.
func (j *progressJudge) wouldLeadBadly(node string, write time.Duration) bool {
	n := j.nodes[node]
	return n != nil && (n.excluded != "" || j.isLate(n) || n.peakWrite >= max(j.write, slowFactor*write))
}
