package consensus

import (
	"math"
	"slices"
	"time"
)

// A node that answers is not always a node that works. The leader therefore measures how long each node would keep
// a client waiting, and compares that with a quorum of the voters. It excludes a node that is much slower, and gives
// way if it is the cause itself. DESIGN.md has the reasons; this file has the rules, and no clock or lock of its own.

// Cause is why a node is slower than the others.
type Cause string

// These are the causes that the leader can tell apart.
const (
	CauseDisk    Cause = "disk"    // its writes to the Raft log are slow
	CauseCPU     Cause = "cpu"     // it is busy applying entries
	CauseNetwork Cause = "network" // neither of these
)

// selfReport is what a node says about itself in each lease request. Nodes before 0.5.0 leave it empty.
type selfReport struct {
	// Process identifies this run of the program. Unlike the nonce, it outlasts the loss of a lease.
	Process string `json:"process,omitempty"`
	// Waiting is for how long its oldest batch has been in flight.
	Waiting time.Duration `json:"waiting,omitempty"`
	// Write is how long its last write to the Raft log took, or the current one if that is longer.
	Write time.Duration `json:"write,omitempty"`
	// Busy means that applying entries takes more than 1/slowFactor of its time.
	Busy bool `json:"busy,omitempty"`
	// Empty means that no client is connected to it, and Closed that it would accept none even with a lease.
	Empty  bool `json:"empty,omitempty"`
	Closed bool `json:"closed,omitempty"`
	// Excluded is set from its exclusion until its next lease, so that the next leader knows of it.
	Excluded Cause `json:"excluded,omitempty"`
	// GaveWay means that it recently gave up leadership without knowing that it was the cause.
	GaveWay bool `json:"gave_way,omitempty"`
	// Resigned means that it gave way, or lost contact with the quorum as the leader, within the last few leases.
	Resigned bool `json:"resigned,omitempty"`
}

const (
	// slowFactor is how many times slower than a quorum a node must be to count as slow.
	slowFactor = 4
	// recoveryDivisor is how much more slowly a patience meter empties than it fills.
	recoveryDivisor = 4
	// maxProbationDoublings limits the probation of a node that is excluded again and again to 64 leases.
	maxProbationDoublings = 6
)

// progressLimits are the durations of the rules. All follow from the lease; the comments give those for 5 s.
type progressLimits struct {
	lease     time.Duration // 5 s
	delay     time.Duration // 1 s: the time between two reports, and the least delay that counts as slow
	write     time.Duration // 200 ms: the least time per write for which a leader gives way
	patience  time.Duration // 3 s: for how long a node may be slow
	overload  time.Duration // 30 s: the delay that load can explain
	grace     time.Duration // 10 s: for how long after its lease an overloaded node may be silent
	probation time.Duration // 5 s: for how long an excluded node must be well, the first time
	memory    time.Duration // 10 min: for how long an exclusion lengthens the next probation
}

func limitsFor(lease time.Duration) progressLimits {
	return progressLimits{
		lease: lease, delay: lease / 5, write: lease / 25, patience: 3 * lease / 5, overload: 6 * lease, grace: 2 * lease,
		probation: lease, memory: 120 * lease,
	}
}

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
	// serving means that it has its current incarnation. A node that is still catching up to that has no clients.
	serving bool
	// overloaded means that it was serving and busy in a storm at that time, and that two voters were busy.
	overloaded bool

	slow meter
	sick bool // slow has filled since its last request
	// pardonedUntil is until when a further loss of its lease by silence leads to a probation.
	pardonedUntil time.Duration

	excluded   Cause
	inherited  bool // the node reported that exclusion, which was made before this term
	exclusions int
	excludedAt time.Duration
	unwellAt   time.Duration
}

// leaderView is what progressJudge.update needs besides the nodes' reports.
type leaderView struct {
	self   string
	voters []string
	// commitDelay is for how long the oldest entry that is not committed has been in the leader's log.
	commitDelay time.Duration
	// write is how long the leader's writes take, if several in a row were slow.
	write time.Duration
	storm bool // far more clients connect and disconnect than usual
}

// progressJudge decides, for one term of a leader, which nodes get no lease and when the leader gives way.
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
	n := j.nodes[node]
	if n == nil || n.Process != r.Process {
		if n = (&nodeProgress{reportedAt: now}); r.Resigned {
			n.reportedAt = j.began
		}
		if j.nodes[node] = n; r.Excluded != "" {
			j.exclude(n, r.Excluded)
			n.inherited = true
		}
	}
	// One outage is no sign of a lasting fault. An older version does not say whether it has restarted.
	if now-n.reportedAt > j.lease && (now >= n.pardonedUntil || r.Process == "") {
		n.sick, n.slow, n.pardonedUntil = false, 0, now+j.memory
		n.exclusions, n.excludedAt = 1, now
	}
	n.selfReport, n.reportedAt, n.lateBy = r, now, max(lag, r.Waiting)
	n.peakWrite, n.serving = max(n.peakWrite, r.Write), serving
	n.overloaded = serving && r.Busy && j.view.storm && now < j.overloadedUntil
}

// delayOf returns for how long the node has been keeping its clients waiting. That grows while a report is overdue.
func (j *progressJudge) delayOf(n *nodeProgress) time.Duration {
	return n.lateBy + max(j.now-n.reportedAt-j.delay, 0)
}

// isHeard reports whether the node still asks for leases.
func (j *progressJudge) isHeard(n *nodeProgress) bool {
	return n != nil && j.now-n.reportedAt <= j.lease
}

// isBusy takes a node of an older version for busy, so that it is neither excluded for load nor expected to lead better.
func (n *nodeProgress) isBusy() bool { return n.Busy || n.Process == "" }

// update advances the judgement to now, and returns why the leader should give way, or "".
func (j *progressJudge) update(view leaderView, now time.Duration) Cause {
	step := min(now-j.now, j.delay) // A longer step means that the leader itself was paused.
	j.view, j.now = view, now
	j.quorumDelay = max(j.measureQuorum(), view.commitDelay, 2*view.write)
	j.peakDelay = decay(j.peakDelay, j.quorumDelay, step, j.lease)
	if j.countVoters(func(_ string, n *nodeProgress) bool { return n.Busy }) > 1 {
		j.overloadedUntil = now + 2*j.lease
	}
	for _, n := range j.nodes {
		n.peakWrite = decay(n.peakWrite, n.Write, step, j.lease)
		delay, limit := j.delayOf(n), j.delayLimit(n)
		n.sick = n.slow.update(n.serving && delay > limit, step, j.patience) || n.sick
		if max(delay, n.Write) > min(limit, now-j.began)/2 { // A new leader sees no delay from before its term.
			n.unwellAt = now
		}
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

// delayLimit returns the delay above which a node counts as slow.
func (j *progressJudge) delayLimit(n *nodeProgress) time.Duration {
	if n.overloaded && n.Write < j.delay {
		return math.MaxInt64 // All nodes admit fewer clients until it has caught up.
	}
	limit := max(j.delay, slowFactor*j.peakDelay)
	if n.Resigned { // The peak is from the time in which it led.
		limit = max(j.delay, slowFactor*j.quorumDelay)
	}
	if j.view.storm && n.Write < j.delay || j.now < j.overloadedUntil && n.isBusy() {
		return max(limit, j.overload) // Moving its clients would only add to the load.
	}
	return limit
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
	write, storm := j.view.write, j.view.storm
	slowDisk := (write >= j.delay || write >= j.write && !storm) &&
		j.othersFormQuorum(func(n *nodeProgress) bool { return n.excluded == "" && slowFactor*n.peakWrite <= write })
	// If commits are slow although the others have nothing to do, the leader's link or all links are at fault. Only
	// another leader can show which, so that is tried once.
	mayBeLink := !storm && j.countVoters(func(_ string, n *nodeProgress) bool { return n.GaveWay }) == 0 &&
		j.othersFormQuorum(func(n *nodeProgress) bool {
			return !n.isBusy() && n.peakWrite < j.write && (n.excluded == "" || j.wasJustBlamed(n))
		})
	switch own := j.nodes[j.view.self]; {
	case j.slowDisk.update(slowDisk, step, j.patience):
		return CauseDisk
	case j.slowCommits.update(mayBeLink && j.quorumDelay > j.delay, step, j.patience), mayBeLink && j.isSecondLinkSlow():
		return CauseNetwork
	case own != nil && own.sick:
		own.sick = false
		if !storm && j.othersFormQuorum(func(n *nodeProgress) bool { return n.excluded == "" && j.delayOf(n) <= j.delay }) {
			return CauseCPU // It has the entries, and does not apply them.
		}
	}
	return ""
}

// wasJustBlamed reports whether a node was recently excluded for its link, of which the other end is the leader's.
func (j *progressJudge) wasJustBlamed(n *nodeProgress) bool {
	return n.excluded == CauseNetwork && !n.Resigned && j.now-n.excludedAt <= resignIntervalLeases*j.lease
}

// isSecondLinkSlow reports whether another node is becoming slow just after one was excluded for its link.
// An earlier leader's exclusion says nothing about the links of this one.
func (j *progressJudge) isSecondLinkSlow() bool {
	var first, second bool
	for node, n := range j.nodes {
		first = first || j.wasJustBlamed(n) && !n.inherited
		second = second || node != j.view.self && n.excluded == "" && j.isHeard(n) && time.Duration(n.slow) >= j.delay
	}
	return first && second
}

// admit decides on the lease request that was just recorded. It returns why the node gets no lease, or "".
func (j *progressJudge) admit(node string) Cause {
	n := j.nodes[node]
	switch {
	case node == j.view.self:
		n.excluded = "" // A leader that is slow gives way instead.
		return ""
	case !n.Closed && !j.isReplaceable(node) && j.now-j.began > j.delay: // By then, the others have reported.
		n.excluded = ""
	case n.excluded == "" && (n.sick || j.isConfirmedCause(n)):
		j.exclude(n, j.causeOf(n))
	case n.excluded != "" && j.now-n.unwellAt >= j.probation<<min(n.exclusions-1, maxProbationDoublings):
		n.excluded, n.excludedAt, n.slow = "", j.now, 0
	}
	n.sick = false
	return n.excluded
}

// isConfirmedCause reports whether a node that has just given way for slow commits is still slow, and the others are not.
func (j *progressJudge) isConfirmedCause(n *nodeProgress) bool {
	return n.Resigned && n.GaveWay && j.now-j.began > j.delay && j.quorumDelay <= j.delay && j.delayOf(n) > j.delayLimit(n)
}

// graceOf returns for how long a node keeps its incarnation after its lease has expired. An overloaded node can miss
// its renewals and be well, and the wills and reconnects of all its clients would add to the load.
func (j *progressJudge) graceOf(node string) time.Duration {
	if j.isOverloaded(node) {
		return j.grace
	}
	return 0
}

func (j *progressJudge) isOverloaded(node string) bool {
	n := j.nodes[node]
	return n != nil && n.overloaded
}

// mustCatchUp reports whether a node that has just reported is too far behind to begin serving. In a storm it gains
// little on the others, so it would take clients only to be excluded.
func (j *progressJudge) mustCatchUp(node string) bool {
	n := j.nodes[node]
	return n != nil && j.view.storm && node != j.view.self &&
		j.delayOf(n) > max(j.delayLimit(n), j.overload)/2 && j.isReplaceable(node)
}

// isLate reports whether a node that has just reported is on its way to an exclusion.
func (j *progressJudge) isLate(node string) bool {
	n := j.nodes[node]
	return node != j.view.self && j.delayOf(n) > j.delayLimit(n) && j.isReplaceable(node)
}

func (j *progressJudge) exclude(n *nodeProgress, cause Cause) {
	if j.now-n.excludedAt > j.memory {
		n.exclusions = 0
	}
	n.excluded, n.inherited, n.excludedAt, n.unwellAt = cause, false, j.now, j.now
	n.exclusions++
}

func (j *progressJudge) causeOf(n *nodeProgress) Cause {
	switch {
	case n.peakWrite >= j.delay/2:
		return CauseDisk
	case n.Busy:
		return CauseCPU
	}
	return CauseNetwork
}

// isReplaceable reports whether another node would take the clients of this one, and serve them in time.
func (j *progressJudge) isReplaceable(node string) bool {
	for other, n := range j.nodes {
		if other != node && j.isHeard(n) && n.serving && !n.Closed && n.excluded == "" && !n.sick {
			return true
		}
	}
	return false
}

// wouldLeadBadly reports whether a voter is so slow that the leader would give way in its place. write is how long
// the leader's own writes take.
func (j *progressJudge) wouldLeadBadly(node string, write time.Duration) bool {
	n := j.nodes[node]
	return n != nil && (n.excluded != "" || n.peakWrite >= max(j.write, slowFactor*write))
}
