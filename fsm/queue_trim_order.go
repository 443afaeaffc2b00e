package fsm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// This file decides who loses messages at a limit on many queues together: the cluster's, or a tenant's (ADR 29).

// sessionsPerPlanPause paces the measuring of backlogs: after this many sessions or sampled messages, one Plan is
// skipped. So the cost per second does not grow with the fleet.
const sessionsPerPlanPause = 2000

// scansPerSession is how many subscriptions without a backlog cost as much to pass as one session costs to measure.
const scansPerSession = 4

// ownerBacklog is what a tenant, or the park, has queued.
type ownerBacklog struct {
	sessions     []*sess // those with a backlog that may be trimmed
	protected    []protectedBacklog
	protectedSum [2]uint64
}

// findBacklogs returns the backlogs by tenant, with those of the park under "", and plans which queues are full. It
// returns nil if no limit can have been reached, or if they were measured recently.
func (p *trimPlanner) findBacklogs() map[string]*ownerBacklog {
	t, v := p.t, p.v.visible
	limits, totals := protectedLimits(p.limits, v.tenants.List()), [2]uint64{p.limits.TotalMessages, p.limits.TotalBytes}
	isNear, hasGrown := v.tenants.Any() || len(v.fullQueues) > 0, false
	for unit, stored := range p.stored {
		isNear = isNear || stored >= limits[""][unit]
		hasGrown = hasGrown || stored > t.storedThen[unit]+totals[unit]/64
	}
	if t.pause = max(t.pause-1, -1); !isNear || !hasGrown && (t.pause >= 0 || t.measuredAt == p.v.pos) {
		return nil
	}
	scanned := 0
	t.store.mu.Lock()
	sessions := p.st.backloggedSessions(func(subs int) {
		scanned += subs
		t.pauseLock(subs)
	})
	t.store.mu.Unlock()
	p.examined += max(len(sessions), scanned/scansPerSession)
	owners := map[string]*ownerBacklog{}
	for name := range limits {
		owners[name] = new(ownerBacklog)
	}
	for s := range sessions {
		name := tenantOfSession(v.tenants, s)
		if owners[name] == nil {
			owners[name] = new(ownerBacklog)
		}
		owners[name].add(v, s)
	}
	p.planFullQueues(owners, limits)
	return owners
}

// add lists the backlogs of s. A member of a share group can have both kinds.
func (o *ownerBacklog) add(v *visibleState, s *sess) {
	hasOwn := false
	for _, n := range s.subList() {
		if !s.hasBacklogOn(n) {
			continue
		}
		if queue := v.protectedQueueOf(s, n); queue != "" {
			o.protected = append(o.protected, protectedBacklog{queue: queue, s: s, sub: n})
		} else {
			hasOwn = true
		}
	}
	// Below LevelV070, the trim would also drop the jobs that a member holds.
	if hasOwn && (v.reached >= LevelV070 || !slices.ContainsFunc(s.subList(), (*sub).isShared)) {
		o.sessions = append(o.sessions, s)
	}
}

// sharedLimit is a limit that queues exceed together.
type sharedLimit struct {
	limit, used uint64
	unit        int // 0 for messages, 1 for bytes
	reason      uint32
}

// planExcess plans the next trims that bring the owners' queues below a limit. Sessions that nobody can resume go first.
// Then the owner whose sessions hold the most loses the oldest messages of its largest ones, until another holds more.
func (p *trimPlanner) planExcess(owners map[string]*ownerBacklog, l sharedLimit) (out []*logpb.Trim) {
	var protected []protectedBacklog
	for _, o := range owners {
		protected = append(protected, o.protected...)
	}
	index, held := p.indexProtected(protected, l.unit)
	target := trimTarget(l.limit)
	all := p.measureOwners(owners, index, l.used-min(l.used, held))
	if all.size+held <= target {
		return nil
	}
	// The second step cannot wait for the next Plan, because abandoned sessions may keep getting messages.
	if abandoned := p.takeAbandoned(owners); len(abandoned) > 0 {
		gone := p.measureBacklogs(abandoned, l.unit, index)
		out = p.planAbandoned(abandoned, l.reason)
		all = p.measureOwners(owners, index, all.size-min(all.size, gone.size))
	}
	keep := max(target-min(target, held), sessionReserve(l.limit))
	if all.size <= keep+keep/64 {
		return out
	}
	// Cutting at least an eighth lets equally large owners take turns.
	turn := max(all.largest.size-all.second, (all.largest.size+7)/8)
	return append(out, p.planLargest(all.largest, min(all.size-keep, turn), l)...)
}

// ownerSizes is what the sessions of some owners hold, and no protected queue does.
type ownerSizes struct {
	size    uint64
	largest sessionBacklogs // of the owner with the most
	second  uint64          // the size of the next one
}

// measureOwners measures the owners' sessions, which are known to hold at most a given size. The result is empty if it
// must wait for better estimates.
func (p *trimPlanner) measureOwners(owners map[string]*ownerBacklog, index *protectedIndex, most uint64) (all ownerSizes) {
	isComplete := true
	for _, name := range sortedKeys(owners) {
		b := p.measureBacklogs(owners[name].sessions, index.unit, index)
		if b.isUnsure && len(owners) == 1 { // Otherwise one tenant could keep all from being trimmed.
			p.isUnsettled = true
			return ownerSizes{}
		}
		isComplete = isComplete && b.isComplete
		if all.size, all.second = all.size+b.size, max(all.second, min(b.size, all.largest.size)); b.size > all.largest.size {
			all.largest = b
		}
	}
	// If all were measured and hold less, the rest is acknowledged and about to be collected.
	if !isComplete || all.size > most {
		all.size = most
	}
	return all
}

// takeAbandoned removes from owners the sessions that nobody can resume, and returns them. Such a session is offline, its
// user was removed, and no node admits users that the cluster does not store. A disabled or banned user may come back,
// and a running migration may have yet to create one. An import creates its users before their sessions.
func (p *trimPlanner) takeAbandoned(owners map[string]*ownerBacklog) []*sess {
	if p.t.OnlyStoredUsers == nil || p.v.visible.connectors[MoveConnector] != nil {
		return nil
	}
	found := map[*sess]bool{}
	p.t.store.mu.Lock()
	for _, o := range owners {
		for _, s := range o.sessions {
			if r := s.rec; r.Owner == "" && r.User != "" && p.st.objects.users[r.User] == nil {
				found[s] = true
			}
			p.t.pauseLock(1)
		}
	}
	p.t.store.mu.Unlock()
	if len(found) == 0 || !p.t.OnlyStoredUsers() {
		return nil
	}
	for _, o := range owners {
		o.sessions = slices.DeleteFunc(o.sessions, func(s *sess) bool { return found[s] })
	}
	return slices.Collect(maps.Keys(found))
}

// planAbandoned plans to empty the queues of sessions. The next Plan continues if they are many.
func (p *trimPlanner) planAbandoned(sessions []*sess, reason uint32) (out []*logpb.Trim) {
	for _, s := range sessions[:min(len(sessions), maxPlanSessions)] {
		lost := p.totalsBetween(withoutShared(s.subList()), s.cursorPos(), p.v.pos)[0]
		out, p.t.abandoned[s.client] = p.appendTrim(out, s, p.v.pos, reason, lost, lost), true
	}
	return out
}
