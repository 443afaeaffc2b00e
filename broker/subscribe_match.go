package broker

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// subscription is a subscription of a client that is connected to this node. It is durable if the Raft log
// has it and stores a queue for it, and transient if only the connection knows it.
type subscription struct {
	session.Subscription
	c       *client
	entry   *filterEntry
	index   uint32 // in entry.subs
	durable bool
}

// filterEntry is the value for one filter in the node's subscription trie: its subscriptions, and the number
// of payload traces and requests that use the filter. It is guarded by Broker.subMu.
type filterEntry struct {
	subs      []*subscription
	observers int
}

// entryWithSub lets a filterEntry and its first subscription share one allocation. Most filters have only one.
type entryWithSub struct {
	filterEntry
	subscription
	list [1]*subscription
}

// mergedSubs combines all the subscriptions of one client that match a topic, for a single copy of the message
// at the highest QoS [MQTT-3.3.4-2]. appendCopies may divide it by subscription identifier.
type mergedSubs struct {
	matched bool
	denied  bool // the client may not receive the topic
	// durable and transient are one more than the highest QoS among the subscriptions with and without a
	// stored queue, or 0 if there is no such subscription.
	durable, transient byte
	keepRetain         bool
	shared             bool // one of them is a shared subscription
	busy               bool // see fsm.Pick.Busy
	forceQoS1          bool // the receiver is a connector, which acknowledges even QoS 0 messages
	separate           bool // it is one of the copies for each subscription identifier
	// idList holds the subscription identifiers, which few clients use. It is never modified in place.
	idList *subIDList
}

func (m *mergedSubs) subIDs() []uint32 {
	if m.idList == nil {
		return nil
	}
	return m.idList.ids
}

func (m *mergedSubs) add(s session.Subscription, durable bool) {
	if s.ID != 0 || m.idList != nil {
		l := &subIDList{ids: m.subIDs()}
		if s.ID != 0 {
			l.ids = append(slices.Clip(l.ids), s.ID)
		}
		if m.matched {
			l.copies = m.copiesWith(s, durable)
		}
		m.idList = l
	}
	m.addOptions(s, durable)
}

// addOptions is add without the subscription identifier.
func (m *mergedSubs) addOptions(s session.Subscription, durable bool) {
	m.matched = true
	if durable {
		m.durable = max(m.durable, s.QoS+1)
	} else {
		m.transient = max(m.transient, s.QoS+1)
	}
	m.keepRetain = m.keepRetain || s.RetainAsPublished
	m.shared = m.shared || isSharedFilter(s.Filter) && !fsm.IsDeposit(s.Filter)
}

// deliveryQoS returns the lower of msg's QoS and the subscriptions' highest, or 1 if forceQoS1 is set.
func (m *mergedSubs) deliveryQoS(msg *session.Message) byte {
	if m.forceQoS1 {
		return 1
	}
	return min(msg.QoS, max(m.durable, m.transient)-1)
}

// subscriber is a connected client with its merged subscriptions that match one topic.
type subscriber struct {
	c   *client
	all mergedSubs
	// forOwn is all without the No Local subscriptions, or nil if there are none.
	forOwn *mergedSubs
}

// subsFor returns the merged subscriptions that apply to a message from publisher, which honours No Local.
func (t *subscriber) subsFor(publisher string) *mergedSubs {
	if t.forOwn != nil && publisher == t.c.id {
		return t.forOwn
	}
	return &t.all
}

// cachedTopic is a topic name with its cached match, and topicCache holds the recently used ones.
type (
	cachedTopic = topics.Topic[topicMatch]
	topicCache  = topics.Topics[topicMatch]
)

// topicMatch caches a topic's local subscribers, its interested peers and the checks for publishing to it.
// Together with a short topic name it fills about two CPU cache lines.
type topicMatch struct {
	version uint64 // the Broker.matchVersion at which the subscribers were found
	// canPublish caches the publisher's ACL check, which was made under permissions.
	permissions  *cachedPermissions
	canPublish   bool
	valid        bool // the topic name has been validated
	tooDeep      bool // it has more levels than the publisher may use
	hasOne       bool // the only subscriber is in one
	groups       fsm.GroupCount
	walk         struct{ version, steps uint16 } // the cached cost of the trie walk
	one          [1]subscriber
	more         *[]subscriber // the subscribers, if several subscriptions match
	peers        uint64        // the result of Routes.MatchPeers
	peersVersion uint64        // the Routes.Version at which peers was computed
}

func (m *topicMatch) subscribers() []subscriber {
	switch {
	case m.more != nil:
		return *m.more
	case m.hasOne:
		return m.one[:]
	}
	return nil
}

// matchVersion changes whenever the local subscriptions or the ACL rules do, which invalidates cached matches.
// Neither counter ever decreases, so their sum reflects both.
func (b *Broker) matchVersion() uint64 { return b.subVersion.Load() + b.deps.Auth.Version() }

// interestedPeers returns the bit set of the other nodes with subscribers for topic, and caches it in m. It is
// separate from matchTopic, so that subscription changes elsewhere cost most Raft log messages nothing.
func (b *Broker) interestedPeers(m *topicMatch, topic string) uint64 {
	if v := b.deps.Routes.Version(); m.peersVersion != v {
		m.peersVersion, m.peers = v, b.deps.Routes.MatchPeers(topic)
	}
	return m.peers
}

// detachesPerGeneration is how many subscribers must disconnect before the topic caches are cleared (see MatchGeneration).
const detachesPerGeneration = 1000

// MatchGeneration returns a number that changes when callers should clear their topic caches. A cached match keeps
// disconnected subscribers in memory until the topic's next message, which for a reply topic never comes.
func (b *Broker) MatchGeneration() int64 { return b.n.detached.Load() / detachesPerGeneration }

// subscribersOf returns the local subscribers of t, and refreshes its cached match if that is outdated.
func (b *Broker) subscribersOf(t *cachedTopic) []subscriber { return b.matchTopic(&t.Value, t.Name) }

// matchTopic returns the local subscribers of topic from its cached match m, which it refreshes if outdated.
func (b *Broker) matchTopic(m *topicMatch, topic string) []subscriber {
	v := b.matchVersion()
	if m.version == v {
		return m.subscribers()
	}
	// The walk may be long where filters have many wildcards, so it is made without subMu.
	var found [8]*filterEntry
	trie := b.trie.Load()
	entries := trie.Match(found[:0], topic)
	b.subMu.Lock()
	v = b.matchVersion()
	if now := b.trie.Load(); now != trie {
		entries = now.Match(entries[:0], topic)
	}
	n := 0
	for _, e := range entries {
		n += len(e.subs)
	}
	m.version, m.hasOne, m.one, m.more = v, n == 1, [1]subscriber{}, nil
	switch {
	case n > 1:
		m.more = new(b.groupByClient(make([]subscriber, 0, n), entries))
	case n == 1:
		b.groupByClient(m.one[:0], entries)
	}
	b.subMu.Unlock()
	ts := m.subscribers()
	for i := range ts {
		to := &ts[i]
		to.all.denied = !to.c.permissions().MayReceive(topic)
		if to.forOwn != nil {
			to.forOwn.denied = to.all.denied
		}
	}
	return ts
}

// groupByClient appends to out one subscriber for each client in entries, with its subscriptions merged.
func (b *Broker) groupByClient(out []subscriber, entries []*filterEntry) []subscriber {
	var at map[*client]int
	if len(entries) > 1 {
		at = make(map[*client]int, cap(out))
	}
	for _, e := range entries {
		for _, s := range e.subs {
			i, ok := at[s.c]
			if !ok {
				i = len(out)
				out = append(out, subscriber{c: s.c})
				if at != nil {
					at[s.c] = i
				}
			}
			t := &out[i]
			switch {
			case s.NoLocal && t.forOwn == nil:
				t.forOwn = new(t.all)
			case !s.NoLocal && t.forOwn != nil:
				t.forOwn.add(s.Subscription, s.durable)
			}
			t.all.add(s.Subscription, s.durable)
		}
	}
	return out
}

// findSubscription returns c's subscription to filter, or nil. It scans the filter's or the client's list,
// whichever is shorter, because a map per client would double the memory. The caller holds subMu.
func (c *client) findSubscription(trie interface {
	Get(filter string) (*filterEntry, bool)
}, filter string,
) *subscription {
	if isSharedFilter(filter) {
		return c.sharedSubs[filter]
	}
	e, ok := trie.Get(filter)
	if !ok {
		return nil
	}
	if len(e.subs) < len(c.subs) {
		for _, s := range e.subs {
			if s.c == c {
				return s
			}
		}
		return nil
	}
	for _, s := range c.subs {
		if s.Filter == filter {
			return s
		}
	}
	return nil
}

// addSubscriptions adds or replaces subscriptions of c in one edit of the trie, and reports for each whether
// it existed. It must be called on the apply goroutine or in Log.Locked, so that the change has a position.
func (b *Broker) addSubscriptions(c *client, subs []session.Subscription, durable bool) (existed []bool) {
	existed = make([]bool, len(subs))
	b.subMu.Lock()
	defer b.subMu.Unlock()
	if c.detached {
		return existed
	}
	defer b.subVersion.Add(1)
	b.trie.Update(func(tx *topics.Tx[*filterEntry]) {
		for i := range subs {
			existed[i] = b.addSubscription(tx, c, subs[i], durable)
		}
	})
	return existed
}

// addSubscription adds or replaces one subscription within a trie transaction. Shared subscriptions stay out
// of the trie, because the replicated state chooses their receivers. The caller holds subMu.
func (b *Broker) addSubscription(tx *topics.Tx[*filterEntry], c *client, s session.Subscription, durable bool) (existed bool) {
	if old := c.findSubscription(tx, s.Filter); old != nil {
		old.Subscription, old.durable = s, durable
		return true
	}
	b.countSubscription(s.Filter, 1)
	c.filterBytes += len(s.Filter)
	if isSharedFilter(s.Filter) {
		if c.sharedSubs == nil {
			c.sharedSubs = map[string]*subscription{}
		}
		n := &subscription{Subscription: s, c: c, durable: durable}
		c.subs, c.sharedSubs[s.Filter] = append(c.subs, n), n
		return false
	}
	e, ok := tx.Get(s.Filter)
	var n *subscription
	if ok {
		n = new(subscription)
	} else {
		o := new(entryWithSub)
		e, n = &o.filterEntry, &o.subscription
		e.subs = o.list[:0]
		tx.SetKept(s.Filter, e) // The trie need not copy the filter, because the subscription keeps it.
		b.deps.Routes.AddFilter(s.Filter)
	}
	*n = subscription{Subscription: s, c: c, entry: e, index: uint32(len(e.subs)), durable: durable}
	c.subs = append(c.subs, n)
	e.subs = append(e.subs, n)
	return false
}

// countSubscription leaves out the subscriptions that an import has made for a session's queue.
func (b *Broker) countSubscription(filter string, delta int64) {
	if fsm.IsDeposit(filter) {
		return
	}
	b.n.subscriptions.Add(delta)
	if isSharedFilter(filter) {
		b.n.sharedSubscriptions.Add(delta)
	}
}

// removeSubscription removes c's subscription to filter from this node's tables. It submits nothing.
func (b *Broker) removeSubscription(c *client, filter string) (existed bool) {
	b.subMu.Lock()
	defer b.subMu.Unlock()
	s := c.findSubscription(b.trie.Load(), filter)
	if s == nil {
		return false
	}
	b.trie.Update(func(tx *topics.Tx[*filterEntry]) { b.unlinkSubscription(tx, s) })
	c.filterBytes -= len(filter)
	delete(c.sharedSubs, filter)
	i, last := slices.Index(c.subs, s), len(c.subs)-1
	c.subs[i], c.subs[last] = c.subs[last], nil
	c.subs = c.subs[:last]
	b.subVersion.Add(1)
	return true
}

// unlinkSubscription removes s from the trie and the counters, but not from its client. The caller holds subMu.
func (b *Broker) unlinkSubscription(tx *topics.Tx[*filterEntry], s *subscription) {
	b.countSubscription(s.Filter, -1)
	e := s.entry
	if e == nil {
		return
	}
	last := len(e.subs) - 1
	e.subs[s.index] = e.subs[last]
	e.subs[s.index].index = s.index
	e.subs[last] = nil
	e.subs = e.subs[:last]
	b.pruneEntry(tx, s.Filter, e)
}

// pruneEntry deletes a filter that has no subscription or observer left, and withdraws it from the peers.
func (b *Broker) pruneEntry(tx *topics.Tx[*filterEntry], filter string, e *filterEntry) {
	if len(e.subs) == 0 && e.observers == 0 {
		tx.Delete(filter)
		b.deps.Routes.RemoveFilter(filter)
	}
}

// detachClient removes c from the client table and all subscription indexes, so that it gets no more messages.
func (b *Broker) detachClient(c *client) {
	c.currentReplays().stopAll()
	b.accounts.removeConn(&c.limiter) // This comes first, because the client may already be reconnecting.
	b.mu.Lock()
	if b.clients[c.id] == c {
		delete(b.clients, c.id)
	}
	b.mu.Unlock()
	b.subMu.Lock()
	defer b.subMu.Unlock()
	if c.detached {
		return
	}
	c.detached = true
	if len(c.subs) == 0 {
		return
	}
	b.trie.Update(func(tx *topics.Tx[*filterEntry]) {
		for _, s := range c.subs {
			b.unlinkSubscription(tx, s)
		}
	})
	c.subs, c.sharedSubs = nil, nil
	b.subVersion.Add(1)
	b.n.detached.Add(1)
}
