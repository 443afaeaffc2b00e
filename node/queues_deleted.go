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

// eventProblems maps the events of messages that apply has dropped or set aside to their problem and their line in the server log.
var eventProblems = map[fsm.EventKind]struct{ reason, line string }{
	fsm.EventShareDropped:    {problems.ShareEnded, "messages of a share group were deleted with a subscription or session"},
	fsm.EventShareEnded:      {problems.ShareAbandoned, "a share group has ended; setting its backlog aside"},
	fsm.EventShareFailed:     {problems.ShareFailed, "the members of a share group have failed on a message"},
	fsm.EventShareRefused:    {problems.ShareRefused, "the members of a share group have failed on a message"},
	fsm.EventShareUnreadable: {problems.ShareUnreadable, "setting aside a message that no member of its share group may take"},
	fsm.EventDelayedLate:     {problems.DelayedLate, "a delayed message was dropped"},
	fsm.EventDelayedDenied:   {problems.DelayedDenied, "a delayed message was dropped"},
	fsm.EventDelayedOverdue:  {problems.DelayedOverdue, "an overdue delayed message was set aside"},
	fsm.EventWillDenied:      {deniedWill, "a last will was dropped, because its client has lost the permission for its topic"},
}

// countDeleted counts, on the leader, the messages of an event in deletionReasons. Somebody has asked for it, so it is not a problem.
func (q *queueLimiter) countDeleted(e *fsm.Event) {
	if q.n.consensus.IsLeader() {
		q.dropped.WithLabelValues(deletionReasons[e.Kind]).Add(float64(e.Number))
	}
}

// noteProblem notes, on the leader, an event in eventProblems. It runs on the apply goroutine, which must not write to the
// server log, so reportDrops does that later. The report has a Count only if messages were dropped.
func (q *queueLimiter) noteProblem(e *fsm.Event) {
	if !q.n.consensus.IsLeader() {
		return
	}
	r := problems.Report{Reason: eventProblems[e.Kind].reason, Line: eventProblems[e.Kind].line, Client: e.Client}
	switch m := e.Message; e.Kind {
	case fsm.EventShareDropped:
		r.Count, r.More = int(e.Number), []any{"group", e.Client, "messages", e.Number}
	case fsm.EventShareEnded:
		r.Detail, r.More = []any{"messages", e.Number}, []any{"group", e.Client}
	case fsm.EventShareFailed, fsm.EventShareRefused:
		r.Detail, r.More = []any{"topic", m.Topic, "publisher", m.Publisher}, []any{"group", e.Client, "attempts", e.Number}
	case fsm.EventShareUnreadable:
		r.Detail, r.More = []any{"topic", m.Topic, "publisher", m.Publisher}, []any{"group", e.Client}
	case fsm.EventDelayedLate, fsm.EventDelayedDenied:
		r.Client, r.Count, r.Detail = m.Publisher, 1, []any{"topic", m.Topic}
	case fsm.EventDelayedOverdue:
		r.Client, r.Detail = m.Publisher, []any{"topic", m.Topic}
	case fsm.EventWillDenied:
		r.Count, r.Detail = 1, []any{"topic", m.Topic}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.drops = append(q.drops, r)
}

func (q *queueLimiter) reportDrops() {
	q.mu.Lock()
	reports := q.drops
	q.drops = nil
	q.mu.Unlock()
	for _, r := range reports {
		if r.Count > 0 {
			q.total.Add(int64(r.Count))
			q.dropped.WithLabelValues(r.Reason).Add(float64(r.Count))
		}
		q.n.problems.Record(r)
	}
}
