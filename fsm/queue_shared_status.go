package fsm

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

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
}

// ShareMember is a member of a ShareGroup.
type ShareMember struct {
	Client string
	Node   string // of its connection, empty if it has none
	QoS    byte
	// Held is the number of messages that it was given and has not acknowledged. Window is the most that it gets,
	// or 0 if there is no such limit.
	Held, Window int
	// Partitions is how many partitions it owns, under a strategy that keeps the order. ShareFirst has only one.
	Partitions int
	Leaving    bool // it has unsubscribed, and is finishing its messages
	Suspended  bool // the ACL rules deny its subscription
}

// ShareFilters returns the sorted filters of all share groups, each in the form $share/NAME/FILTER.
func (s *Store) ShareFilters() []string {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.state.groups))
	s.mu.Unlock()
	all = slices.DeleteFunc(all, IsDeposit)
	slices.Sort(all)
	return all
}

// ShareGroup describes the share group with a filter from ShareFilters, or returns nil if there is none. It takes
// the apply lock, and may block on the disk.
func (s *Store) ShareGroup(filter string) (*ShareGroup, error) {
	out, queues, oldest, err := s.shareMembers(filter)
	if out == nil || err != nil {
		return nil, err
	}
	backlogs, err := s.Backlogs(queues)
	for _, b := range backlogs {
		out.Waiting, out.WaitingBytes, oldest = out.Waiting+b.Messages, out.WaitingBytes+b.Bytes, append(oldest, b.Oldest)
	}
	slices.Sort(oldest) // Moments may not read them all.
	published, err2 := s.Moments(oldest)
	for _, at := range published {
		out.Oldest = min(cmp.Or(out.Oldest, at), at)
	}
	slices.SortFunc(out.Members, func(x, y ShareMember) int { return strings.Compare(x.Client, y.Client) })
	return out, errors.Join(err, err2)
}

// shareMembers returns a share group without its backlog, the IDs of its placeholders that have messages, and the
// position of each member's oldest message.
func (s *Store) shareMembers(filter string) (out *ShareGroup, queues []string, oldest []session.Pos, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.state.groups[filter]
	if g == nil || s.closed {
		return nil, nil, nil, nil
	}
	a := &applier{state: s.state, db: s.gen.Load().db} // It only reads.
	out = &ShareGroup{Strategy: a.visible.strategyOf(g)}
	owned := map[*sess]int{}
	for i := range out.Strategy.partitionCount() {
		owner, _ := out.Strategy.ownerOf(g.memberList(), i)
		owned[owner.sess]++
	}
	for _, m := range g.memberList() {
		if m.sess.isPlaceholder() {
			if m.hasQueued() {
				queues = append(queues, m.sess.client)
			}
			continue
		}
		member := ShareMember{Client: m.sess.client, Node: m.sess.rec.Owner, QoS: m.sub.QoS, Partitions: owned[m.sess], Leaving: m.sub.leaving}
		member.Suspended = m.sub.suspended
		if a.hasWindow(m.sub) {
			member.Window = m.sess.window()
		}
		if a.holdsSharedMessages(m) {
			held := a.heldBy(m).list
			member.Held, oldest = len(held), append(oldest, held[0].pos)
		}
		if a.err != nil {
			m.sub.filter.held = nil // It is incomplete, and apply must not use it.
			return nil, nil, nil, a.err
		}
		out.Members = append(out.Members, member)
	}
	return out, queues, oldest, nil
}
