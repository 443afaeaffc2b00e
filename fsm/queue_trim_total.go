package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// maxPlanSets limits how many backlogSets one Plan trims individually.
const maxPlanSets = 256

// planTotalLimits plans the trims for the cluster-wide limits. It shortens the largest backlogs if it can, and
// otherwise drops the oldest messages of all sessions.
func (p *trimPlanner) planTotalLimits() ([]*logpb.Trim, error) {
	messages, bytes, known := p.t.store.Stored()
	reason, unit, excess := uint32(TrimTotalMessages), 0, uint64(0)
	switch l := p.limits; {
	case !known:
		return nil, nil
	case uint64(max(messages, 0)) > l.TotalMessages:
		excess = uint64(messages) - trimTarget(l.TotalMessages)
	case uint64(max(bytes, 0)) > l.TotalBytes:
		reason, unit, excess = TrimTotalBytes, 1, uint64(bytes)-trimTarget(l.TotalBytes)
	default:
		return nil, nil
	}
	if p.t.counts.collectedIndex.Load() < p.t.counts.trimIndex.Load() && p.t.waitsLeft > 0 {
		p.t.waitsLeft--
		return nil, nil
	}
	p.t.waitsLeft = maxCollectorWaits
	limit := trimTarget([2]uint64{p.limits.TotalMessages, p.limits.TotalBytes}[unit])
	if p.v.visible.tenants.Any() {
		return p.planLargestTenant(excess, limit, unit, reason)
	}
	sets, sure, err := p.measureBacklogs(p.backloggedByTenant()[""], unit)
	if err != nil || !sure {
		return nil, err
	}
	if p.seeksLeft > 0 {
		// All backlogs were measured. Any other stored message is acknowledged and about to be collected.
		queued := p.measuredSize()
		if excess = min(excess, queued-min(queued, limit)); excess == 0 {
			return nil, nil
		}
	}
	if maxSize, ok := findBacklogCap(sets, excess, maxPlanSets); ok {
		return p.planBacklogCap(sets, maxSize, unit, reason)
	}
	return p.planOldest(excess, unit, reason)
}

// sessionBacklog is a session and the size of its backlog in messages or bytes, or its excess over its limits.
type sessionBacklog struct {
	s    *sess
	subs []*sub
	size uint64
}

func largestFirst(a, b sessionBacklog) int {
	return cmp.Or(cmp.Compare(b.size, a.size), cmp.Compare(a.s.client, b.s.client))
}

// backlogSet lists the sessions whose backlogs lie mostly on the same filter, the largest first. They share
// their messages, so space is freed only if all of them drop the same ones.
type backlogSet []sessionBacklog

// measureBacklogs returns the backlogs, largest first, in messages (unit 0) or bytes (unit 1). sure is false if
// it ran out of seeks and an unmeasured backlog may be much larger; the next Plan then has better estimates.
func (p *trimPlanner) measureBacklogs(sessions []*sess, unit int) (all []backlogSet, sure bool, err error) {
	var todo []sessionBacklog
	p.longest = map[*filter]uint64{}
	for _, s := range sessions {
		list := s.subsForTrim()
		newest := latestTotals(list)[unit]
		todo = append(todo, sessionBacklog{s, list, newest - min(newest, s.trimCache.sum[unit])})
	}
	slices.SortFunc(todo, largestFirst)
	byFilter, largest := map[*filter]backlogSet{}, uint64(0)
	for ; len(todo) > 0 && p.seeksLeft > 0; todo = todo[1:] {
		q := todo[0]
		most, err := p.measureSession(&q, unit)
		if err != nil {
			return nil, false, err
		}
		byFilter[most], largest = append(byFilter[most], q), max(largest, q.size)
	}
	for _, h := range byFilter {
		slices.SortFunc(h, largestFirst)
		all = append(all, h)
	}
	slices.SortFunc(all, func(a, b backlogSet) int { return largestFirst(a[0], b[0]) })
	p.missedBacklogs = p.missedBacklogs || len(todo) > 0
	return all, len(todo) == 0 || todo[0].size/2 <= largest, nil
}

// measuredSize returns the total of the last measureBacklogs, in which sessions on one filter count once.
func (p *trimPlanner) measuredSize() (sum uint64) {
	for _, size := range p.longest {
		sum += size
	}
	return sum
}

// measureSession sets q.size, in messages (unit 0) or bytes (unit 1), and returns the filter with most of it.
func (p *trimPlanner) measureSession(q *sessionBacklog, unit int) (most *filter, err error) {
	var begin [2]uint64
	var largest uint64
	q.size = 0
	for i, n := range q.subs {
		newest := latestTotals(q.subs[i : i+1])[unit]
		passed, err := p.totalsAt(q.subs[i:i+1], q.s.cursorPos())
		if err != nil {
			return nil, err
		}
		size := newest - min(newest, passed[unit])
		p.longest[n.filter] = max(p.longest[n.filter], size)
		if q.size += size; size > largest {
			most, largest = n.filter, size
		}
		begin[0], begin[1] = begin[0]+passed[0], begin[1]+passed[1]
	}
	q.s.trimCache.sum = begin
	return most, nil
}

// findBacklogCap returns the common size to which the largest backlogs must be trimmed to free excess. It fails
// if the excess is spread over more than maxSets backlogs of about the same size.
func findBacklogCap(sets []backlogSet, excess, maxSets uint64) (size uint64, ok bool) {
	sum := uint64(0)
	for i, h := range sets {
		n, next := uint64(i+1), uint64(0)
		if sum += h[0].size; i+1 < len(sets) {
			next = sets[i+1][0].size
		}
		switch freed := sum - n*next; {
		case freed >= excess:
			return (sum - excess) / n, true
		case n == maxSets:
			return next, freed >= excess/2
		}
	}
	return 0, false
}

// planBacklogCap plans a trim of every backlog that exceeds maxSize messages (unit 0) or bytes (unit 1).
func (p *trimPlanner) planBacklogCap(sets []backlogSet, maxSize uint64, unit int, reason uint32) (out []*logpb.Trim, err error) {
	for _, h := range sets {
		if h[0].size <= maxSize {
			break
		}
		to, dropped, err := p.findTrimPos(h, h[0].size-maxSize, unit)
		if err != nil {
			return nil, err
		}
		for _, q := range h {
			if q.size <= maxSize || q.s.cursorPos() >= to {
				continue
			}
			end, err := p.totalsAt(q.subs, to)
			if err != nil {
				return nil, err
			}
			if len(out) == 0 || len(out[len(out)-1].Sessions) == maxTrimSessions {
				out = append(out, &logpb.Trim{Reason: reason})
			}
			trim := out[len(out)-1]
			trim.Sessions = append(trim.Sessions, &logpb.SessionTrim{Client: q.s.client, Incarnation: q.s.incarnation, To: uint64(to)})
			trim.Dropped, dropped = trim.Dropped+dropped, 0
			p.t.dropped[q.s.client] = end[0] - min(end[0], q.s.trimCache.sum[0])
		}
	}
	return out, nil
}

// maxSetFilters is the number of filters at which findTrimPos stops adding those of further sessions.
const maxSetFilters = 32

// findTrimPos returns the position up to which the sessions in h must be trimmed to free amount messages
// (unit 0) or bytes (unit 1), and the number of messages that this drops.
func (p *trimPlanner) findTrimPos(h backlogSet, amount uint64, unit int) (to session.Pos, dropped uint64, err error) {
	subs, from := slices.Clone(h[0].subs), h[0].s.cursorPos()
	for _, q := range h[1:] {
		for _, n := range q.subs {
			if len(subs) < maxSetFilters && !slices.ContainsFunc(subs, func(o *sub) bool { return o.filter == n.filter }) {
				subs = append(subs, n)
			}
		}
	}
	begin, err := p.totalsAt(subs, from)
	if err != nil {
		return 0, 0, err
	}
	to, err = bisect(from, p.v.pos, func(at session.Pos) (bool, error) {
		end, err := p.totalsAt(subs, at)
		return end[unit] >= begin[unit]+amount, err
	})
	if err != nil {
		return 0, 0, err
	}
	end, err := p.totalsAt(subs, to)
	return to, end[0] - min(end[0], begin[0]), err
}

// planOldest plans one trim of all sessions that drops the oldest excess messages (unit 0) or bytes (unit 1).
func (p *trimPlanner) planOldest(excess uint64, unit int, reason uint32) ([]*logpb.Trim, error) {
	trim, freed := &logpb.Trim{Reason: reason}, uint64(0)
	err := p.eachMessage(0, func(at session.Pos, o messageSummary) bool {
		if freed += [2]uint64{1, o.size}[unit]; at > p.t.allUpTo {
			trim.All, trim.Dropped = uint64(at), trim.Dropped+1
		}
		return freed < excess && trim.Dropped < maxPlanMessages
	})
	if err != nil || trim.All == 0 {
		return nil, err
	}
	p.t.allUpTo = session.Pos(trim.All)
	return []*logpb.Trim{trim}, nil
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
func (p *trimPlanner) planExpired() ([]*logpb.Trim, error) {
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
	if err != nil {
		return nil, err
	}
	if p.t.oldest = oldest; !overdue && expired < minExpired {
		return nil, nil
	}
	p.t.allUpTo = session.Pos(trim.All)
	return []*logpb.Trim{trim}, nil
}
