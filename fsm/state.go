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
	node         string // this node
	applied      uint64 // Raft index
	now          int64  // cluster time in ms: the timestamp of the last entry
	lastFilterID uint64
	digests      entryDigests

	objectRecords

	clientLogins map[string]map[string]*logpb.User // by user and auth.LoginKey
	answers      map[string]*storedAnswer          // by auth.Grant.Digest
	formerUsers  map[string]string                 // the tenants of removed users, by user name

	sessions    map[string]*sess
	parkedWills map[parkedWillKey]*logpb.Former
	filters     map[string]*filter // of non-shared subscriptions, by text
	groups      map[string]*group  // by the full text, $share/name/filter
	members     map[string]*member
	tokens      map[string]*logpb.Token
	apiTokens   map[string]*logpb.ApiToken
	certs       map[string]*logpb.Cert
	certSerials map[string][]string // by subject
	banDue      int64               // cluster time at which the first ban expires; 0 for none
	aclVersions []*logpb.AclVersion // the oldest first
	audit       []auditRef          // operators' audit records, oldest first
	deviceAudit []auditRef          // the same for records that devices cause
	loginAudit  []auditRef          // the same for dashboard logins
	frequent    frequentAudit
	tenantAudit frequentAudit // the records of the changes that tenants' administrators made
	tenantUse   frequentAudit // the same for their API publishes and denied requests
	secrets     map[string][]byte
	wallOffsets []wallOffset // the oldest first; never changed in place
	limits      Limits       // parsed from the settings
	level       uint32       // the lowest feature level among the members
	// reached is the highest level so far, recorded from LevelIdentity on. A member that joins later, and has
	// not reported its level yet, does not lower it.
	reached uint32

	// These counters serve Counts. The placeholder sessions of share groups are in sessions, but are no clients.
	placeholders, connected, connectedHere, subscriptions, offlineSubscriptions int

	term     uint64 // of the last entry that was applied since the state was loaded; not stored
	claims   int64  // connects applied since the state was loaded; not stored
	commands uint64 // the same for all commands
	// connectionChanges is the same for connects and disconnects together.
	connectionChanges uint64
	// accessChanged is set from an EventPolicy until its change is visible.
	accessChanged bool

	revokedNames int // the size of visible.revocations

	// pendingGroups has the share groups that may have messages to reassign, by text. The value is the cluster
	// time from which they may, or 0 for now.
	pendingGroups map[string]int64

	topicCache topics.Topics[topicMatch] // the matches of recently used topics

	dirtyLedgers []*ledger // connector counters that the current Pebble batch has changed

	births map[string]*birthIndex // by connector

	usage map[string][]*logpb.UsageDay // by tenant, oldest first; the slices are never changed in place
	// dueIntakes has the intakes of each tenant that have grown since its last check for a flood; not stored.
	dueIntakes map[*tenantCounts][]*intake

	histories []*History // by name; never changed in place
	streams   streamSet
	devices   deviceIndex
	delayed   delayedIndex

	// backlogged has every filter with unacknowledged postings, and others until the collector has examined them.
	backlogged map[*filter]struct{}
	watch      trimWatch

	timers timers
	// lost queues the lost connections for their disconnect. The at of each is its disconnectRank, not a time.
	lost timers
	// arrivals indexes the connections that may be the return of a client whose will is delayed, and delayedWills those wills.
	arrivals, delayedWills *btree.BTreeG[*willEntry]
	stepSize               int // the constant, or Config.StepSize
	// retainedDue is at or before the cluster time of the next expiry of a retained message; 0 for none.
	retainedDue int64
	// retainedTopics has every topic with a retained message, and others that differ between nodes. It is nil if
	// there were too many messages to load it.
	retainedTopics *nameFilter

	stored  *queueTotals
	visits  *atomic.Uint64 // see Store.SessionVisits
	policy  *auth.Policy
	visible *visibleState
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

// updateVisible runs change on a copy of the visible state, which readers see after the next makeVisible.
func (st *state) updateVisible(change func(*visibleState)) {
	t := *st.visible
	change(&t)
	st.visible = &t
}

func newState(node string) *state {
	count := new(queueTotals)
	return &state{
		objectRecords: newObjectRecords(),
		clientLogins:  map[string]map[string]*logpb.User{},
		answers:       map[string]*storedAnswer{},
		formerUsers:   map[string]string{},
		pendingGroups: map[string]int64{},
		arrivals:      newWillIndex(),
		delayedWills:  newWillIndex(),
		usage:         map[string][]*logpb.UsageDay{},
		dueIntakes:    map[*tenantCounts][]*intake{},

		node:        node,
		sessions:    map[string]*sess{},
		parkedWills: map[parkedWillKey]*logpb.Former{},
		filters:     map[string]*filter{},
		groups:      map[string]*group{},
		backlogged:  map[*filter]struct{}{},
		members:     map[string]*member{},
		tokens:      map[string]*logpb.Token{},
		apiTokens:   map[string]*logpb.ApiToken{},
		certs:       map[string]*logpb.Cert{},
		certSerials: map[string][]string{},
		secrets:     map[string][]byte{},
		limits:      DefaultLimits(),
		stored:      count,
		visits:      new(atomic.Uint64),
		streams:     newStreamSet(),
		topicCache:  topics.Topics[topicMatch]{Places: topicCacheSlots},
		visible: &visibleState{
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
		},
	}
}

// member is a node of the cluster, with the number of the next command batch that apply accepts from it.
type member struct {
	rec       *logpb.Member
	nextBatch uint64
}

// refreshMembers recomputes the cluster's feature level and the sorted member list that readers see.
func (st *state) refreshMembers() {
	var members []*logpb.Member
	hadWindows := st.hasShareWindows()
	st.level = 0
	for i, name := range sortedKeys(st.members) {
		rec := st.members[name].rec
		members = append(members, rec)
		if i == 0 || rec.Level < st.level {
			st.level = rec.Level
		}
	}
	st.updateVisible(func(t *visibleState) { t.members, t.level = members, st.level })
	if st.hasShareWindows() != hadWindows {
		st.resetGroups()
	}
}
