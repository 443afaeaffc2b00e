package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The reasons of a Trim command, which drops the oldest messages of queues: the limit that was exceeded.
const (
	TrimMessages      = 1 // of a session
	TrimBytes         = 2 // of a session
	TrimAge           = 3 // age limit, or message expiry
	TrimTotalMessages = 4
	TrimTotalBytes    = 5
	TrimTenantBytes   = 6 // the quota of a tenant
)

// These limits keep one Plan and its proposals small, however large the state is. The next Plan does the rest.
const (
	maxPlanSeeks    = 50_000
	maxPlanSessions = 4096 // sessions that are trimmed
	maxTrimSessions = 512  // sessions in one Trim command
	maxPlanMessages = 1 << 20
	// maxCollectorWaits is how many Plans wait for trimmed messages to be deleted before more are trimmed.
	maxCollectorWaits = 20
	// minExpired is the number of expired messages that justifies a Trim before any of them is overdue.
	minExpired = 1024
)

// Trimmer finds, for the leader, the queues that exceed a limit and the messages that they must drop. It reads
// Pebble without the apply lock, and its result is proposed to the Raft log. It is for one goroutine.
type Trimmer struct {
	// OnlyStoredUsers reports whether it is certain that no node admits a user that the cluster does not store. It may
	// block, and nil means no.
	OnlyStoredUsers func() bool

	store    *Store
	counts   *queueTotals // identifies the state that the following fields describe
	examined int          // subscriptions since the apply lock was last released

	oldest    session.Pos // no message is stored between allUpTo and this position
	allUpTo   session.Pos // the position up to which all sessions were trimmed
	waitsLeft int         // Plans that may still wait for the collector

	measuredAt session.Pos // where the backlogs were last measured, and nothing had to be done
	storedThen [2]uint64   // what was stored at that time
	pause      int         // Plans to skip before they are measured again

	// These describe the last Plan.
	dropped    map[string]uint64 // the messages that it drops, by client
	abandoned  map[string]bool   // the clients that lose them because nobody can resume their sessions
	fullChange *logpb.SettingPut
}

// NewTrimmer returns a Trimmer, which plans what the queues of s must drop to stay within their limits.
func (s *Store) NewTrimmer() *Trimmer { return &Trimmer{store: s} }

// Dropped returns how many of a client's messages the last Plan drops, not counting trims of all sessions.
func (t *Trimmer) Dropped(client string) uint64 { return t.dropped[client] }

// IsAbandoned reports whether the last Plan empties a client's queue because nobody can resume its session.
func (t *Trimmer) IsAbandoned(client string) bool { return t.abandoned[client] }

// queueStart caches the running totals (messages, bytes) of a session's filters at the start of its queue. The
// start only moves forward, so an old value is a lower bound. It is valid for the subscription list subs.
// Every [2]uint64 of the trimmer holds messages and bytes, in that order.
type queueStart struct {
	subs *subSet
	sum  [2]uint64
}

// subsForTrim returns the current subscriptions of s, and resets its trimCache if that was for others.
func (s *sess) subsForTrim() []*sub {
	list := s.subs.Load()
	if s.trimCache.subs != list {
		s.trimCache = queueStart{subs: list}
	}
	return list.all.list()
}

// Plan returns the Trim commands to propose so that queues meet their size and age limits. now is the cluster
// time in ms, which advances even while the Raft log is idle. Plan may block on the store.
func (t *Trimmer) Plan(now int64) ([]*logpb.Trim, error) {
	t.dropped, t.abandoned, t.fullChange = map[string]uint64{}, map[string]bool{}, nil
	st, found := t.findCandidates()
	v, err := t.store.view() // It is opened afterwards, so that it has the messages that made them candidates.
	if err != nil {
		return nil, err
	}
	if v.visible.stored != st.stored {
		return nil, v.Close() // A snapshot was restored meanwhile.
	}
	p := trimPlanner{t: t, st: st, v: v, now: max(now, v.now), limits: v.visible.limits, seeksLeft: maxPlanSeeks}
	p.trimPos = map[*filter]session.Pos{}
	if messages, bytes, known := t.store.Stored(); known {
		p.stored = [2]uint64{uint64(max(messages, 0)), uint64(max(bytes, 0))}
	}
	out := p.plan(found)
	if p.it != nil {
		p.fail(p.it.Close())
	}
	if p.fail(v.Close()); p.err != nil {
		t.measuredAt, t.pause = 0, 0 // The next Plan measures again.
		return nil, p.err
	}
	return out, nil
}

// Propose passes the commands of the last Plan to propose, which waits for each, and ends at the first trim that fails. It
// calls count for each trim that may have been applied. A trim whose outcome is unknown is usually committed by the next
// leader, which does not count it. So it is better counted twice than not at all.
func (t *Trimmer) Propose(trims []*logpb.Trim, propose func(*logpb.Item) error, count func(*logpb.Trim)) error {
	var fullErr error
	if t.fullChange != nil {
		fullErr = propose(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: t.fullChange}})
	}
	for _, trim := range trims {
		err := propose(&logpb.Item{Kind: &logpb.Item_Trim{Trim: trim}})
		if err == nil || errors.Is(err, ErrUnknown) || errors.Is(err, context.Canceled) {
			count(trim)
		}
		if err != nil {
			return errors.Join(fullErr, err)
		}
	}
	return fullErr
}

// trimPlanner holds the working state of one Trimmer.Plan.
type trimPlanner struct {
	t         *Trimmer
	st        *state // guarded by the apply lock
	v         *view
	now       int64
	limits    Limits
	it        *pebble.Iterator // over postings; opened on first use
	seeksLeft int
	// err is the first error in reading the store. A failed read yields zeros, and Plan discards what follows from them.
	err error
	// trimPos caches the position to trim to, which is the same for all sessions that have only this filter.
	trimPos map[*filter]session.Pos
	stored  [2]uint64 // as Store.Stored, or zero while that is not known
	// examined counts the sessions and messages that were measured. isUnsettled makes the next Plan measure again.
	examined    int
	isUnsettled bool
	rooms       []ProtectedRoom
}

// fail notes err unless it is nil.
func (p *trimPlanner) fail(err error) { p.err = cmp.Or(p.err, err) }

// plan returns the trims for age, or else for the cluster-wide limits, or else for connectors, sessions and tenants.
func (p *trimPlanner) plan(found []sessionBacklog) []*logpb.Trim {
	if c := p.v.visible.stored; c != p.t.counts {
		// The state was replaced, so everything remembered about the old one is invalid.
		*p.t = Trimmer{OnlyStoredUsers: p.t.OnlyStoredUsers, store: p.t.store, counts: c, dropped: p.t.dropped, abandoned: p.t.abandoned}
	}
	owners := p.findBacklogs()
	if trims := p.planExpired(); len(trims) > 0 {
		return trims
	}
	if trims := p.planTotalLimits(owners); len(trims) > 0 {
		return trims
	}
	p.seeksLeft = maxPlanSeeks
	trims := slices.Concat(p.planConnectorLimits(), p.planSessionLimits(found))
	if owners == nil {
		return trims
	}
	quotas := p.planTenantQuotas(owners)
	if len(quotas) == 0 && !p.isUnsettled {
		p.t.measuredAt, p.t.storedThen, p.t.pause = p.v.pos, p.stored, p.examined/sessionsPerPlanPause
	}
	return append(trims, quotas...)
}

// appendTrim adds the trim of s up to a position to a command of out with that reason, or else to a new one. s loses
// lost messages. counted is fewer if other sessions in out lose the same ones.
func (p *trimPlanner) appendTrim(out []*logpb.Trim, s *sess, to session.Pos, reason uint32, lost, counted uint64) []*logpb.Trim {
	i := slices.IndexFunc(out, func(t *logpb.Trim) bool { return t.Reason == reason && len(t.Sessions) < maxTrimSessions })
	if i < 0 {
		i, out = len(out), append(out, &logpb.Trim{Reason: reason})
	}
	out[i].Sessions = append(out[i].Sessions, &logpb.SessionTrim{Client: s.client, Incarnation: s.incarnation, To: uint64(to)})
	out[i].Dropped += counted
	p.t.dropped[s.client] = lost
	return out
}

// trimTarget returns a size slightly below limit, so that the next message does not cause another trim.
func trimTarget(limit uint64) uint64 { return limit - min(limit/64+1, limit) }

// messageTarget returns how many messages a queue keeps when it is trimmed. A short queue keeps its full limit:
// one message fewer would matter, and a limit of 1 is how a device gets only its latest command.
func messageTarget(limit uint64) uint64 {
	if limit < 64 {
		return limit
	}
	return trimTarget(limit)
}

// latestTotals sums the running totals (messages, bytes) of all that was queued on the subscriptions' filters.
func latestTotals(list []*sub) (sum [2]uint64) {
	for _, n := range list {
		if n.hasQueue() {
			sum[0] += n.filter.posted.Load()
			sum[1] += n.filter.bytes.Load()
		}
	}
	return sum
}

// planSessionLimits measures the candidates' queues in the given order, and groups their trims into commands.
func (p *trimPlanner) planSessionLimits(found []sessionBacklog) (out []*logpb.Trim) {
	limit := [2]uint64{p.limits.MaxMessages, p.limits.MaxBytes}
	for _, o := range found {
		if p.seeksLeft <= 0 || len(p.t.dropped) >= maxPlanSessions {
			break
		}
		all := o.s.subsForTrim()
		subs := all
		if p.v.visible.level >= levelV040 && !o.s.isGroupQueue() {
			// A member's window limits its shared messages. Their totals would also count those that it has
			// acknowledged out of order, and so drop a slow job that enough others have passed.
			subs = withoutShared(all)
		}
		if out = p.planSessionTrim(out, o.s, subs, limit); len(subs) < len(all) {
			// The estimate covers all subscriptions, so the session would otherwise stay a candidate.
			o.s.trimCache.sum = p.totalsAt(all, o.s.cursorPos())
		}
	}
	return out
}

func withoutShared(subs []*sub) []*sub { return slices.DeleteFunc(slices.Clone(subs), (*sub).isShared) }

// planSessionTrim appends to out the trim that brings the queue of s on subs below limit, unless it is within.
func (p *trimPlanner) planSessionTrim(out []*logpb.Trim, s *sess, subs []*sub, limit [2]uint64) []*logpb.Trim {
	from, newest := s.cursorPos(), latestTotals(subs)
	begin := p.totalsAt(subs, from)
	s.trimCache.sum = begin
	var reason uint32
	switch queued := subtractTotals(newest, begin); {
	case queued[0] > limit[0]:
		reason = TrimMessages
	case queued[1] > limit[1]:
		reason = TrimBytes
	default:
		return out
	}
	f := soleQueueFilter(subs)
	to, known := p.trimPos[f]
	if !known || f == nil {
		to = bisect(from, p.v.pos, func(at session.Pos) bool {
			left := subtractTotals(newest, p.totalsAt(subs, at))
			return left[0] <= messageTarget(limit[0]) && left[1] <= trimTarget(limit[1])
		})
		p.trimPos[f] = to
	}
	if to <= from {
		return out
	}
	lost := subtractTotals(p.totalsAt(subs, to), begin)[0]
	return p.appendTrim(out, s, to, reason, lost, lost)
}

// subtractTotals returns what was queued between two running totals, or zeros if begin is the later one.
func subtractTotals(end, begin [2]uint64) [2]uint64 {
	return [2]uint64{end[0] - min(end[0], begin[0]), end[1] - min(end[1], begin[1])}
}

// soleQueueFilter returns the filter of the only subscription that has a queue, or nil unless there is just one.
func soleQueueFilter(subs []*sub) (f *filter) {
	for _, n := range subs {
		if !n.hasQueue() {
			continue
		}
		if f != nil {
			return nil
		}
		f = n.filter
	}
	return f
}

// bisect returns the first position after lo for which enough holds, or hi if there is none before hi.
func bisect(lo, hi session.Pos, enough func(session.Pos) bool) session.Pos {
	for lo+1 < hi {
		if mid := lo + (hi-lo)/2; enough(mid) {
			hi = mid
		} else {
			lo = mid
		}
	}
	return hi
}

// totalsAt sums the running totals (messages, bytes) that the subscriptions' filters had at a position, or at
// the start of the subscription if that is later.
func (p *trimPlanner) totalsAt(subs []*sub, at session.Pos) (sum [2]uint64) {
	for _, n := range subs {
		if !n.hasQueue() {
			continue
		}
		// Load the totals before lastPos, so that a message that arrives in between is not counted.
		number, bytes := n.filter.posted.Load(), n.filter.bytes.Load()
		if from := max(at, n.since); session.Pos(n.filter.lastPos.Load()) > from {
			var err error
			number, bytes, err = p.filterTotalsAt(n.filter, from, number, bytes)
			p.fail(err)
		}
		sum[0] += number
		sum[1] += bytes
	}
	return sum
}

// totalsBetween returns the messages and bytes that were queued for subs after one position, and up to another.
func (p *trimPlanner) totalsBetween(subs []*sub, from, to session.Pos) [2]uint64 {
	return subtractTotals(p.totalsAt(subs, to), p.totalsAt(subs, from))
}

// postingsOf returns p.it, limited to the postings of f. Without bounds, a seek would step over the deleted postings of
// other filters too.
func (p *trimPlanner) postingsOf(f *filter) (_ *pebble.Iterator, err error) {
	if p.it == nil {
		p.it, err = p.v.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
		if err != nil {
			return nil, err
		}
	}
	p.it.SetBounds(postingKey(f.id, 0), postingKey(f.id+1, 0))
	return p.it, nil
}

// filterTotalsAt reads how many messages and bytes had been queued on f at a position. It returns the given
// newest totals if the snapshot has no posting of f, because all of them are more recent.
func (p *trimPlanner) filterTotalsAt(f *filter, at session.Pos, newest, newestBytes uint64) (number, bytes uint64, err error) {
	if _, err := p.postingsOf(f); err != nil {
		return 0, 0, err
	}
	p.seeksLeft--
	if p.it.SeekLT(postingKey(f.id, at+1)) {
		return parseTally(p.it.Value())
	}
	// Earlier postings have been collected, so derive the totals from the first remaining one.
	if !p.it.SeekGE(postingKey(f.id, at+1)) {
		return newest, newestBytes, p.it.Error()
	}
	_, q, err := parsePostingKey(p.it.Key())
	if err != nil {
		return 0, 0, err
	}
	number, bytes, err = parseTally(p.it.Value())
	if err != nil {
		return 0, 0, err
	}
	m, err := readMessageRecord(p.v.snap, q, parseMessageSummary)
	if err != nil {
		return 0, 0, err
	}
	return number - min(number, 1), bytes - min(bytes, m.size), nil
}

// planConnectorLimits plans the trims for each connector's own limits, on its queue and its refused messages.
func (p *trimPlanner) planConnectorLimits() (out []*logpb.Trim) {
	for _, name := range sortedKeys(p.v.visible.connectors) {
		put := p.v.visible.connectors[name].Put
		if put.MaxMessages == 0 && put.MaxBytes == 0 {
			continue
		}
		limit := [2]uint64{cmp.Or(put.MaxMessages, NoLimit), cmp.Or(put.MaxBytes, NoLimit)}
		for _, client := range []string{ConnectorClient(name), RefusedClient(name)} {
			s := p.v.visible.session(client)
			if s == nil {
				continue
			}
			out = p.planSessionTrim(out, s, slices.DeleteFunc(slices.Clone(s.subList()), s.isRoute), limit)
			s.trimCache = queueStart{}
			clear(p.trimPos) // It is valid only for this limit.
		}
	}
	return out
}
