package fsm

import (
	"cmp"
	"slices"
)

// trimWatch tells the Trimmer which sessions to examine, so that it need not scan them all. A session that is
// within its limits divides its headroom among its filters, as thresholds for their running totals. It cannot
// exceed a limit until one of them is reached or its subscriptions change, and only then is it due again.
// The apply lock guards all of this. It is not stored, and what apply stores does not depend on it.
type trimWatch struct {
	due   map[*sess]struct{} // nil on a node that has not planned yet, and while sessions have no limits
	limit [2]uint64          // the per-session limits from which the thresholds were computed
}

// markDue makes the next Plan examine s. A session without subscriptions has no queue, and may have ended.
func (w *trimWatch) markDue(s *sess) {
	if s.subSet().count == 0 {
		delete(w.due, s)
	} else if w.due != nil {
		w.due[s] = struct{}{}
	}
}

// trackPosting notes that f has a new posting, which brought its running totals to these values.
func (st *state) trackPosting(f *filter, messages, bytes uint64) {
	st.markBacklogged(f)
	if at := f.threshold; at[0] != 0 && (messages >= at[0] || bytes >= at[1]) {
		f.threshold = [2]uint64{}
		for s := range scan(st, f.subs) {
			st.watch.markDue(s)
		}
	}
}

func (st *state) markBacklogged(f *filter) {
	if !f.isBacklogged {
		f.isBacklogged, st.backlogged[f] = true, struct{}{}
	}
}

// backloggedSessions returns the sessions that have unacknowledged messages. All nodes agree, whatever they have
// collected. The caller holds the apply lock, which pause may release for a moment after each subscription.
func (st *state) backloggedSessions(pause func(subs int)) map[*sess]struct{} {
	found := map[*sess]struct{}{}
	for f := range st.backlogged {
		for s, n := range scan(st, f.subs) {
			if s.hasBacklogOn(n) {
				found[s] = struct{}{}
			}
			pause(1)
		}
	}
	return found
}

// pauseLock counts examined subscriptions, and lets apply take its lock after every maxSubsPerLock of them.
func (t *Trimmer) pauseLock(subs int) {
	if t.examined += subs; t.examined >= maxSubsPerLock {
		t.examined = 0
		t.store.mu.Unlock()
		t.store.mu.Lock()
	}
}

// A session that is due waits for one Plan for every maxSubsPerLock of its subscriptions, up to maxPostponedPlans. It
// may be due all the time, and would otherwise cost each Plan more the more it has.
const maxPostponedPlans = 32

// findCandidates returns the due sessions that may exceed a limit, by descending excess. They stay due until a
// later call finds them within their limits, so a trim that was lost or postponed is planned again.
func (t *Trimmer) findCandidates() (st *state, found []sessionBacklog) {
	t.store.mu.Lock()
	st = t.store.state
	due, limit := st.watch.due, [2]uint64{st.limits.MaxMessages, st.limits.MaxBytes}
	if limit == [2]uint64{NoLimit, NoLimit} {
		st.watch = trimWatch{}
		t.store.mu.Unlock()
		return st, nil
	}
	if limit != st.watch.limit { // This includes the first Plan on this state.
		due = make(map[*sess]struct{}, len(st.sessions))
		for _, s := range st.sessions {
			due[s] = struct{}{}
		}
	}
	st.watch = trimWatch{due: map[*sess]struct{}{}, limit: limit}
	for s := range scan(st, due) {
		if of, _ := st.visible.connectorForClient(s.client); of != nil {
			continue // A connector serves many clients and has its own limits.
		}
		subs := s.subSet().count
		if int(s.postponed) < min(subs/maxSubsPerLock, maxPostponedPlans) {
			s.postponed++
			st.watch.markDue(s)
			continue
		}
		s.postponed = 0
		if excess := s.estimateExcess(limit); excess > 0 {
			found = append(found, sessionBacklog{s: s, size: excess})
			st.watch.markDue(s)
		}
		t.pauseLock(1 + subs)
	}
	t.store.mu.Unlock()
	slices.SortFunc(found, largestFirst)
	return st, found
}

// estimateExcess returns an upper bound on how far s exceeds its limits, in messages or in units of 64 bytes. If
// that is 0, it sets the thresholds of the session's filters. The caller holds the apply lock.
func (s *sess) estimateExcess(limit [2]uint64) (excess uint64) {
	list := s.subList()
	sum := latestTotals(list)
	if subs := s.subs.Load(); !s.hasBacklog() {
		s.trimCache = queueStart{subs, sum}
	} else if s.trimCache.subs != subs {
		s.trimCache = queueStart{subs: subs}
	}
	var headroom [2]uint64
	for i, unit := range []uint64{1, 64} {
		n := sum[i] - min(sum[i], s.trimCache.sum[i])
		excess = max(excess, (n-min(n, limit[i])+unit-1)/unit)
		headroom[i] = limit[i] - min(n, limit[i])
	}
	for _, n := range list {
		if f := n.filter; excess == 0 && n.hasQueue() {
			for i, total := range []uint64{f.posted.Load(), f.bytes.Load()} {
				at := total + headroom[i]/uint64(len(list)) + 1
				f.threshold[i] = min(cmp.Or(f.threshold[i], at), at)
			}
		}
	}
	return excess
}
