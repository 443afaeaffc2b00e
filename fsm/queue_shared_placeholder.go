package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Messages that wait for a member of a share group are queued on a placeholder session. No client can claim it,
// because its ID starts with NUL [MQTT-1.5.4-2], but limits, backups and comparisons treat it like any other.
// After the NUL, the ID is one of these:
//
//	$share/NAME/FILTER              the group's main queue
//	STRATEGY/N/$share/NAME/FILTER   partition N of a group whose strategy keeps messages in order
//	deferred/N/ and one of those    messages that wait for a member that may take them
//	refused/$share/NAME/FILTER      the messages that are set aside
//	refused/N/$share/NAME/FILTER    more of those, which were another queue when the group ended
//	a filter ID                     what a member had not acknowledged when it went, or one message that has failed

// isPlaceholder reports whether s is not a client's session, but holds messages for a share group.
func (s *sess) isPlaceholder() bool { return s.client != "" && s.client[0] == 0 }

// isGroupQueue reports whether s is the main queue, a partition, or a queue of deferred or refused messages of a share group.
func (s *sess) isGroupQueue() bool { return s.isPlaceholder() && strings.Contains(s.client, "$share/") }

// mainPlaceholder returns the main queue of g, or nil.
func (g *group) mainPlaceholder() *groupMember {
	l := g.memberList()
	for i := range l {
		if s := l[i].sess; s.isPlaceholder() && s.client[1:] == g.text {
			return &l[i]
		}
	}
	return nil
}

// WaitsWith returns the IDs of the sessions that hold a client's queued messages, for a Trim or View.Queue: its
// own, and below LevelV070 the placeholder sessions of its share groups that have no member online. It does not block.
func (s *Store) WaitsWith(client string) []string { return s.visible.Load().queueSessions(client) }

// queueSessions implements Store.WaitsWith. It omits refused messages, which wait for an operator.
func (t *visibleState) queueSessions(client string) []string {
	all := t.withPlaceholders(client, func(g *group) bool { return t.reached < LevelV070 && len(g.availableMembers()) == 0 })
	return slices.DeleteFunc(all, func(id string) bool { return id != client && strings.HasPrefix(id, "\x00"+refusedPrefix) })
}

// withPlaceholders returns client and the placeholders of those of its share groups that accept returns true for.
func (t *visibleState) withPlaceholders(client string, accept func(*group) bool) []string {
	names := []string{client}
	found, ok := t.sessions.Load(client)
	if !ok {
		return names
	}
	for _, n := range found.(*sess).subList() {
		if g := n.filter.group; g != nil && n.QoS > 0 && !n.leaving && accept(g) {
			for _, m := range g.memberList() {
				if m.sess.isPlaceholder() {
					names = append(names, m.sess.client)
				}
			}
		}
	}
	return names
}

// eachOfflineMember calls f for the QoS 1 and 2 members of a share group, but only if all of them are offline.
func (st *state) eachOfflineMember(text string, f func(client string, qos byte)) {
	g := st.groups[text]
	if g == nil || len(g.availableMembers()) > 0 {
		return
	}
	for _, m := range g.memberList() {
		if m.sub.QoS > 0 && m.takesMessages() {
			f(m.sess.client, m.sub.QoS)
		}
	}
}

// availableMembers returns the members that are online and subscribe at QoS 1 or 2.
func (g *group) availableMembers() []groupMember {
	return slices.DeleteFunc(slices.Clone(g.memberList()), func(m groupMember) bool {
		return m.sub.QoS == 0 || !m.takesMessages() || m.sess.owner.Load() == nil
	})
}

// newGroupQueue creates a queue of g for the messages after a position. prefix names a partition, or is empty for
// the main queue.
func (a *applier) newGroupQueue(g *group, prefix string, after session.Pos) groupMember {
	rec := &logpb.Session{Client: "\x00" + prefix + g.text, Incarnation: uint64(after)}
	return a.newPlaceholder(g, rec, a.getOrCreateFilter(g.text))
}

// groupQueue returns the queue of g with a prefix, which it creates if necessary.
func (a *applier) groupQueue(g *group, prefix string) groupMember {
	if s := a.sessions["\x00"+prefix+g.text]; s != nil {
		return groupMember{s, s.findSub(g.text)}
	}
	return a.newGroupQueue(g, prefix, session.Pos(a.precedingPos()))
}

// newEmptyPlaceholder creates a placeholder for messages that a member gives up. retry is nil unless they must wait.
func (a *applier) newEmptyPlaceholder(g *group, retry *logpb.Failure) groupMember {
	f := a.getOrCreateFilter(g.text)
	return a.newPlaceholder(g, &logpb.Session{Client: placeholderOf(f), Incarnation: a.precedingPos(), Failure: retry}, f)
}

// newPlaceholder creates a placeholder session in g, which holds the messages on f after rec.Incarnation.
func (a *applier) newPlaceholder(g *group, rec *logpb.Session, f *filter) groupMember {
	rec.Since = a.now
	s := a.newSession(rec)
	a.putSession(s)
	n := &sub{Subscription: session.Subscription{Filter: g.text, QoS: 2}, filter: f, since: session.Pos(rec.Incarnation)}
	a.attachSub(s, n)
	a.putSubscription(s, n)
	return groupMember{s, n}
}

// placeholderOf returns the ID of the placeholder that holds the messages which a member has left on f.
func placeholderOf(f *filter) string { return "\x00" + strconv.FormatUint(f.id, 10) }

// moveToPlaceholder hands the backlog of a shared subscription that has ended to a new placeholder session of
// its group. Messages that s has acknowledged, or has begun to receive at QoS 2, are marked as done.
func (a *applier) moveToPlaceholder(s *sess, n *sub) {
	from := max(s.cursorPos(), n.since)
	if n.QoS == 0 || s.isPlaceholder() || session.Pos(n.filter.lastPos.Load()) <= from {
		return
	}
	rec := &logpb.Session{Client: placeholderOf(n.filter), Incarnation: uint64(from), Failure: s.rec.Failure}
	if a.reached >= levelV050 {
		rec.Horizon = a.precedingPos() // See takeOverInOrder.
	}
	for p := range s.outbound {
		if p > from && !p.Retained() {
			rec.Inflight = append(rec.Inflight, &logpb.Inflight{Pos: uint64(p)})
		}
	}
	for p := range s.ackedOutOfOrder() {
		if s.outbound[p] == nil {
			rec.Inflight = append(rec.Inflight, &logpb.Inflight{Pos: uint64(p)})
		}
	}
	slices.SortFunc(rec.Inflight, func(x, y *logpb.Inflight) int { return cmp.Compare(int64(x.Pos-y.Pos), 0) })
	a.newPlaceholder(n.filter.group, rec, n.filter)
}

// ackedOutOfOrder returns the positions after the cursor that the last disconnect record lists as acknowledged.
func (s *sess) ackedOutOfOrder() (all map[session.Pos]struct{}) {
	for _, f := range s.rec.Inflight {
		if f.PacketId == 0 {
			if all == nil {
				all = map[session.Pos]struct{}{}
			}
			all[session.Pos(f.Pos)] = struct{}{}
		}
	}
	return all
}
