package broker

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// maxCopies is the most copies that a client gets of one message for its subscription identifiers. Beyond it the
// client gets a single one, because every node rewrites the QoS 2 states of all copies when one of them changes.
const maxCopies = 64

// subIDList holds the identifiers of merged subscriptions.
type subIDList struct {
	ids []uint32
	// copies has the subscriptions merged by identifier, in its order. It is nil for only one subscription.
	copies []mergedSubs
}

// copyID returns the key under which the delivery of this copy is tracked, together with the message's position.
func (m *mergedSubs) copyID() session.Copy {
	switch {
	case !m.separate:
		return 0
	case m.idList == nil:
		return 1
	}
	return session.Copy(m.idList.ids[0] + 1)
}

// subsOfCopy is the inverse of copyID, for a copy that is in flight although its subscription is not known.
func subsOfCopy(id session.Copy) mergedSubs {
	mg := mergedSubs{separate: id != 0}
	mg.add(session.Subscription{ID: uint32(max(id, 1) - 1)}, true)
	return mg
}

// split appends to the empty dst one mergedSubs for each subscription identifier in m, and one for those without any.
func (m *mergedSubs) split(dst []mergedSubs) []mergedSubs {
	if m.idList != nil && m.idList.copies != nil {
		dst = append(dst, m.idList.copies...)
	} else {
		dst = append(dst, *m)
	}
	for i := range dst {
		dst[i].separate, dst[i].denied = true, m.denied
	}
	return dst
}

// copiesWith returns the result of split as it would be after s is added to m.
func (m *mergedSubs) copiesWith(s session.Subscription, durable bool) []mergedSubs {
	copies := m.split(nil)
	i, found := slices.BinarySearchFunc(copies, session.Copy(s.ID+1), func(c mergedSubs, id session.Copy) int {
		return cmp.Compare(c.copyID(), id)
	})
	if found {
		copies[i].addOptions(s, durable)
		return copies
	}
	var added mergedSubs
	added.add(s, durable)
	return slices.Insert(copies, i, added)
}

// appendCopies appends to the empty dst the copies of a message that c gets for its subscriptions mg.
func (c *client) appendCopies(dst []mergedSubs, mg *mergedSubs) []mergedSubs {
	// A shared subscription is in mg only if it must be merged, because apply reassigns whole positions.
	if l := mg.idList; l != nil && l.copies != nil && len(l.copies) <= maxCopies && !mg.shared && !mg.denied &&
		c.version == 5 && c.inProcess == nil && c.b.deps.SeparateCopies() {
		return mg.split(dst)
	}
	return append(dst, *mg)
}
