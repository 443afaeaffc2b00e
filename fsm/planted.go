package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// plantedFault is a deliberate bug that a build tag enables, to show that the tests' history checker detects it.
// The constant planted selects one, so a normal build contains none of their code.
type plantedFault int

const (
	noFault plantedFault = iota
	// skipEpochCheck applies the in-flight commands of a connection that was taken over.
	skipEpochCheck
	// reapplyBatch applies a batch of commands as often as it occurs in the Raft log.
	reapplyBatch
	// skipReceived does not record the packet IDs of inbound QoS 2 messages.
	skipReceived
	// willTwice fires every will twice.
	willTwice
	// localMember makes each node prefer its own member of a shared subscription.
	localMember
	// lateWill fires every will slightly late, even if its client has reconnected by then.
	lateWill
	// neverBlocked gives a partition to its new owner while the previous one still holds messages of it.
	neverBlocked
	// keepReferences takes a snapshot, and so lets the Raft log be truncated, without copying the referenced payloads.
	keepReferences
)

// lateWillDelay is how long the planted fault lateWill delays a will, in ms of cluster time.
const lateWillDelay = 50

// postponeWill delays a will for the planted fault lateWill. It returns false if it has done so before.
func (a *applier) postponeWill(client, user string, w *logpb.Will) bool {
	if w.Delay == session.Never {
		return false // already postponed
	}
	w = proto.CloneOf(w)
	w.Delay = session.Never
	f := &logpb.Former{Client: client, Epoch: uint64(a.takePos()), User: user, Will: w, At: a.now + lateWillDelay}
	a.addParkedWill(f)
	a.setProto(parkedWillKeyOf(f).storeKey(), f)
	return true
}

// preferLocalMember returns a member that is connected to node, or else chosen. It is for the fault localMember.
func preferLocalMember(members []groupMember, node string, chosen groupMember) groupMember {
	for _, m := range members {
		if o := m.sess.owner.Load(); o != nil && o.node == node {
			return m
		}
	}
	return chosen
}
