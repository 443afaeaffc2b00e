package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// From LevelV070, a share group sets aside what no member may take, and all that waits when it ends. It can then have several
// queues of refused messages, because a long queue becomes one of them without being copied. A group that has only such
// queues matches no topic, and its next members get nothing from them until an operator retries the messages.

// RefusalCause says why a share group has set a message aside. The values are stored.
type RefusalCause string

// These are the causes.
const (
	RefusedFailed   RefusalCause = "failed"    // its members keep failing on it
	RefusedDenied   RefusalCause = "denied"    // no member may read it
	RefusedTooLarge RefusalCause = "too_large" // it exceeds the Maximum Packet Size of every member that may read it
	RefusedEnded    RefusalCause = "ended"     // it was waiting when the group ended
)

// CauseOfRefusal returns the cause for a message in a queue of refused messages. f may be nil.
func CauseOfRefusal(f *logpb.Failure) RefusalCause {
	if f.GetCause() == "" && f.GetConfirmed() >= maxConfirmedFailures {
		return RefusedFailed
	}
	return cmp.Or(RefusalCause(f.GetCause()), RefusedEnded)
}

// These limit the messages that one Raft entry copies for the groups that end in it. Copying keeps a worker that comes and
// goes from leaving a queue each time.
const (
	maxEndCopies    = 4 * maxReassignMessages
	maxEndCopyBytes = 2 * maxReassignBytes
)

// compareRefusedQueues orders queues of failed messages by the time at which their messages were set aside.
func compareRefusedQueues(x, y groupMember) int {
	return cmp.Or(cmp.Compare(x.sess.rec.Horizon, y.sess.rec.Horizon), cmp.Compare(x.sub.filter.id, y.sub.filter.id))
}

// refusedQueues returns the queues of the refused messages of g, the oldest first.
func (g *group) refusedQueues() []groupMember {
	all := slices.DeleteFunc(slices.Clone(g.memberList()), func(m groupMember) bool { return !m.sess.isRefusedQueue() })
	slices.SortFunc(all, compareRefusedQueues)
	return all
}

// hasEnded reports whether g has nothing but refused messages.
func (g *group) hasEnded() bool {
	return !slices.ContainsFunc(g.memberList(), func(m groupMember) bool { return !m.sess.isRefusedQueue() })
}

// refuser sets messages of one share group aside.
type refuser struct {
	a    *applier
	text string      // of the group, which need not exist
	last groupMember // caches the result of queue
}

// queue returns the newest queue of refused messages, which it creates if there is none.
func (r *refuser) queue() groupMember {
	if r.last.sess == nil {
		g := cmp.Or(r.a.groups[r.text], &group{text: r.text})
		if all := g.refusedQueues(); len(all) > 0 {
			r.last = all[len(all)-1]
		} else {
			r.last = r.a.groupQueue(g, refusedPrefix)
		}
	}
	return r.last
}

// refuse records the cause in a message, and returns the queue to which the caller must move it.
func (r *refuser) refuse(m *logpb.Message, cause RefusalCause) groupMember {
	m.Failure = cloneFailure(m.Failure)
	m.Failure.Cause, m.Failure.Stamp = string(cause), r.a.now
	return r.queue()
}

// refuseUnreadable is refuse for a message that no member of the plan may take, and reports it.
func (r *refuser) refuseUnreadable(plan *dispatchPlan, m *logpb.Message) groupMember {
	cause := RefusedDenied
	if slices.ContainsFunc(plan.members, func(o groupMember) bool { return o.mayRead(plan.policy, m.Topic) }) {
		cause = RefusedTooLarge
	}
	r.a.emit(Event{Kind: EventShareUnreadable, Client: r.text, Message: &session.Message{Topic: m.Topic, Publisher: m.Publisher}})
	return r.refuse(m, cause)
}

// refuseBacklog sets aside all messages of g, whose last member has left, in the order in which they were due.
func (r *refuser) refuseBacklog(g *group) {
	a, count := r.a, uint64(0)
	budget := reassignBudget{maxEndCopies - a.endCopies.messages, maxEndCopyBytes - a.endCopies.bytes}
	for _, m := range r.backlogOf(g) {
		isCopied := a.reassignFrom(m, anyPos, &budget, func(msg *logpb.Message) groupMember {
			count++
			return r.refuse(msg, RefusedEnded)
		})
		if !isCopied {
			r.convert(groupMember{m.sess, m.sess.findSub(g.text)})
			count += a.countQueued(r.last)
		}
	}
	a.endCopies = reassignBudget{maxEndCopies - budget.messages, maxEndCopyBytes - budget.bytes}
	a.scheduleReassign(g)
	if count > 0 {
		a.emit(Event{Kind: EventShareEnded, Client: g.text, Number: count})
	}
}

// backlogOf returns the placeholders of g with messages that are not refused. Of one key, the older messages come first.
func (r *refuser) backlogOf(g *group) []groupMember {
	var returned, deferred, others, main []groupMember
	for _, m := range g.memberList() {
		switch {
		case m.sess.isRefusedQueue():
		case !m.sess.isGroupQueue():
			returned = append(returned, m)
		case m.sess.rec.Deferral != nil:
			deferred = append(deferred, m)
		case m.sess.client[1:] == g.text:
			main = append(main, m)
		default:
			others = append(others, m)
		}
	}
	sortOldestFirst(r.a, returned)
	slices.Reverse(deferred)
	return slices.Concat(returned, deferred, others, main)
}

// convert makes the messages of a placeholder the newest queue of refused messages, without reading them.
func (r *refuser) convert(m groupMember) {
	a := r.a
	for _, done := range m.sess.rec.Inflight {
		a.removeHeld(m, session.Pos(done.Pos))
	}
	at := uint64(a.takePos())
	rec := &logpb.Session{
		Client:      fmt.Sprintf("\x00%s%d/%s", refusedPrefix, at, r.text),
		Incarnation: uint64(max(m.sess.cursorPos(), m.sub.since)), Horizon: at,
	}
	m.sub.filter.held = nil
	r.last = a.newPlaceholder(m.sub.filter.group, rec, m.sub.filter)
	a.endSession(m.sess)
}
