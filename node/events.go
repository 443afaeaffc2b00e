package node

import (
	"github.com/mqcluster/mqcluster/fsm"
)

// dispatchEvents passes the events of applied entries to the components, in Raft log order. It runs on the
// apply goroutine, so it must not block.
func (n *Node) dispatchEvents(events []fsm.Event) {
	for _, e := range events {
		switch e.Kind {
		case fsm.EventResult, fsm.EventPackGap, fsm.EventNode:
			n.consensus.HandleEvent(e)
		case fsm.EventMembers:
			n.onMembersChanged()
		case fsm.EventPolicy:
			n.broker.Apply(e)
			n.access.PolicyChanged()
		case fsm.EventSetting:
			n.authority.RecheckTrust()
		case fsm.EventRestored:
			n.broker.Apply(e)
			n.consensus.HandleEvent(e)
			n.authority.RecheckTrust()
		case fsm.EventMessage:
			n.operator.Traces.TraceOfflineSessions(e)
			n.operator.Explorer.RecordRecipients(e)
			n.broker.Apply(e)
		case fsm.EventShareDropped, fsm.EventShareEnded, fsm.EventShareFailed, fsm.EventShareRefused, fsm.EventShareUnreadable,
			fsm.EventDelayedLate, fsm.EventDelayedDenied, fsm.EventDelayedOverdue, fsm.EventWillDenied:
			n.queues.noteProblem(&e)
		case fsm.EventSessionEnded, fsm.EventUnsubscribed, fsm.EventRetainedExpired, fsm.EventPurged, fsm.EventDelayedCancelled:
			n.queues.countDeleted(&e)
		default:
			n.broker.Apply(e)
		}
	}
	// Only now may messages from the mesh that wait for this index be delivered.
	index := n.store.AppliedIndex()
	n.broker.SetApplied(index)
	n.observed.Store(index)
	n.routes.SetApplied(index)
	n.history.NotifyApplied()
}
