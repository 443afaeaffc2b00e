package fsm

import (
	"math"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Below levelV040 a share group has no windows and no strategies. Each message is queued for a random
// member, however much that has waiting. This is still needed for old Raft logs and for clusters with an older
// member.

// legacyPickMembers is pickMembers below levelV040.
func (a *applier) legacyPickMembers(shared [][]*group, p session.Pos, m *session.Message, filters []*filter) ([]Pick, []*filter) {
	var picks []Pick
	for _, groups := range shared {
		for _, g := range groups {
			to, ok := chooseMember(g.memberList(), uint64(p), nil)
			if !ok {
				continue
			}
			pick := to.pick()
			if m.QoS > 0 && to.sub.QoS > 0 {
				f, waits := a.legacySelectQueue(g, to, p)
				if waits {
					pick.Client, pick.Node = "", ""
				}
				filters = append(filters, f)
			}
			picks = append(picks, pick)
		}
	}
	return picks, filters
}

// legacyReassign is redistributeShared below levelHandover. It moves the whole backlog of n at once, to online
// members or, if ended, to any. A QoS 2 message whose delivery has begun stays [MQTT-4.8.2-5]. The others get
// new positions, because the receiver's cursor may be past the old ones.
func (a *applier) legacyReassign(s *sess, n *sub, ended bool) {
	if n.QoS == 0 {
		return
	}
	var stays session.Pos // the last message that stays
	all := reassignBudget{math.MaxInt, math.MaxInt}
	list, _ := a.readSharedBacklog(n, s.cursorPos(), &all, func(session.Pos) bool { return true })
	for _, w := range list {
		if s.outbound[w.pos] != nil || !a.legacyReassignOne(s, n, w, ended) {
			stays = w.pos
		}
	}
	if !ended {
		// Match what a restarted node would load, now that the later postings are deleted.
		n.filter.lastPos.Store(uint64(stays))
	}
}

// legacyReassignOne moves one shared message from s to another member, and reports whether it found one.
func (a *applier) legacyReassignOne(s *sess, n *sub, w postedMessage, ended bool) bool {
	p := session.At(a.index, a.posOffset)
	to, ok := chooseMember(n.filter.group.memberList(), uint64(p), s)
	if !ok || (!ended && to.sess.owner.Load() == nil) {
		return false
	}
	a.posOffset++
	if !ended {
		a.deletePosting(n.filter, w)
		s.rec.Inflight = withoutPos(s.rec.Inflight, uint64(w.pos))
	}
	if to.sub.QoS > 0 {
		a.enqueue(p, messageOf(w.msg), []*filter{to.sub.filter})
		var given receiptMoves
		if ended {
			s = nil // the end of its subscription or session is already recorded
		}
		a.receipts.collectMove(&given, w, s, to, p)
		a.receipts.appendMoveReceipts(&given)
	}
	if to.sess.rec.Owner == a.node {
		a.emit(Event{Kind: EventAssigned, Client: to.sess.rec.Client, Pos: p})
	}
	return true
}

// legacySelectQueue returns the filter on which to queue the message at p, for which the member to was chosen.
// If deferred, it is a placeholder's: no member is online, or the message would overtake older ones that are
// still being reassigned.
func (a *applier) legacySelectQueue(g *group, to groupMember, p session.Pos) (_ *filter, deferred bool) {
	connected := to.sess.owner.Load() != nil
	if a.level < levelHandover || connected && len(a.pendingGroups) == 0 {
		return to.sub.filter, false
	}
	if k := g.mainPlaceholder(); k != nil {
		return k.sub.filter, true
	}
	if connected {
		return to.sub.filter, false
	}
	return a.newGroupQueue(g, "", p-1).sub.filter, true
}

// legacyReassignGroup moves the messages of the offline members and placeholders of g to online members. The main
// placeholder is last, because its messages are the newest. It returns false if the budget ran out.
func (a *applier) legacyReassignGroup(g *group, budget *reassignBudget) (done bool) {
	to := g.availableMembers()
	if len(to) == 0 {
		return true
	}
	from := slices.DeleteFunc(slices.Clone(g.memberList()), func(m groupMember) bool {
		return m.sub.QoS == 0 || m.sess.owner.Load() != nil || a.reached >= LevelV070 && m.sess.isRefusedQueue()
	})
	if k := g.mainPlaceholder(); k != nil {
		from = append(slices.DeleteFunc(from, func(m groupMember) bool { return m.sess == k.sess }), *k)
	}
	random := func(*logpb.Message) groupMember {
		return to[mixBits(uint64(session.At(a.index, a.posOffset)))%uint64(len(to))]
	}
	for _, m := range from {
		if !a.reassignFrom(m, anyPos, budget, random) {
			return false
		}
	}
	return true
}
