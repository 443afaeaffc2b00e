package fsm

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// ShareGroup describes the members and the backlog of one shared subscription.
type ShareGroup struct {
	Strategy ShareStrategy
	Members  []ShareMember // by client ID
	// Waiting and WaitingBytes are the size of the backlog that no member has been given.
	Waiting, WaitingBytes uint64
	// Oldest is the cluster time in ms at which the oldest unacknowledged message was published, or 0. That may
	// be a message that a member holds.
	Oldest int64
	Full   bool // one of its queues is at a limit
	// Deferred counts the waiting messages that some members may not take.
	Deferred uint64
	// Retrying counts the waiting messages that have failed, and get another attempt later. Refused counts those that
	// are set aside, and are not part of the backlog.
	Retrying, Refused, RefusedBytes uint64
	Cause                           RefusalCause // of the message that was set aside first
}

// ShareMember is a member of a ShareGroup.
type ShareMember struct {
	Client, User string
	Node         string // of its connection, empty if it has none
	QoS          byte
	// Held is the number of messages that it was given and has not acknowledged. Window is the most that it is sent,
	// or 0 if there is no such limit: at QoS 0, and below levelV040, where members hold the whole backlog.
	Held, Window int
	Skipped      int   // how many of Held it has skipped
	Oldest       int64 // as in ShareGroup, of those that it holds
	// Partitions is how many partitions it owns, under a strategy that keeps the order. ShareFirst has only one.
	Partitions int
	Leaving    bool // it has unsubscribed, and is finishing its messages
	Suspended  bool // the ACL rules deny its subscription
}

// ShareGroup describes the share group with a filter from ShareFiltersOf, or returns nil if there is none. It takes
// the apply lock, and may block on the disk.
func (s *Store) ShareGroup(filter string) (*ShareGroup, error) {
	out, queues, v := s.shareMembers(filter)
	if out == nil {
		return nil, nil
	}
	err := v.measureShareGroup(out, queues)
	slices.SortFunc(out.Members, func(x, y ShareMember) int { return strings.Compare(x.Client, y.Client) })
	return out, errors.Join(err, v.Close())
}

// PlanSharePurge returns the command that discards what ShareGroup counts as waiting. It takes the apply lock, and may block
// on the disk.
func (s *Store) PlanSharePurge(filter string) (*logpb.Trim, error) {
	trim := new(logpb.Trim)
	g, queues, v := s.shareMembers(filter)
	if g == nil {
		return trim, nil
	}
	err := v.measureShareGroup(g, queues)
	trim.Dropped = g.Waiting
	for _, q := range queues {
		if q.sess.isPlaceholder() && !q.sess.isRefusedQueue() {
			cut := &logpb.SessionTrim{Client: q.sess.client, Incarnation: q.sess.incarnation, To: q.sub.filter.lastPos.Load()}
			trim.Sessions = append(trim.Sessions, cut)
		}
	}
	return trim, errors.Join(err, v.Close())
}

// shareQueue is a member or a placeholder that has messages after a position.
type shareQueue struct {
	groupMember
	from  session.Pos
	index int // in ShareGroup.Members, unless it is a placeholder
}

// shareMembers returns a share group without its backlog, and its queues with a view that the caller must close.
func (s *Store) shareMembers(filter string) (out *ShareGroup, queues []shareQueue, v *view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.state.groups[filter]
	if g == nil || s.closed.Load() {
		return nil, nil, nil
	}
	out = &ShareGroup{Strategy: s.state.visible.strategyOf(g)}
	owned, workers := map[*sess]int{}, g.availableMembers()
	for i := range out.Strategy.partitionCount() {
		owner, _ := partitionOwner(out.Strategy, g.memberList(), i, s.state.reached)
		owned[owner.sess]++
	}
	for _, m := range g.refusedQueues() {
		if m.hasQueued() {
			queues = append(queues, shareQueue{groupMember: m, from: max(m.sess.cursorPos(), m.sub.since)})
		}
	}
	for _, m := range g.memberList() {
		if m.hasQueued() && !m.sess.isRefusedQueue() {
			queues = append(queues, shareQueue{m, max(m.sess.cursorPos(), m.sub.since), len(out.Members)})
		}
		if m.hasQueued() && m.sess.holdsFailed() && !m.sess.isRefusedQueue() {
			out.Retrying++
		}
		if m.sess.isPlaceholder() {
			out.Deferred += m.countUnavailable(workers, s.state.objects.policy)
			continue
		}
		member := ShareMember{
			Client: m.sess.client, User: m.sess.rec.User, Node: m.sess.rec.Owner, QoS: m.sub.QoS, Partitions: owned[m.sess],
			Leaving: m.sub.leaving, Suspended: m.sub.suspended,
		}
		if m.sub.QoS > 0 && s.state.hasShareWindows() {
			member.Window = m.sess.window()
		}
		for _, o := range m.sess.outbound {
			if o.Share == filter && isSkipped(o) {
				member.Held, member.Skipped = member.Held+1, member.Skipped+1
				member.Oldest = earlierStamp(member.Oldest, o.Message.GetStamp())
				out.Oldest = earlierStamp(out.Oldest, member.Oldest)
			}
		}
		out.Members = append(out.Members, member)
	}
	v, _ = s.view() // Close needs the apply lock, so the store is still open.
	return out, queues, v
}

// countUnavailable returns how many of the messages that a member has left on the placeholder m no worker may take. Apply
// has read them if there is a worker. The caller holds the apply lock.
func (m groupMember) countUnavailable(workers []groupMember, policy *auth.Policy) (count uint64) {
	if held := m.sub.filter.held; held != nil && len(workers) > 0 && !m.sess.isGroupQueue() {
		for _, h := range held.list {
			if h.pos > m.sess.cursorPos() && len(takersAmong(workers, policy, h.header)) == 0 {
				count++
			}
		}
	}
	return count
}

// measureShareGroup fills in the backlog of g, and what its members hold.
func (v *view) measureShareGroup(g *ShareGroup, queues []shareQueue) (err error) {
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for _, q := range queues {
		var b Backlog
		if err := v.measureFilter(it, &b, q.sess, q.sub.filter, q.from); err != nil {
			return err
		}
		if q.sess.isRefusedQueue() {
			if err := v.measureRefused(g, q, b); err != nil {
				return err
			}
			continue
		}
		if strings.HasPrefix(q.sess.client, "\x00"+deferredPrefix) {
			g.Deferred += b.Messages
		}
		if q.sess.isPlaceholder() {
			g.Waiting, g.WaitingBytes = g.Waiting+b.Messages, g.WaitingBytes+b.Bytes
		} else {
			g.Members[q.index].Held += int(b.Messages)
		}
		g.Full = g.Full || b.Full(v.visible.limits)
		// A message gets a new position when it moves, so only the times tell which queue has the oldest.
		first, err := v.readMessageSummary(b.Oldest)
		if err != nil {
			return err
		}
		if g.Oldest = earlierStamp(g.Oldest, first.stamp); !q.sess.isPlaceholder() {
			g.Members[q.index].Oldest = earlierStamp(g.Members[q.index].Oldest, first.stamp)
		}
	}
	return nil
}

// earlierStamp returns the earlier of two cluster times, of which 0 means none.
func earlierStamp(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// measureRefused adds a queue of refused messages to g. estimate includes those that an operator has removed from its
// middle, and is used if there are many.
func (v *view) measureRefused(g *ShareGroup, q shareQueue, estimate Backlog) error {
	const maxCounted = 10_000
	if g.Cause == "" {
		first, err := v.Queue(nil, q.sess.client, 0, 1)
		if err != nil {
			return err
		}
		if len(first) > 0 {
			g.Cause = CauseOfRefusal(first[0].Failure)
		}
	}
	if g.RefusedBytes += estimate.Bytes; g.Refused+estimate.Messages > maxCounted {
		g.Refused += estimate.Messages
		return nil
	}
	return eachPosting(v.snap, q.sub.filter.id, q.from, func(session.Pos, []byte) (bool, error) {
		g.Refused++
		return true, nil
	})
}

// FailureQueues returns the sessions that hold the failed messages of the share groups with a name, for View.Queue. Each
// has the cluster time in ms of its message's next attempt, or 0 if it has refused messages. It takes the apply lock.
func (s *Store) FailureQueues(name string) map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]int64{}
	for _, m := range s.state.failureQueues(name) {
		all[m.sess.client] = m.sess.rec.Failure.GetRetryAt()
	}
	return all
}

// ShareFilterOf returns the filter of the share group whose queue has this session ID, as a Trim names it. It
// returns "" for the session of a client, and does not block.
func (s *Store) ShareFilterOf(id string) string {
	if !strings.HasPrefix(id, "\x00") {
		return ""
	}
	if o := s.visible.Load().session(id); o != nil {
		for _, n := range o.subList() {
			return n.Filter
		}
	}
	return "$share" // The queue has been deleted meanwhile.
}

// reportDropped emits an EventShareDropped for the messages that are lost with m, which has just left its group.
// Those are its QoS 2 messages that the client has not confirmed [MQTT-4.8.2-5], and below LevelV070 all that wait if the
// group has ended.
func (a *applier) reportDropped(m groupMember) {
	g, count := m.sub.filter.group, uint64(0)
	dropsBacklog := a.reached < LevelV070 && g.isAbandoned()
	switch {
	case !m.hasQueued(), m.sess.isPlaceholder() && !dropsBacklog:
	case m.sess.isGroupQueue():
		count = a.countQueued(m)
	default:
		canReassign := m.sess.canReassign()
		// A clean session expects to lose what it holds, as with its other subscriptions.
		losesAll := m.sess.isPlaceholder() || m.sess.rec.Expiry > 0 && dropsBacklog
		for _, held := range a.heldBy(m).list {
			if session.OutState(m.sess.outbound[held.pos].GetState()) == session.OutSent || losesAll && canReassign(held.pos) {
				count++
			}
		}
	}
	if count > 0 {
		a.emit(Event{Kind: EventShareDropped, Client: g.text, Number: count})
	}
}

// countQueued returns the length of a group's queue from its running totals, without reading all its postings.
func (a *applier) countQueued(q groupMember) (count uint64) {
	f, after := q.sub.filter, max(q.sess.cursorPos(), q.sub.since)
	for _, u := range a.uncommitted[f] {
		if u.pos > after {
			count++
		}
	}
	a.err = cmp.Or(a.err, eachPosting(a.db, f.id, after, func(_ session.Pos, tally []byte) (bool, error) {
		first, _, err := parseTally(tally)
		count = f.posted.Load() + 1 - first
		return false, err
	}))
	return count
}
