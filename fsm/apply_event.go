package fsm

import (
	"bytes"
	"errors"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// These errors can appear in the Result of a command.
var (
	// ErrNotProposed means that the command certainly never reached the Raft log, so it had no effect.
	ErrNotProposed = fault.NoQuorum.New()
	// ErrUnknown means that the command may or may not be applied. A connection that waited for it is closed
	// without an acknowledgement.
	ErrUnknown = fault.OutcomeUnknown.New()
	// ErrStale means that the connection no longer holds its session: it was replaced, or the session is gone.
	ErrStale = fault.SessionStale.New()
	// ErrHeld means that a connect failed because the session is held by another connection than it expected.
	ErrHeld = fault.SessionHeld.New()
	// ErrForeignSession means that the client ID has a session that belongs to another user.
	ErrForeignSession = fault.SessionForeign.New()
	// ErrRefused matches, with errors.Is, the error of an administrative command whose condition does not hold.
	ErrRefused = errors.New("refused")
)

// Result is the outcome of one command.
type Result struct {
	Err error
	// Pos is the command's position in the Raft log, or 0 if it was never applied.
	Pos session.Pos
	// Count is the number of messages that a ShareSettle has retried or discarded, or that a SessionsEnd or a
	// RetainedDelete has deleted.
	Count int
	// Matched reports whether a Publish matched any subscription in the replicated state, or whether a ShareReturn is
	// complete.
	Matched bool
	// Duplicate reports that a QoS 2 Publish was ignored, because the same message was already accepted under
	// its packet ID [MQTT-4.3.3-10].
	Duplicate bool
	// NoRetained has bit i set if filter i of a Subscribe needs no retained scan, because apply found no message for it.
	NoRetained uint16
	// Found reports for a Rel whether the packet ID was in use, and for an Unsubscribe whether each filter was
	// subscribed. For an Outbound it reports whether each QoS 2 state was recorded. If one was not, a Trim has
	// dropped its message, which must not be sent, or it lacks a retained message (see SentRecord). For a SessionsEnd
	// it reports whether each session was ended.
	Found []bool
	// Existed reports for each filter of a Subscribe whether it was already subscribed (Retain Handling 1).
	Existed []bool
	// Claim is set for a Claim.
	Claim *Claimed
}

// Claimed is the state of a session at the moment when a new connection acquires it with a Claim command.
type Claimed struct {
	Present bool
	Epoch   session.Pos // of this connection
	// Logged reports whether this connection's subscriptions must go into the Raft log, because the session
	// outlives the connection or already has some there.
	Logged        bool
	IsMember      bool // of a share group, also if it has unsubscribed and still holds messages
	Subscriptions []session.Subscription
	Replays       []session.Replay // unfinished retained deliveries, by position and filter
	Playbacks     []Playback
	// Queued messages at or before Cursor are acknowledged. Those up to Horizon may have been sent before (DUP).
	Cursor, Horizon session.Pos
	// Left is the Raft index at which the session's previous connection ended, or 0. The client may already
	// have a QoS 0 message that a node sent before it had applied that index.
	Left uint64
	// Zero lists in order the spans in which the session was offline and queued messages at QoS 0. Those are
	// sent once. A message at QoS 0 that View.Queue returns from outside these spans must be skipped.
	Zero     []session.Span
	Outbound []session.Out      // by position
	Inflight []session.Inflight // by position
	Received []uint16           // packet IDs of incoming QoS 2 messages that await PUBREL
	// Suspect is a job in the session's queue that must be sent alone until the cluster time AloneUntil, in ms.
	Suspect    session.Pos
	AloneUntil int64
}

// EventKind says what happened, and so which fields of an Event are set.
type EventKind byte

// These are the kinds of Event, each with the fields that it sets.
const (
	// EventResult (Number, Item, Result) reports that a command in a batch of this node was applied.
	EventResult EventKind = iota + 1
	// EventMessage (Pos, Message, Picks) reports a message that was published through the Raft log.
	EventMessage
	// EventEnded (Client, Epoch, Reason) reports that a connection on this node has lost its session.
	EventEnded
	// EventPolicy reports that users, roles, ACLs or bans changed.
	EventPolicy
	// EventMembers reports that a member was added, changed, came up or went down.
	EventMembers
	// EventAssigned (Client, Pos) reports that an older message was added to the client's queue. It has Message
	// and one of Picks if that comes from a share group, and Number is then its Failure.AloneUntil. Otherwise the queue
	// must be read again.
	EventAssigned
	// EventPackGap (Number) reports that a command batch of this node's current incarnation arrived out of
	// order and was refused. Number is the batch that apply expects next.
	EventPackGap
	// EventRestored reports that a snapshot replaced the whole state.
	EventRestored
	// EventNode (Pos) reports this node's own NodeUp or NodeDown. Pos is the new incarnation, or 0 if it is down.
	EventNode
	// EventHistoryGap (Pos) reports that a history was removed or has skipped messages, which its readers must learn.
	EventHistoryGap
	// EventShareDropped (Client, Number) reports that messages of a share group were deleted with a subscription or
	// a session. Client is the group's filter.
	EventShareDropped
	// EventDelayedLate (Message) reports that a delayed message has missed delayed.max_late and was dropped, because it
	// has expired or the cluster is below LevelV070.
	EventDelayedLate
	// EventDelayedOverdue (Message) reports that a delayed message has missed delayed.max_late and was set aside.
	EventDelayedOverdue
	// EventDelayedCancelled and EventPurged (Number) report that an operator has deleted delayed or queued messages.
	EventDelayedCancelled
	EventPurged
	// EventDelayedDenied (Message) reports that a delayed message was dropped because its publisher has lost access.
	EventDelayedDenied
	// EventShareFailed (Client, Number, Message) reports that a message of a share group waits for another attempt.
	// Client is the group's filter and Number counts the attempts. Message has only the topic and the publisher.
	EventShareFailed
	// EventShareRefused is like EventShareFailed, for a message that gets no further attempt.
	EventShareRefused
	// EventSessionEnded and EventUnsubscribed (Client, Number) report that unacknowledged messages were deleted with a
	// session or a subscription.
	EventSessionEnded
	EventUnsubscribed
	// EventRetainedExpired (Number) reports that retained messages have reached their expiry time.
	EventRetainedExpired
	// EventWillDenied (Client, Message) reports that a will was dropped because its client has lost access. Message
	// has only the topic.
	EventWillDenied
	// EventShareUnreadable (Client, Message) is like EventShareRefused, for a message that no member may take.
	EventShareUnreadable
	// EventShareEnded (Client, Number) reports that messages were set aside because their share group has ended.
	EventShareEnded
	// EventSetting reports that a cluster setting was stored or removed.
	EventSetting
)

// EndReason says why a connection lost its session.
type EndReason byte

// These are the reasons of EventEnded.
const (
	EndTakenOver EndReason = iota + 1 // another connection claimed it
	EndByOperator
	EndNodeDown // the node's incarnation ended
)

// Pick is the member that a shared subscription chose for a message. Client is empty if the message is queued
// for the whole group, to be redistributed to members that are connected.
type Pick struct {
	Client       string
	Node         string // of its connection, empty if it has none
	Subscription session.Subscription
	// Busy is set if messages may have to wait for room in the member's window, so that its node should report
	// its acknowledgements without delay.
	Busy bool
}

// Event is an effect of apply on which this node may have to act. Deps.Observe receives events in Raft log
// order, after their entry is stored.
type Event struct {
	Kind    EventKind
	Reason  EndReason
	copied  bool // Keep has copied the payload
	Pos     session.Pos
	Number  uint64
	Item    int
	Result  Result
	Message *session.Message
	Picks   []Pick
	// Zero reports that the message was queued, and is of QoS 0 for some sessions. Those that are connected get
	// it from this event, and their cursors can pass it.
	Zero   bool
	Client string
	Epoch  session.Pos
	// Aside is a slot for the observer in the cache entry of Message's topic, which saves it a lookup. A value
	// stored there comes back with later messages of the topic, unless the entry was evicted. Only one observer
	// may use the pointer, and only during the call that delivers the event.
	Aside *any
	// Recorded is the history stream to which Message was appended, or 0. Time is that of the record.
	Recorded StreamID
	Time     int64
}

// Keep makes Message safe to hold after the event is handled, by copying a large payload. Until then that is
// a slice of its Raft log entry and keeps all of that in memory. Nodes without a receiver never copy it.
func (e *Event) Keep() {
	if e.copied || len(e.Message.Payload) < LargePayload {
		return
	}
	m := *e.Message
	m.Payload = bytes.Clone(m.Payload)
	e.Message, e.copied = &m, true
}
