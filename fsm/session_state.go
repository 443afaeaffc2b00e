package fsm

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// owner identifies the connection that holds a session: its node, the run of that node, and its epoch.
type owner struct {
	node        string
	incarnation uint64
	epoch       uint64 // position of the claim with which the connection acquired the session
	address     string // of the client
}

// sess is an MQTT session, connected or offline. Its atomic fields may be read without the apply lock.
type sess struct {
	client string
	// incarnation is the position at which the session was created, copied from rec for other goroutines.
	incarnation uint64
	rec         *logpb.Session        // without subscriptions and cursor
	cursor      atomic.Uint64         // the session.Pos up to which the queue is acknowledged
	owner       atomic.Pointer[owner] // nil while the client is offline, or its connection is lost
	subs        atomic.Pointer[subSet]
	outbound    map[session.Pos]*logpb.Out
	received    inboundQoS2
	trimCache   queueStart    // used only by the Trimmer
	willKey     uint64        // its key in connectedWills, 0 for none
	device      *logpb.Device // the client's device record, or nil if that is not known
	asArrival   *willEntry    // its entry in state.arrivals, or nil
	asLive      *willEntry    // its entry in state.liveWills, or nil
	asDelayed   *willEntry    // its entry in state.delayedWills, or nil
	// ledger is shared by the two sessions of a connector; nil for clients, and below levelQueues.
	ledger *ledger
	// pickedAt is the position of the last message that a share group queued for the session when it was published.
	pickedAt session.Pos
	// load caches the result of applier.loadOf, while isLoadKnown is set.
	load        int32
	isLoadKnown bool
	// isMoved is set while it is in the collector's pending.moved. The collector's lock guards it.
	isMoved bool
	// postponed counts the plans for which the Trimmer has left it due.
	postponed uint8
	// skipped counts the states in outbound for which isSkipped is true. isStuck is set while they fill its window.
	skipped int32
	isStuck atomic.Bool
	// countsForUser is set while its connection is in deviceTable.userConnections.
	countsForUser bool
}

func (s *sess) cursorPos() session.Pos { return session.Pos(s.cursor.Load()) }

// sub is a subscription in the replicated state. It is never changed in place.
type sub struct {
	session.Subscription
	filter     *filter
	since      session.Pos   // only postings after this position are queued for it
	began      session.Pos   // where its current options began; 0 unless it has receipts
	retained   *logpb.Replay // progress of retained delivery, or nil; never changed in place
	queuesQoS0 bool          // messages are queued for it although its QoS is 0
	// leaving marks a shared subscription that was removed while it had unacknowledged messages. It gets no more.
	leaving bool
	// suspended marks a shared subscription that the ACL rules deny to the current connection. It gets no messages,
	// but keeps its group and the backlog in existence.
	suspended bool
	// reader decides which messages a shared subscription gets. It is nil if that is all of them.
	reader *memberReader
	// playback is the cursor of a subscription to $history, nil for others. It is never changed in place.
	playback *logpb.Playback
}

// filter is the owner of a list of postings (queue index entries). All non-shared subscriptions with the same
// topic filter have one in common, and each member of a share group has its own.
type filter struct {
	id    uint64
	text  string // without $share and group
	group *group // nil unless it belongs to a shared subscription
	subs  map[*sess]*sub
	held  *heldMessages // for a shared subscription; nil until applier.heldBy has read it
	front *queueFront   // for a queue of a share group; may be nil
	// These count the subscriptions for which messages are queued: those of QoS 1 or 2, and those of QoS 0.
	reliableSubs int
	qos0Subs     int
	// parkSubs counts the subscriptions of the park. intakes has what each tenant has queued for them.
	parkSubs int
	intakes  intakes
	// connectorSubs are the subscriptions of connectors with QoS 1 or 2.
	connectorSubs []groupMember
	// offlineSubs counts the subscriptions of offline sessions that queue QoS 0 messages.
	offlineSubs atomic.Int64
	lastPos     atomic.Uint64 // position of the newest posting
	// posted and bytes are the running totals of messages and bytes, as stored in the newest posting.
	posted, bytes atomic.Uint64
	threshold     [2]uint64   // the totals at which its sessions are due in trimWatch; 0 for none
	isBacklogged  bool        // it is in state.backlogged
	copiedUpTo    session.Pos // its newest large message that is too old for a reference; see referToPayload
	// These belong to the garbage collector. They are the positions up to which postings are acknowledged by all
	// subscribers, are deleted, and may be missing from its cache of recent messages.
	deadUpTo, deletedUpTo, uncachedUpTo session.Pos
	slowest                             *sess // the subscriber that last determined deadUpTo
	// The collector's lock guards these. dirty is set while the filter waits for the next round. missed is the
	// newest posting for which the collector had no buffer space, or 0.
	dirty  bool
	missed session.Pos
}

func (f *filter) add(s *sess, n *sub) {
	f.remove(s)
	f.subs[s] = n
	f.adjustCounts(s, n, 1)
	if s.isRoute(n) {
		f.connectorSubs = append(f.connectorSubs, groupMember{s, n})
	}
}

func (f *filter) remove(s *sess) {
	if old := f.subs[s]; old != nil {
		delete(f.subs, s)
		f.adjustCounts(s, old, -1)
		f.connectorSubs = slices.DeleteFunc(f.connectorSubs, func(m groupMember) bool { return m.sess == s })
	}
}

func (f *filter) adjustCounts(s *sess, n *sub, delta int) {
	if f.belongsToPark(s) {
		f.parkSubs += delta
	}
	switch {
	case !n.hasQueue():
	case n.QoS > 0:
		f.reliableSubs += delta
	case n.queuesQoS0:
		f.qos0Subs += delta
	}
}

// group is the set of sessions that share one subscription, $share/name/filter.
type group struct {
	text  string // $share/name/filter
	inner string
	plan  *dispatchPlan // nil until applier.planOf has computed it
	// isMatched is set while it is in the trie of shared subscriptions, which is until it has ended.
	isMatched bool
	// endedWeight is what it counts in groupIndex.ended.
	endedWeight int
	// members is sorted by filter ID and never changed in place.
	members atomic.Pointer[[]groupMember]
}

type groupMember struct {
	sess *sess
	sub  *sub
}

func (g *group) memberList() []groupMember {
	if p := g.members.Load(); p != nil {
		return *p
	}
	return nil
}

// isAbandoned reports whether the only members left in g are placeholder sessions, which belong to no client.
func (g *group) isAbandoned() bool {
	return !slices.ContainsFunc(g.memberList(), func(m groupMember) bool { return !m.sess.isPlaceholder() })
}

func (g *group) put(s *sess, n *sub) {
	g.plan = nil
	l := slices.Clone(g.memberList())
	if i := slices.IndexFunc(l, func(m groupMember) bool { return m.sess == s }); i >= 0 {
		l[i].sub = n
	} else {
		l = append(l, groupMember{s, n})
	}
	slices.SortFunc(l, func(a, b groupMember) int { return cmp.Compare(a.sub.filter.id, b.sub.filter.id) })
	g.members.Store(&l)
}

func (g *group) remove(s *sess) {
	g.plan = nil
	l := slices.DeleteFunc(slices.Clone(g.memberList()), func(m groupMember) bool { return m.sess == s })
	g.members.Store(&l)
}

// indexSub adds a new or changed subscription to n.filter and its group, and enters those in the match tries.
func (st *state) indexSub(s *sess, n *sub) {
	n.filter.add(s, n)
	if g := n.filter.group; g != nil {
		st.groups[g.text] = g
		if !g.isMatched && !s.isRefusedQueue() {
			g.isMatched = true
			at, _ := st.visible.shared.Load().Get(g.inner)
			st.visible.shared.Set(g.inner, append(slices.Clone(at), g))
		}
		g.put(s, n)
		st.groupIndex.update(g)
		return
	}
	if st.filters[n.filter.text] == nil {
		st.filters[n.filter.text] = n.filter
		st.visible.plain.Set(n.filter.text, n.filter)
	}
}

// unindexSub undoes indexSub. A filter or group is removed with its last subscription.
func (st *state) unindexSub(s *sess, n *sub) {
	n.filter.remove(s)
	if g := n.filter.group; g != nil {
		g.remove(s)
		if len(g.memberList()) == 0 {
			delete(st.groups, g.text)
		}
		if g.isMatched && g.hasEnded() {
			g.isMatched = false
			st.unindexGroup(g)
		}
		st.groupIndex.update(g)
		return
	}
	if len(n.filter.subs) == 0 {
		delete(st.filters, n.filter.text)
		st.visible.plain.Delete(n.filter.text)
	}
}

func (st *state) unindexGroup(g *group) {
	at, _ := st.visible.shared.Load().Get(g.inner)
	at = slices.DeleteFunc(slices.Clone(at), func(o *group) bool { return o == g })
	if len(at) == 0 {
		st.visible.shared.Delete(g.inner)
		return
	}
	st.visible.shared.Set(g.inner, at)
}

func (st *state) addSession(s *sess) {
	if s.isPlaceholder() {
		st.placeholders++
	}
	st.sessions[s.rec.Client] = s
	st.visible.sessions.Store(s.rec.Client, s)
}

// filterFor returns the existing filter for the text of a non-shared subscription, or else a new one with the
// given ID. A shared subscription always gets a new one, because each member has its own.
func (st *state) filterFor(text string, id uint64) *filter {
	_, inner, shared := topics.SplitShared(text)
	if !shared {
		if f := st.filters[text]; f != nil {
			return f
		}
		return &filter{id: id, text: text, subs: map[*sess]*sub{}}
	}
	g := st.groups[text]
	if g == nil {
		g = &group{text: text, inner: inner}
	}
	return &filter{id: id, text: inner, group: g, subs: map[*sess]*sub{}}
}
