package fsm

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// applyMemberPut adds a node to the cluster, or changes its address or voting status. A node with a new store
// ID (a new data directory) replaces the old member, whose connections end.
func (a *applier) applyMemberPut(c *logpb.MemberPut) {
	m := a.members[c.Node]
	if m == nil {
		m = &member{rec: &logpb.Member{Node: c.Node, JoinedAt: a.now}}
		a.members[c.Node] = m
	}
	if m.rec.Incarnation != 0 && m.rec.Store != c.Store {
		a.endIncarnation(m, 0)
	}
	rec := proto.CloneOf(m.rec)
	rec.Store, rec.Address, rec.Voter, rec.ServingOnly = c.Store, c.Address, c.Voter, c.ServingOnly
	if c.Level != 0 && rec.Incarnation == 0 {
		rec.Level = c.Level
	}
	a.putMember(m, rec)
}

func (a *applier) applyMemberPlace(c *logpb.MemberPlace) error {
	m := a.members[c.Node]
	if m == nil || m.rec.Store != c.Store {
		return refused(fault.MemberNotFound, c.Node)
	}
	rec := proto.CloneOf(m.rec)
	rec.Zone, rec.Witness = c.Zone, c.Witness
	a.putMember(m, rec)
	return nil
}

func (a *applier) applyMemberEndpoint(c *logpb.MemberEndpoint) error {
	m := a.members[c.Node]
	if m == nil {
		return refused(fault.MemberNotFound, c.Node)
	}
	rec := proto.CloneOf(m.rec)
	rec.Endpoint, rec.WillGrace = c.Address, c.Grace
	a.putMember(m, rec)
	return nil
}

func (a *applier) applyMemberRemove(c *logpb.MemberRemove) error {
	m := a.members[c.Node]
	if m == nil || (c.Store != "" && m.rec.Store != c.Store) {
		return refused(fault.MemberNotFound, c.Node)
	}
	if m.rec.Incarnation != 0 {
		a.endIncarnation(m, 0)
	}
	delete(a.members, c.Node)
	a.del(namedKey(keyMember, c.Node))
	a.del(namedKey(keyNextBatch, c.Node))
	a.onMembersChanged()
	return nil
}

// startIncarnation records a new run of a member node, and ends its previous one. A repeated nonce means that
// the same start was proposed twice, and changes nothing.
func (a *applier) startIncarnation(c *logpb.NodeUp) {
	m := a.members[c.Node]
	if m == nil && len(a.members) == 0 {
		// The first node of a new cluster admits itself.
		m = &member{rec: &logpb.Member{Node: c.Node, Store: c.Store, Voter: true, JoinedAt: a.now}}
		a.members[c.Node] = m
	}
	if m == nil || m.rec.Store != c.Store {
		return
	}
	if m.rec.Incarnation != 0 && m.rec.Nonce == c.Nonce {
		if c.Node == a.node {
			a.emit(Event{Kind: EventNode, Pos: session.Pos(m.rec.Incarnation)})
		}
		return
	}
	if m.rec.Incarnation != 0 {
		a.endIncarnation(m, c.AliveUntil)
	}
	p := a.takePos()
	rec := proto.CloneOf(m.rec)
	rec.Incarnation, rec.Nonce, rec.Level, rec.Version = uint64(p), c.Nonce, c.Level, c.Version
	m.nextBatch = 1
	a.set(namedKey(keyNextBatch, c.Node), uint64Value(1))
	a.putMember(m, rec)
	if c.Node == a.node {
		a.emit(Event{Kind: EventNode, Pos: p})
	}
}

// endIncarnation records that a node is down. It disconnects its sessions, or the first of them, which triggers their
// wills. aliveUntil is as in logpb.NodeDown, or 0 if it has served them until now.
func (a *applier) endIncarnation(m *member, aliveUntil uint64) {
	inc := m.rec.Incarnation
	m.rec = proto.CloneOf(m.rec)
	m.rec.Incarnation = 0
	if a.reached >= LevelV050 {
		m.rec.AliveUntil = aliveUntil
	}
	if a.worksInSteps() {
		a.closeLostConnections()
		a.disconnectLost(a.stepSize)
	} else {
		a.disconnectAllOf(m.rec.Node, inc)
	}
	for _, k := range a.parkedWillsOf(m.rec.Node, inc) {
		a.resolveParkedWill(k, true)
	}
	a.putMember(m, m.rec)
	if m.rec.Node == a.node {
		a.emit(Event{Kind: EventNode})
	}
}

// disconnectAllOf disconnects all sessions of one run of a node, as an entry below LevelV040 does.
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

func (a *applier) putMember(m *member, rec *logpb.Member) {
	m.rec = rec
	a.setProto(namedKey(keyMember, rec.Node), rec)
	a.onMembersChanged()
}

// onMembersChanged recomputes the feature level, and acts on a change of it.
func (a *applier) onMembersChanged() {
	workedInSteps := a.worksInSteps()
	a.refreshMembers()
	a.raiseReachedLevel()
	switch {
	case !a.worksInSteps():
		a.disconnectLost(math.MaxInt) // An older member would take the remaining ones for connected.
	case !workedInSteps:
		a.closeLostConnections() // A restarted node finds any that an older version has left, so all must.
	}
	a.emit(Event{Kind: EventMembers})
}
