package node

import (
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// deniedWill is the problem, and the metric's reason, for a will that its client may not publish.
const deniedWill = "will"

// deletionReasons maps the events of deletions that a client or an operator has asked for to the metric label "reason".
var deletionReasons = map[fsm.EventKind]string{
	fsm.EventSessionEnded: "session_ended", fsm.EventUnsubscribed: "unsubscribed", fsm.EventRetainedExpired: "retained_expired",
	fsm.EventPurged: "purged", fsm.EventDelayedCancelled: "delayed_cancelled",
}

// countDeleted counts, on the leader, the messages of such an event. Somebody has asked for it, so it is not a problem.
func (q *queueLimiter) countDeleted(e *fsm.Event) {
	if q.n.consensus.IsLeader() {
		q.dropped.WithLabelValues(deletionReasons[e.Kind]).Add(float64(e.Number))
	}
}

// countDeniedWill notes that a will was dropped when it was due.
func (q *queueLimiter) countDeniedWill(e *fsm.Event) {
	q.noteDrop(problems.Report{
		Reason: deniedWill, Client: e.Client, Count: 1, Detail: []any{"topic", e.Message.Topic},
		Line: "a last will was dropped, because its client has lost the permission for its topic",
	})
}
