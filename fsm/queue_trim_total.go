package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// planTotalLimits plans the trims for the cluster-wide limits. owners is nil if they have not been measured.
func (p *trimPlanner) planTotalLimits(owners map[string]*ownerBacklog) []*logpb.Trim {
	for _, l := range []sharedLimit{
		{p.limits.TotalMessages, p.stored[0], 0, TrimTotalMessages}, {p.limits.TotalBytes, p.stored[1], 1, TrimTotalBytes},
	} {
		if owners == nil || l.used <= l.limit {
			continue
		}
		if p.t.counts.collectedIndex.Load() < p.t.counts.trimIndex.Load() && p.t.waitsLeft > 0 {
			p.t.waitsLeft--
			p.isUnsettled = true
			return nil
		}
		p.t.waitsLeft = maxCollectorWaits
		if trims := p.planExcess(owners, l); len(trims) > 0 {
			return trims
		}
	}
	return nil
}

// sessionBacklog is a session and the size of its backlog in messages or bytes, or its excess over its limits.
type sessionBacklog struct {
	s    *sess
	subs []*sub // those that are not shared, once it is measured
	size uint64
}

func largestFirst(a, b sessionBacklog) int {
	return cmp.Or(cmp.Compare(b.size, a.size), cmp.Compare(a.s.client, b.s.client))
}

// backlogSet lists the sessions whose backlogs lie mostly on the same filter, the largest first. They share
// their messages, so space is freed only if all of them drop the same ones.
type backlogSet []sessionBacklog

// sessionBacklogs is what some sessions have queued.
type sessionBacklogs struct {
	sets []backlogSet // the largest first
	size uint64       // the sum of the longest backlog on each filter
	// isComplete is false if the seeks ran out. isUnsure then says that an unmeasured backlog may be much larger; the
	// next Plan has better estimates.
	isComplete, isUnsure bool
}

// measureBacklogs measures sessions in messages (unit 0) or bytes (unit 1), without what the queues of index hold, which
// may be nil. Each call has its own seeks, so that one tenant cannot hide the backlog of the next.
func (p *trimPlanner) measureBacklogs(sessions []*sess, unit int, index *protectedIndex) (b sessionBacklogs) {
	// This is an upper bound, and exact once s has been measured.
	estimate := func(s *sess) uint64 {
		newest := latestTotals(s.subsForTrim())
		return subtractTotals(newest, s.trimCache.sum)[unit]
	}
	var todo []sessionBacklog
	for _, s := range sessions {
		todo = append(todo, sessionBacklog{s: s, size: estimate(s)})
	}
	slices.SortFunc(todo, largestFirst)
	byFilter, longest, largest := map[*filter]backlogSet{}, map[*filter]uint64{}, uint64(0)
	for p.seeksLeft = maxPlanSeeks; len(todo) > 0 && p.seeksLeft > 0; todo = todo[1:] {
		q, most := p.measureSession(todo[0].s, unit, index, longest)
		if largest = max(largest, estimate(q.s)); most != nil {
			byFilter[most] = append(byFilter[most], q)
		}
	}
	for _, h := range byFilter {
		slices.SortFunc(h, largestFirst)
		b.sets = append(b.sets, h)
	}
	slices.SortFunc(b.sets, func(x, y backlogSet) int { return largestFirst(x[0], y[0]) })
	for _, size := range longest {
		b.size += size
	}
	p.seeksLeft = maxPlanSeeks
	b.isComplete, b.isUnsure = len(todo) == 0, len(todo) > 0 && todo[0].size/2 > largest
	return b
}

// measureSession measures s as measureBacklogs describes, and returns the filter with most of its backlog. It notes in
// longest the longest backlog on each filter.
func (p *trimPlanner) measureSession(s *sess, unit int, index *protectedIndex, longest map[*filter]uint64) (q sessionBacklog, most *filter) {
	var largest uint64
	all, from, start := s.subsForTrim(), s.cursorPos(), [2]uint64{}
	for i, n := range all {
		newest, passed := latestTotals(all[i:i+1]), p.totalsAt(all[i:i+1], from)
		if start[0], start[1] = start[0]+passed[0], start[1]+passed[1]; n.isShared() {
			continue
		}
		size := uint64(index.unheldPart(n, max(from, n.since)) * float64(subtractTotals(newest, passed)[unit]))
		longest[n.filter] = max(longest[n.filter], size)
		if q.size += size; size > largest {
			most, largest = n.filter, size
		}
		q.subs = append(q.subs, n)
	}
	q.s, s.trimCache.sum = s, start
	return q, most
}

// findBacklogCap returns the common size to which the largest backlogs must be trimmed to free excess.
func (b sessionBacklogs) findBacklogCap(excess uint64) uint64 {
	sum := uint64(0)
	for i, h := range b.sets {
		n, next := uint64(i+1), uint64(0)
		if sum += h[0].size; i+1 < len(b.sets) {
			next = b.sets[i+1][0].size
		}
		if sum-n*next >= excess {
			return (sum - excess) / n
		}
	}
	// Much of the backlog is on filters that are no session's largest, so each loses the same part.
	return uint64(float64(b.sets[0][0].size) * float64(b.size-min(b.size, excess)) / float64(b.size))
}

// planLargest plans to free excess from the largest backlogs of b. The next Plan continues if they are many.
func (p *trimPlanner) planLargest(b sessionBacklogs, excess uint64, l sharedLimit) (out []*logpb.Trim) {
	if len(b.sets) == 0 {
		return nil
	}
	maxSize := b.findBacklogCap(excess)
	for _, h := range b.sets[:min(len(b.sets), maxPlanSessions)] {
		// Equal backlogs of one message each would all be emptied, so stop once enough is freed.
		if h[0].size <= maxSize || excess == 0 || p.seeksLeft <= 0 {
			break
		}
		var freed uint64
		out, freed = p.planSet(out, h, maxSize, excess, l)
		excess -= min(excess, freed)
	}
	return out
}

// planSet appends to out the trims that bring the sessions of h to maxSize, and returns how much that frees. It stops early
// if what they do not share with the first one adds up to excess.
func (p *trimPlanner) planSet(out []*logpb.Trim, h backlogSet, maxSize, excess uint64, l sharedLimit) (_ []*logpb.Trim, freed uint64) {
	to := p.findTrimPos(h, h[0].size-maxSize, l.unit)
	var ofFirst uint64
	isCounted := map[*filter]bool{}
	for i, q := range h {
		if q.size <= maxSize || freed-ofFirst >= excess {
			break
		}
		var lost, counted uint64
		for _, n := range q.subs {
			part := p.totalsBetween([]*sub{n}, q.s.cursorPos(), to)
			if lost += part[0]; part[0] > 0 && !isCounted[n.filter] {
				counted, freed, isCounted[n.filter] = counted+part[0], freed+part[l.unit], true
			}
		}
		if i == 0 {
			ofFirst = freed
		}
		if lost > 0 {
			out = p.appendTrim(out, q.s, to, l.reason, lost, counted)
		}
	}
	return out, freed
}

// maxSetFilters is the number of filters at which findTrimPos stops adding those of further sessions.
const maxSetFilters = 32

// findTrimPos returns the position up to which the sessions in h must be trimmed to free amount messages
// (unit 0) or bytes (unit 1).
func (p *trimPlanner) findTrimPos(h backlogSet, amount uint64, unit int) session.Pos {
	subs, from := slices.Clone(h[0].subs), h[0].s.cursorPos()
	for _, q := range h[1:] {
		for _, n := range q.subs {
			if len(subs) < maxSetFilters && !slices.ContainsFunc(subs, func(o *sub) bool { return o.filter == n.filter }) {
				subs = append(subs, n)
			}
		}
	}
	end := p.totalsAt(subs, from)[unit] + amount
	return bisect(from, p.v.pos, func(at session.Pos) bool { return p.totalsAt(subs, at)[unit] >= end })
}

// eachMessage calls f for the stored messages from a position on, in order, until f returns false.
func (p *trimPlanner) eachMessage(from session.Pos, f func(session.Pos, messageSummary) bool) error {
	return eachInRange(p.v.snap, messageKey(from), []byte{keyMessage + 1}, func(k, v []byte) (bool, error) {
		at, err := parseUint64(k[1:])
		if err != nil {
			return false, err
		}
		o, err := parseMessageSummary(v)
		return err == nil && f(session.Pos(at), o), err
	})
}

// planExpired plans one trim of all sessions for the oldest stored messages, if they are too old or expired.
func (p *trimPlanner) planExpired() []*logpb.Trim {
	age := p.limits.MaxAge.Milliseconds()
	now := p.now
	trim := &logpb.Trim{Reason: TrimAge}
	overdue, expired := false, 0
	// Pebble steps over every deleted message that is still in the memtable, so do not start before the oldest.
	oldest := p.v.pos + 1
	err := p.eachMessage(max(p.t.allUpTo+1, p.t.oldest), func(at session.Pos, o messageSummary) bool {
		oldest = min(oldest, at)
		late := o.expiresAt != 0 && o.expiresAt <= now
		if late {
			expired++
			overdue = overdue || now-o.expiresAt > 60_000
		}
		if old := now - o.stamp; age > 0 && old > age {
			late = true
			// This trim visits all sessions with a backlog, so wait until it is well overdue.
			overdue = overdue || old > age+min(max(age/64, 1000), 60_000)
		}
		if late {
			trim.All, trim.Dropped = uint64(at), trim.Dropped+1
		}
		if !overdue && expired < minExpired && trim.Dropped >= minExpired {
			return false // it is not time yet
		}
		return late && trim.Dropped < maxPlanMessages
	})
	if p.fail(err); p.err != nil {
		return nil
	}
	if p.t.oldest = oldest; !overdue && expired < minExpired {
		return nil
	}
	p.t.allUpTo = session.Pos(trim.All)
	return []*logpb.Trim{trim}
}
