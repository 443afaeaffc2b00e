package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A connection is lost if the incarnation of its node has ended. From levelV040 on, one entry records only a
// limited number of such disconnects, and the leader adds Ticks for the rest. Until its turn, a session's record still
// names the connection, but sess.owner is nil: its commands are refused, and nothing is routed to it.

// These decide what apply stores, so changing one needs a feature level.
const (
	// stepSize is how many lost connections a Tick or the end of an incarnation disconnects, and how many due timers
	// a Tick fires.
	stepSize = 256
	// Other entries do one smallStepDivisor-th of that, because raft applies dozens of them in one batch.
	smallStepDivisor = 16
)

// worksInSteps reports whether all members limit the disconnects and timers of one entry.
func (cm *common) worksInSteps() bool { return cm.level >= levelV040 }

// isLost reports whether the connection of s is lost, and its disconnect is not recorded yet.
func (s *sess) isLost() bool { return s.rec.Owner != "" && s.owner.Load() == nil }

// detachLostConnections queues the connections that are newly lost for their disconnect, and returns their sessions.
// It depends only on stored records, so a node that has just loaded the state gets the same queue as the others.
func (st *state) detachLostConnections() (detached []*sess) {
	if !st.worksInSteps() {
		return nil
	}
	for _, s := range scan(st, st.sessions) {
		o := s.owner.Load()
		if o == nil {
			continue
		}
		if m := st.members.byName[o.node]; m != nil && m.rec.Incarnation == o.incarnation {
			continue
		}
		s.owner.Store(nil)
		st.scheduleGroupsOf(s)
		st.indexWill(s)
		st.lost.push(timer{at: s.disconnectRank(), client: s.client, epoch: o.epoch})
		detached = append(detached, s)
	}
	return detached
}

// disconnectRank puts connectors and members of share groups first, because others wait to continue their work. It
// ignores leaving subscriptions: those can end while s waits, and the rank must not change.
func (s *sess) disconnectRank() int64 {
	switch {
	case s.rec.User == ConnectorUser:
		return 1
	case slices.ContainsFunc(s.sharedSubs(), func(n *sub) bool { return !n.leaving }):
		return 2
	}
	return 3
}

// closeLostConnections detaches the connections that are newly lost, and has this node close its own at once.
func (a *applier) closeLostConnections() {
	for _, s := range a.detachLostConnections() {
		a.notifySessionLost(s, EndNodeDown)
	}
}

// disconnectLost records the disconnects of up to limit lost connections. Those that a command has ended meanwhile do
// not count, because a restarted node does not have them in its queue.
func (a *applier) disconnectLost(limit int) {
	for limit > 0 && len(a.lost.h) > 0 {
		t := a.lost.pop()
		if s := a.sessions[t.client]; s != nil && s.rec.Epoch == t.epoch && s.isLost() {
			a.disconnectAfterNodeDown(s)
			limit--
		}
	}
}

// disconnectAfterNodeDown records that the connection of s ended with its node, which triggers its will.
func (a *applier) disconnectAfterNodeDown(s *sess) {
	a.receipts.receiptsOnDisconnect(s, nil)
	a.recordNodeLoss(s)
	a.devices.recordDisconnect(s, ReasonNodeDied, nil)
	a.dropQueuedQoS0(s)
	aliveUntil := a.index
	if m := a.members.byName[s.rec.Owner]; m != nil {
		aliveUntil = cmp.Or(m.rec.AliveUntil, aliveUntil)
	}
	if claimed := session.Pos(s.rec.Epoch).Index(); claimed > aliveUntil && a.reached >= LevelV070 {
		reviseUnconfirmedWill(a, s, aliveUntil) // The node may never have sent CONNACK.
		aliveUntil = claimed
	}
	if a.arrivedAsNodeFailed(s) {
		s.rec.NewClient = false
	}
	a.setOffline(s, disconnectOptions{fireWill: true, grace: a.graceAfterNodeLoss(s), aliveUntil: aliveUntil})
}

// graceAfterNodeLoss returns the seconds by which the will of s is delayed if its node cannot say how the connection ended.
// That is 0 unless the cluster has a floating address, whose holder fails together with its node.
func (a *applier) graceAfterNodeLoss(s *sess) uint32 {
	if m := a.members.byName[s.rec.Owner]; m != nil && s.rec.Will != nil {
		return m.rec.WillGrace
	}
	return 0
}

// catchUpSession records the pending disconnect and fires the overdue timers of the session that a command is about
// to act on, so that the outcome does not depend on how far the steps have come.
func (a *applier) catchUpSession(it *logpb.Item) {
	var s *sess
	switch k := it.Kind.(type) {
	case *logpb.Item_Claim:
		s = a.sessions[k.Claim.Client]
	case *logpb.Item_Release:
		s = a.sessions[k.Release.Client]
	case *logpb.Item_SessionEnd:
		s = a.sessions[k.SessionEnd.Client]
	case *logpb.Item_SessionPut:
		s = a.sessions[k.SessionPut.Client]
	case *logpb.Item_DeviceForget:
		s = a.sessions[k.DeviceForget.Client]
	}
	if s == nil || a.reached < levelV040 {
		return
	}
	if s.isLost() {
		a.disconnectAfterNodeDown(s)
	}
	for _, at := range [...]int64{s.rec.WillAt, a.timers.expiryOf(s)} {
		if at != 0 && at <= a.now {
			a.fireSessionTimer(s.client, at)
		}
	}
}
