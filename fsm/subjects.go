package fsm

import (
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// common is the part of the state that every subject may use: where apply is in the Raft log and in time, the
// feature level, the parsed settings, and the copy of the state for readers.
type common struct {
	node        string       // this node
	applied     uint64       // Raft index
	index       uint64       // of the entry that is being applied
	posOffset   int          // the next free offset within that entry
	now         int64        // cluster time in ms: the timestamp of the last entry
	wallOffsets []wallOffset // the oldest first; never changed in place
	level       uint32       // the lowest feature level among the members
	// reached is the highest level so far, recorded from levelIdentity on. A member that joins later, and has
	// not reported its level yet, does not lower it.
	reached  uint32
	limits   Limits // parsed from the settings
	stepSize int    // the constant, or Config.StepSize
	visible  *visibleState
}

// takePos allocates the next position (Raft index and offset) in the current entry.
func (cm *common) takePos() session.Pos {
	p := session.At(cm.index, cm.posOffset)
	cm.posOffset++
	return p
}

// lastAllocatedPos returns the position most recently allocated in the current entry, or else its first.
func (cm *common) lastAllocatedPos() session.Pos { return session.At(cm.index, max(cm.posOffset-1, 0)) }

// precedingPos returns the position just before the next one that the current entry will allocate.
func (cm *common) precedingPos() uint64 { return uint64(session.At(cm.index, cm.posOffset) - 1) }

// expiryTime returns the cluster time in ms at which a message with this expiry interval expires, or 0 for nil.
func (cm *common) expiryTime(seconds *uint32) int64 {
	if seconds == nil {
		return 0
	}
	return cm.now + int64(*seconds)*1000
}

// wallTime returns the wall time of the last applied entry, in ms.
func (cm *common) wallTime() int64 {
	if n := len(cm.wallOffsets); n > 0 {
		return cm.now + cm.wallOffsets[n-1].ahead
	}
	return cm.now
}

func (cm *common) toWallMillis(clusterTime int64) int64 {
	if clusterTime == 0 {
		return 0
	}
	return toWallTime(cm.wallOffsets, clusterTime).UnixMilli()
}

// updateVisible runs change on a copy of the visible state, which readers see after the next makeVisible.
func (cm *common) updateVisible(change func(*visibleState)) {
	t := *cm.visible
	change(&t)
	cm.visible = &t
}

// connectSubjects creates the applier and the empty subjects of a new state, and gives each subject what its type
// declares. The subjects keep the map of sessions, so that must never be replaced.
func (st *state) connectSubjects() {
	c, b := &st.common, new(batch)
	a := &applier{state: st, batch: b, scratch: new(scratch)}
	st.applier = a
	records, tenants := &st.objects.objectRecords, &st.tenants.Tenants
	st.objects = objectTable{
		common: c, batch: b, objectRecords: newObjectRecords(),
		clientLogins: map[string]map[string]*logpb.User{}, answers: map[string]*storedAnswer{}, formerUsers: map[string]string{},
		histories: &st.histories, tenants: &st.tenants, commands: a, effects: a,
		connectors: &st.connectors, devices: &st.devices, tokens: &st.tokens, certs: &st.certs,
	}
	st.histories = historyTable{common: c, batch: b, streams: newStreamSet(), owners: &st.objects, receipts: &st.receipts}
	st.devices = deviceTable{common: c, batch: b, sessions: st.sessions, objects: records, tenants: tenants, histories: &st.histories}
	st.connectors = connectorTable{
		common: c, batch: b, sessions: st.sessions, tenants: &st.tenants, owners: &st.objects, clients: a, subs: a, queues: a,
	}
	st.receipts = receiptRecorder{common: c, clients: a, histories: &st.histories, devices: &st.devices}
	st.tenants = tenantTable{
		common: c, batch: b, usage: map[string][]*logpb.UsageDay{}, dueIntakes: map[*tenantCounts][]*intake{},
		sessions: st.sessions, objects: records, histories: &st.histories, tokens: &st.tokens, delayed: &st.delayed,
		editor: &st.objects, clients: a, devices: &st.devices,
	}
	st.certs = certTable{
		common: c, batch: b, bySerial: map[string]*logpb.Cert{}, serials: map[string][]string{},
		objects: records, tokens: &st.tokens, users: &st.objects, tenants: &st.tenants,
	}
	st.tokens = tokenTable{
		common: c, batch: b, codes: map[string]*logpb.Token{}, apiTokens: map[string]*logpb.ApiToken{}, secrets: map[string][]byte{},
		objects: records, timers: &st.timers,
	}
	st.members = memberTable{common: c, batch: b, byName: map[string]*member{}, clients: a, features: a}
	st.delayed = delayedQueue{common: c, batch: b, objects: records, tenants: tenants, topicCache: &st.topicCache, clients: a, publisher: a}
	st.alarms = alarmTable{common: c, batch: b, publisher: a}
	st.audit = auditLog{common: c, batch: b}
}
