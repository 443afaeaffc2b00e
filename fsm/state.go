package fsm

import (
	"sync"
	"sync/atomic"

	"github.com/google/btree"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// state is the in-memory part of the replicated state, guarded by the apply lock. It can be loaded again from
// Pebble. Bulk data, such as messages, postings and retained messages, is only in Pebble.
type state struct {
	common
	applier *applier

	// Each subject holds its own part of the state; see connectSubjects.
	objects    objectTable
	histories  historyTable
	devices    deviceTable
	connectors connectorTable
	receipts   receiptRecorder
	tenants    tenantTable
	certs      certTable
	tokens     tokenTable
	members    memberTable
	delayed    delayedQueue
	alarms     alarmTable
	audit      auditLog

	lastFilterID uint64
	digests      entryDigests

	sessions    map[string]*sess
	parkedWills map[parkedWillKey]*logpb.Former
	filters     map[string]*filter // of non-shared subscriptions, by text
	groups      map[string]*group  // by the full text, $share/name/filter
	groupIndex  groupIndex

	sentMessages sentMessages

	// These counters serve Counts. The placeholder sessions of share groups are in sessions, but are no clients.
	placeholders, connected, connectedHere, subscriptions, offlineSubscriptions int

	term     uint64 // of the last entry that was applied since the state was loaded; not stored
	claims   int64  // connects applied since the state was loaded; not stored
	commands uint64 // the same for all commands

	// pendingGroups has the share groups that may have messages to reassign, by text. The value is the cluster
	// time from which they may, or 0 for now.
	pendingGroups map[string]int64
	waitingGroups waitingGroups

	topicCache topics.Topics[topicMatch] // the matches of recently used topics

	// backlogged has every filter with unacknowledged postings, and others until the collector has examined them.
	backlogged map[*filter]struct{}
	watch      trimWatch

	timers timers
	// lost queues the lost connections for their disconnect. The at of each is its disconnectRank, not a time.
	lost timers
	// arrivals indexes the connections that may be the return of a client whose will is delayed, and delayedWills those wills.
	arrivals, delayedWills *btree.BTreeG[*willEntry]
	// liveWills indexes the wills of connected clients by epoch.
	liveWills *btree.BTreeG[*willEntry]
	// retainedDue is at or before the cluster time of the next expiry of a retained message; 0 for none.
	retainedDue int64
	// retainedTopics has every topic with a retained message, and others that differ between nodes. It is nil if
	// there were too many messages to load it.
	retainedTopics *nameFilter

	stored *queueTotals
	visits *atomic.Uint64 // see Store.SessionVisits
}

// topicCacheSlots is the default size of the cache of topic matches. It holds 196,608 topics, which take
// about 50 MB including the observer's data.
const topicCacheSlots = 1 << 18

// topicMatch caches the filters and share groups that a topic matches, with the versions of the two tries for
// which that is valid. Together with a short topic name it fills two CPU cache lines.
type topicMatch struct {
	plainVersion, sharedVersion uint64
	one                         [1]*filter
	more                        *[]*filter  // replaces one if several filters match
	shared                      *[][]*group // nil if no group matches
	observerSlot                any         // see Event.Aside
	validUTF8                   bool
	history                     uint8  // 1 + the index of the history that records the topic; 0 for none
	historyVersion              uint32 // the version of the streams for which history is valid
}

// matchTopic returns the filters and share groups that match t, from its cache if the subscriptions have not
// changed. The caller must not modify the slices.
func (st *state) matchTopic(t *topics.Topic[topicMatch]) (plain []*filter, shared [][]*group) {
	m, topic := &t.Value, t.Name
	if t := st.visible.plain.Load(); m.plainVersion != t.Version() {
		m.plainVersion, m.one, m.more = t.Version(), [1]*filter{}, nil
		if all := t.Match(m.one[:0], topic); len(all) > 1 {
			m.more = &all
		}
	}
	if t := st.visible.shared.Load(); m.sharedVersion != t.Version() {
		m.sharedVersion, m.shared = t.Version(), nil
		if all := t.Match(nil, topic); len(all) > 0 {
			m.shared = &all
		}
	}
	if m.shared != nil {
		shared = *m.shared
	}
	switch {
	case m.more != nil:
		plain = *m.more
	case m.one[0] != nil:
		plain = m.one[:]
	}
	return plain, shared
}

// visibleState is the part of the state that other goroutines read without the apply lock. Each field is
// either safe for concurrent use or replaced through updateVisible.
type visibleState struct {
	plain          *topics.Trie[*filter]
	shared         *topics.Trie[[]*group] // by topic filter; the slices are never changed in place
	sessions       *sync.Map              // client -> *sess
	members        []*logpb.Member
	level          uint32    // as in state
	certs          *sync.Map // serial -> *logpb.Cert
	bans           *auth.Bans
	reached        uint32
	secrets        map[string][]byte // never changed in place
	wallOffsets    []wallOffset      // likewise
	apiTokens      *sync.Map         // id -> *logpb.ApiToken
	limits         Limits
	fullQueues     FullQueues // never changed in place
	stored         *queueTotals
	wills          *connectedWills
	noTopicAliases bool // see SettingNoTopicAliases

	connectors map[string]*logpb.Connector // never changed in place
	// connectorQoS0 maps a filter to the connector sessions that queue its QoS 0 messages; nil if none do.
	connectorQoS0 *topics.Snapshot[[]string]
	// recordedQoS0 has the histories of catalogue that record QoS 0, by filter; nil if there are none.
	recordedQoS0 *topics.Snapshot[*History]

	shareStrategies map[string]ShareStrategy // by group name; never changed in place

	tenants   Tenants
	catalogue *Catalogue
	receipts  ReceiptFilters
	alarms    Alarms

	alarmOptions *logpb.AlarmOptions // nil before the first edit; never changed in place
	pauses       []Pause             // likewise

	revocations *sync.Map // name -> *logpb.NameRevocation
}

func newState(node string) *state {
	count := new(queueTotals)
	st := &state{
		pendingGroups: map[string]int64{},
		arrivals:      newWillIndex(),
		delayedWills:  newWillIndex(),
		liveWills:     newWillIndex(),
		sessions:      map[string]*sess{},
		sentMessages:  sentMessages{},
		parkedWills:   map[parkedWillKey]*logpb.Former{},
		filters:       map[string]*filter{},
		groups:        map[string]*group{},
		groupIndex:    newGroupIndex(),
		backlogged:    map[*filter]struct{}{},
		stored:        count,
		visits:        new(atomic.Uint64),
		topicCache:    topics.Topics[topicMatch]{Places: topicCacheSlots},
	}
	st.node, st.limits = node, DefaultLimits()
	st.visible = &visibleState{
		plain:     topics.NewTrie[*filter](),
		shared:    topics.NewTrie[[]*group](),
		sessions:  new(sync.Map),
		certs:     new(sync.Map),
		bans:      new(auth.Bans),
		apiTokens: new(sync.Map),
		limits:    DefaultLimits(),
		stored:    count,
		wills:     &connectedWills{count: map[uint64]int32{}},

		revocations: new(sync.Map),
	}
	st.connectSubjects()
	return st
}
