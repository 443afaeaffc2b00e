package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// isSubscribed reports whether m is a client, and has not unsubscribed.
func (m groupMember) isSubscribed() bool { return !m.sess.isPlaceholder() && !m.sub.leaving }

// takesMessages reports whether the group may choose m for a message.
func (m groupMember) takesMessages() bool { return m.isSubscribed() && !m.sub.suspended }

// pick returns m as the choice for a message. The caller holds the apply lock.
func (m groupMember) pick() Pick {
	return Pick{Client: m.sess.client, Node: m.sess.rec.Owner, Subscription: m.sub.Subscription}
}

// chooseMember picks a member of a share group other than except: an online one if there is any, or else one
// with QoS 1 or 2. The choice depends only on the state and the seed, so that all nodes make the same one.
func chooseMember(members []groupMember, seed uint64, except *sess) (groupMember, bool) {
	connected, waiting := 0, 0
	for _, m := range members {
		switch {
		case m.sess == except, !m.takesMessages():
		case m.sess.owner.Load() != nil:
			connected++
		case m.sub.QoS > 0:
			waiting++
		}
	}
	n := cmp.Or(connected, waiting)
	if n == 0 {
		return groupMember{}, false
	}
	i := int(mixBits(seed) % uint64(n))
	for _, m := range members {
		online := m.sess.owner.Load() != nil
		if m.sess == except || !m.takesMessages() || (connected > 0 && !online) || (connected == 0 && m.sub.QoS == 0) {
			continue
		}
		if i == 0 {
			return m, true
		}
		i--
	}
	return groupMember{}, false
}

// mixBits is the splitmix64 finalizer. It makes regularly spaced positions choose members evenly.
func mixBits(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// GroupCount is a publisher's cache for Store.Groups, for one topic. It keeps only 16 bits of the subscriptions'
// version, which is enough for an estimate.
type GroupCount struct{ version, groups uint16 }

// negligibleMatchSteps is the number of trie nodes up to which Store.Groups ignores the cost of a topic match.
const negligibleMatchSteps = 256

// Groups estimates the cost of applying a message on topic, as the number of share groups that it reaches. If
// matching the other filters is expensive, two trie nodes count as one group. The result is reused from cache
// until the subscriptions change. It is safe for concurrent use and does not block.
func (s *Store) Groups(topic string, cache *GroupCount) int {
	t := s.visible.Load()
	trie, plain := t.shared.Load(), t.plain.Load()
	if version := uint16(trie.Version() + plain.Version()); cache.version != version {
		n := 0
		if steps := plain.Steps(topic); steps > negligibleMatchSteps {
			n = steps / 2
		}
		for _, groups := range trie.Match(nil, topic) {
			n += len(groups)
		}
		*cache = GroupCount{version, uint16(min(n, math.MaxUint16))}
	}
	return int(cache.groups)
}

// GroupsOf returns how many share groups use a filter, given without $share/NAME/. It takes no lock.
func (s *Store) GroupsOf(filter string) int {
	groups, _ := s.visible.Load().shared.Load().Get(filter)
	return len(groups)
}

// PickMembers picks one online member of each share group that matches topic, to receive a QoS 0 message. It is
// safe for concurrent use and does not block. It picks a member on a node that is not reachable only if the group
// has no other, because the mesh keeps messages for a while in case the stream returns.
func (s *Store) PickMembers(topic, publisher string, reachable func(node string) bool) []Pick {
	t := s.visible.Load()
	trie := t.shared.Load()
	if trie.Len() == 0 {
		return nil
	}
	isCutOff := func(m groupMember) bool {
		o := m.sess.owner.Load()
		return o == nil || !reachable(o.node)
	}
	var picks []Pick
	for _, groups := range trie.Match(nil, topic) {
		for _, g := range groups {
			strategy, seed := t.strategyOf(g), s.pickSeed.Add(1)
			members := g.candidatesFor(s.Policy(), jobHeader{topic: topic})
			to, ok := chooseByStrategy(strategy, members, topic, publisher, seed, t.reached)
			if !ok {
				continue
			}
			if to.sess.owner.Load() != nil && isCutOff(to) {
				others := slices.DeleteFunc(slices.Clone(members), isCutOff)
				if other, found := chooseByStrategy(strategy, others, topic, publisher, seed, t.reached); found {
					to = other
				}
			}
			// An offline member is chosen only if none is online, and gets no QoS 0 message.
			if o := to.sess.owner.Load(); o != nil {
				picks = append(picks, Pick{Client: to.sess.client, Node: o.node, Subscription: to.sub.Subscription})
			}
		}
	}
	return picks
}

// HasUnreachableMember reports whether a share group that matches topic has an online member on a node that is not
// reachable. It is safe for concurrent use and does not block.
func (s *Store) HasUnreachableMember(topic string, reachable func(node string) bool) bool {
	for _, groups := range s.visible.Load().shared.Load().Match(nil, topic) {
		for _, g := range groups {
			for _, m := range g.memberList() {
				if o := m.sess.owner.Load(); o != nil && m.takesMessages() && !reachable(o.node) {
					return true
				}
			}
		}
	}
	return false
}

// deletePosting removes w from the queue of f, and deletes the message too if it was queued on no other filter.
func (a *applier) deletePosting(f *filter, w postedMessage) {
	a.singleDelete(postingKey(f.id, w.pos))
	if w.alone {
		a.singleDelete(messageKey(w.pos))
		a.state.stored.removeMessage(messageSize(w.msg))
	}
	a.removed = append(a.removed, removedPosting{posting{f.id, w.pos}, w.alone})
	if a.removedPostings == nil {
		a.removedPostings = map[posting]struct{}{}
	}
	a.removedPostings[posting{f.id, w.pos}] = struct{}{}
}

func withoutPos(l []*logpb.Inflight, p uint64) []*logpb.Inflight {
	for i, f := range l {
		if f.Pos == p {
			return append(l[:i:i], l[i+1:]...)
		}
	}
	return l
}

// readSharedBacklog reads the messages queued for the shared subscription n after a position for which want
// returns true, including uncommitted ones. all is false if the budget ran out first.
func (a *applier) readSharedBacklog(n *sub, after session.Pos, budget *reassignBudget, want func(session.Pos) bool) (out []postedMessage, all bool) {
	after = max(after, n.since)
	if session.Pos(n.filter.lastPos.Load()) <= after {
		return nil, true
	}
	here := func(p session.Pos) bool {
		_, gone := a.removedPostings[posting{n.filter.id, p}]
		return !gone && want(p)
	}
	err := eachPosting(a.db, n.filter.id, after, func(p session.Pos, _ []byte) (bool, error) {
		if here(p) {
			out = append(out, postedMessage{pos: p})
		}
		return len(out) <= budget.messages, nil
	})
	for _, u := range a.uncommitted[n.filter] {
		if u.pos > after && len(out) <= budget.messages && here(u.pos) {
			m := MessageRecord(u.msg)
			m.Failure = u.failure
			out = append(out, postedMessage{u.pos, m, u.alone})
		}
	}
	count, err2 := a.loadMessages(out, budget)
	if err = errors.Join(err, err2); err != nil && a.err == nil {
		a.err = err
	}
	return out[:count], count == len(out)
}

// loadMessages reads the missing messages of list until the budget runs out, and returns how many elements it
// covered. It uses one iterator, which keeps its current block between reads.
func (a *applier) loadMessages(list []postedMessage, budget *reassignBudget) (count int, err error) {
	payloads := a.gen.payloads.current.Load()
	it, err := a.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyMessage}, UpperBound: []byte{keyMessage + 1}})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for i := range list {
		if budget.isSpent() {
			return i, nil
		}
		w := &list[i]
		if w.msg == nil {
			if k := messageKey(w.pos); !it.SeekGE(k) || !bytes.Equal(it.Key(), k) {
				return i, errors.Join(it.Error(), missingMessageError(w.pos))
			}
			if w.msg, err = payloads.decodeMessage(w.pos, it.Value()); err != nil {
				return i, err
			}
			w.alone = len(w.msg.Filters) == 1
		}
		budget.spend(w.msg)
	}
	return len(list), nil
}

// postedMessage is a message that is queued for a member of a shared subscription, with its position.
type postedMessage struct {
	pos   session.Pos
	msg   *logpb.Message
	alone bool // it is queued on no other filter
}

// uncommittedMessage is a postedMessage of the open Pebble batch. Few are ever read, so it is not converted yet.
type uncommittedMessage struct {
	pos     session.Pos
	msg     *session.Message
	failure *logpb.Failure
	alone   bool
}

// cacheSharedMessage keeps a message that is queued for shared subscriptions in memory until the current Pebble
// batch commits, because a reassignment to another member could not read it from the store before then.
func (a *applier) cacheSharedMessage(m uncommittedMessage, filters []*filter) {
	for _, f := range filters {
		if f.group == nil {
			continue
		}
		if a.uncommitted == nil {
			a.uncommitted = map[*filter][]uncommittedMessage{}
		}
		a.uncommitted[f] = append(a.uncommitted[f], m)
	}
}
