package fsm

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// memberTable holds the nodes of the cluster, from which the feature level follows.
type memberTable struct {
	*common
	batch  *batch
	byName map[string]*member

	clients interface {
		closeLostConnections()
		disconnectLost(limit int)
		disconnectAllOf(node string, incarnation uint64)
		parkedWillsOf(node string, incarnation uint64) []parkedWillKey
		resolveParkedWill(k parkedWillKey, fire bool)
	}
	features interface {
		raiseReachedLevel()
		resetGroups()
	}
}

// member is a node of the cluster, with the number of the next command batch that apply accepts from it.
type member struct {
	rec       *logpb.Member
	nextBatch uint64
}

// refreshMembers recomputes the cluster's feature level and the sorted member list that readers see.
func (mt *memberTable) refreshMembers() {
	var members []*logpb.Member
	hadWindows := mt.hasShareWindows()
	mt.level = 0
	for i, name := range sortedKeys(mt.byName) {
		rec := mt.byName[name].rec
		members = append(members, rec)
		if i == 0 || rec.Level < mt.level {
			mt.level = rec.Level
		}
	}
	mt.updateVisible(func(t *visibleState) { t.members, t.level = members, mt.level })
	if mt.hasShareWindows() != hadWindows {
		mt.features.resetGroups()
	}
}

// applyMemberPut adds a node to the cluster, or changes its address or voting status. A node with a new store
// ID (a new data directory) replaces the old member, whose connections end.
func (mt *memberTable) applyMemberPut(c *logpb.MemberPut) {
	m := mt.byName[c.Node]
	if m == nil {
		m = &member{rec: &logpb.Member{Node: c.Node, JoinedAt: mt.now}}
		mt.byName[c.Node] = m
	}
	if m.rec.Incarnation != 0 && m.rec.Store != c.Store {
		mt.endIncarnation(m, 0)
	}
	rec := proto.CloneOf(m.rec)
	rec.Store, rec.Address, rec.Voter, rec.ServingOnly = c.Store, c.Address, c.Voter, c.ServingOnly
	if c.Level != 0 && rec.Incarnation == 0 {
		rec.Level = c.Level
	}
	mt.putMember(m, rec)
}

func (mt *memberTable) applyMemberPlace(c *logpb.MemberPlace) error {
	m := mt.byName[c.Node]
	if m == nil || m.rec.Store != c.Store {
		return refused(fault.MemberNotFound, c.Node)
	}
	rec := proto.CloneOf(m.rec)
	rec.Zone, rec.Witness = c.Zone, c.Witness
	mt.putMember(m, rec)
	return nil
}

func (mt *memberTable) applyMemberEndpoint(c *logpb.MemberEndpoint) error {
	m := mt.byName[c.Node]
	if m == nil {
		return refused(fault.MemberNotFound, c.Node)
	}
	rec := proto.CloneOf(m.rec)
	rec.Endpoint, rec.WillGrace = c.Address, c.Grace
	mt.putMember(m, rec)
	return nil
}

func (mt *memberTable) applyMemberRemove(c *logpb.MemberRemove) error {
	m := mt.byName[c.Node]
	if m == nil || (c.Store != "" && m.rec.Store != c.Store) {
		return refused(fault.MemberNotFound, c.Node)
	}
	if m.rec.Incarnation != 0 {
		mt.endIncarnation(m, 0)
	}
	delete(mt.byName, c.Node)
	mt.batch.del(namedKey(keyMember, c.Node))
	mt.batch.del(namedKey(keyNextBatch, c.Node))
	mt.onMembersChanged()
	return nil
}

// startIncarnation records a new run of a member node, and ends its previous one. A repeated nonce means that
// the same start was proposed twice, and changes nothing.
func (mt *memberTable) startIncarnation(c *logpb.NodeUp) {
	m := mt.byName[c.Node]
	if m == nil && len(mt.byName) == 0 {
		// The first node of a new cluster admits itself.
		m = &member{rec: &logpb.Member{Node: c.Node, Store: c.Store, Voter: true, JoinedAt: mt.now}}
		mt.byName[c.Node] = m
	}
	if m == nil || m.rec.Store != c.Store {
		return
	}
	if m.rec.Incarnation != 0 && m.rec.Nonce == c.Nonce {
		if c.Node == mt.node {
			mt.batch.emit(Event{Kind: EventNode, Pos: session.Pos(m.rec.Incarnation)})
		}
		return
	}
	if m.rec.Incarnation != 0 {
		mt.endIncarnation(m, c.AliveUntil)
	}
	p := mt.takePos()
	rec := proto.CloneOf(m.rec)
	rec.Incarnation, rec.Nonce, rec.Level, rec.Version = uint64(p), c.Nonce, c.Level, c.Version
	m.nextBatch = 1
	mt.batch.set(namedKey(keyNextBatch, c.Node), uint64Value(1))
	mt.putMember(m, rec)
	if c.Node == mt.node {
		mt.batch.emit(Event{Kind: EventNode, Pos: p})
	}
}

// endIncarnation records that a node is down. It disconnects its sessions, or the first of them, which triggers their
// wills. aliveUntil is as in logpb.NodeDown, or 0 if it has served them until now.
func (mt *memberTable) endIncarnation(m *member, aliveUntil uint64) {
	inc := m.rec.Incarnation
	m.rec = proto.CloneOf(m.rec)
	m.rec.Incarnation = 0
	if mt.reached >= levelV050 {
		m.rec.AliveUntil = aliveUntil
	}
	if mt.worksInSteps() {
		mt.clients.closeLostConnections()
		mt.clients.disconnectLost(mt.stepSize)
	} else {
		mt.clients.disconnectAllOf(m.rec.Node, inc)
	}
	for _, k := range mt.clients.parkedWillsOf(m.rec.Node, inc) {
		mt.clients.resolveParkedWill(k, true)
	}
	mt.putMember(m, m.rec)
	if m.rec.Node == mt.node {
		mt.batch.emit(Event{Kind: EventNode})
	}
}

// disconnectAllOf disconnects all sessions of one run of a node, as an entry below levelV040 does.
func (a *applier) disconnectAllOf(node string, incarnation uint64) {
	var lost []string
	for client, s := range scan(a.state, a.sessions) {
		if s.rec.Owner == node && s.rec.OwnerIncarnation == incarnation {
			lost = append(lost, client)
		}
	}
	slices.Sort(lost)
	for _, client := range lost {
		a.notifySessionLost(a.sessions[client], EndNodeDown)
		a.disconnectAfterNodeDown(a.sessions[client])
	}
}

func (mt *memberTable) putMember(m *member, rec *logpb.Member) {
	m.rec = rec
	mt.batch.setProto(namedKey(keyMember, rec.Node), rec)
	mt.onMembersChanged()
}

// onMembersChanged recomputes the feature level, and acts on a change of it.
func (mt *memberTable) onMembersChanged() {
	workedInSteps := mt.worksInSteps()
	mt.refreshMembers()
	mt.features.raiseReachedLevel()
	switch {
	case !mt.worksInSteps():
		mt.clients.disconnectLost(math.MaxInt) // An older member would take the remaining ones for connected.
	case !workedInSteps:
		mt.clients.closeLostConnections() // A restarted node finds any that an older version has left, so all must.
	}
	mt.batch.emit(Event{Kind: EventMembers})
}
