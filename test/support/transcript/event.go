// Package transcript writes down what MQTT clients did and saw during a run: a Recorder keeps
// the events, and Publisher, Subscriber and others are clients that record. Package judge
// judges them by the broker's promises.
package transcript

import (
	"fmt"
	"strings"
	"time"
)

// Kind says what an event is.
type Kind string

// The kinds of Event. An event of something sent is recorded before it is
// written, an event of something that came after it was read: so if a's At is
// before b's, and a is something that came and b something sent, then a really
// happened before b.
const (
	ConnectSent      Kind = "connect sent"     // Clean, Expiry, Version, Node, Quota; a will: Message, Topic, QoS, Retain, Sum, Delay
	Connected        Kind = "connected"        // Present
	Refused          Kind = "refused"          // Reason of the CONNACK
	SubscribeSent    Kind = "subscribe sent"   // Filter, QoS
	Subscribed       Kind = "subscribed"       // Filter, QoS as granted, or Reason
	UnsubscribeSent  Kind = "unsubscribe sent" // Filter
	Unsubscribed     Kind = "unsubscribed"     // Filter
	PublishSent      Kind = "publish sent"     // Message, Seq, Topic, QoS, PacketID, Dup, Retain, Sum, Clear, Due, Delay
	PublishAcked     Kind = "publish acked"    // PUBACK or PUBREC: Message, Reason
	PublishCompleted Kind = "publish completed"
	PublishUnknown   Kind = "publish unknown" // given up: the session is gone
	Received         Kind = "received"        // a PUBLISH: Message, Topic, QoS, PacketID, Dup, Retain, Sum, Clear
	Released         Kind = "released"        // a PUBREL: PacketID
	ReceiveAcked     Kind = "receive acked"   // PUBACK, PUBREC or PUBCOMP was written: PacketID, Message of a PUBLISH
	Disconnected     Kind = "disconnected"    // by the client itself; Expiry as of then, Reason
	Lost             Kind = "lost"            // by anything else; Reason of a DISCONNECT
	Cut              Kind = "cut"             // by the client itself, without a DISCONNECT
	// Missed: a publisher with a rate could not send as many messages as it was
	// to: Seq is how many it has sent, Count how many more were due between Due and
	// this event.
	Missed Kind = "missed"
	// Drained: whoever runs the test says that by now everything owed must have
	// arrived. What a client did not receive before it counts as not delivered.
	Drained Kind = "drained"
	// StrategySet: the share groups that Filter names have the strategy in Note.
	StrategySet Kind = "strategy set"
	// Killed, Restarted and Mark are of no client: what was done to Node.
	Killed    Kind = "killed"
	Restarted Kind = "restarted"
	Mark      Kind = "mark"
	// Draining: Node was told to stop in good order.
	Draining Kind = "draining"
	// Stopping: so was Node, while it could not reach everybody: whether the others hear
	// that it sent its clients away, and who of them hears of it, is open.
	Stopping Kind = "stopping"
	// Reset: every client's connection to Node was broken.
	Reset Kind = "reset"
	// FaultBegin and FaultEnd bound the time in which something, which Note names,
	// was wrong with Node, or with all nodes if it is empty. A fault of several
	// nodes has a FaultBegin for each and one FaultEnd.
	FaultBegin Kind = "fault begins"
	FaultEnd   Kind = "fault ends"
	// From ProgressDue to ProgressOver, no publisher with a rate may wait for longer than Due, unless that is 0.
	ProgressDue  Kind = "progress due"
	ProgressOver Kind = "progress over"
)

// The kinds of Event of a register: something that is read and written whole.
const (
	// ReadDone: a reader of the retained message of Topic, subscribed on this
	// connection, has waited until nothing more can come: Message is the value,
	// empty for none.
	ReadDone Kind = "read done"
	// UserAsked and UserDone are a change of User: Note is the verb, Secret the new
	// password; a Reason other than 0 means that the outcome is unknown. LoginAsked
	// and LoginDone are a CONNECT with Secret at Node and the reason of its CONNACK.
	// Seq pairs those of one transcript.
	UserAsked  Kind = "user asked"
	UserDone   Kind = "user done"
	LoginAsked Kind = "login asked"
	LoginDone  Kind = "login done"
)

// The kinds of Event that concern the broker's own message history, receipts and device records.
const (
	HistorySet Kind = "history set" // Filter is recorded from now on
	Replayed   Kind = "replayed"    // a PUBLISH below $history: as Received, with the original Topic, Offset and Gap
	// Inspected starts a query to Node. The events that follow are its results, and have its time as Due.
	Inspected     Kind = "inspected"
	Stored        Kind = "stored"         // Message, Topic, Sum, Offset, Gap
	StoredAll     Kind = "stored all"     // Gap
	Answered      Kind = "answered"       // Client, Offset, Answer; Note is the reason
	TimelineEvent Kind = "timeline event" // Client, Note; Present for a connect
	TimelineEnd   Kind = "timeline end"   // Client
)

// The kinds of Event that concern ACL rules, share groups and the queue budget.
const (
	ReadDenied Kind = "read denied" // Client may not read the topics of Filter
	SetAside   Kind = "set aside"   // by the group Filter: Message, Topic, Sum; Note is the cause
	Retried    Kind = "retried"     // what the group Filter has set aside
	QueuesFull Kind = "queues full" // Note lists the filters of the groups that Node now takes for full
	// Trimmed drops the queue of Client, or of the group Filter, up to Offset. Note is the reason, and Count is what the
	// leader has reported. It is followed by a WasQueued for each message in that queue: Client, Message, Offset.
	Trimmed   Kind = "trimmed"
	WasQueued Kind = "was queued"
)

// Never is an Expiry that does not come.
const Never uint32 = 1<<32 - 1

// TakenOver is the reason of a connection whose client id connected again
// [MQTT-3.1.4-3].
const TakenOver byte = 0x8e

// Event is something that one client did or saw. Which fields are set depends on
// its kind.
type Event struct {
	At   time.Duration `json:"at"` // monotonic, since the start of the recorder
	Kind Kind          `json:"kind"`
	// Transcript is the name of the recorded client; Client its MQTT client id. Two
	// transcripts may share a client id (takeovers). Conn numbers the connections
	// of one transcript from 1.
	Transcript string `json:"transcript,omitempty"`
	Client     string `json:"client,omitempty"`
	Conn       int    `json:"conn,omitempty"`
	Node       string `json:"node,omitempty"`

	Version byte   `json:"version,omitempty"`
	Clean   bool   `json:"clean,omitempty"`
	Expiry  uint32 `json:"expiry,omitempty"` // seconds the session outlives its connection
	Present bool   `json:"present,omitempty"`
	Reason  byte   `json:"reason,omitempty"`

	Filter  string `json:"filter,omitempty"`
	NoLocal bool   `json:"no_local,omitempty"`

	Message  string `json:"message,omitempty"` // unique in the run
	Seq      int    `json:"seq,omitempty"`     // number among its publisher's, from 1
	Topic    string `json:"topic,omitempty"`
	QoS      byte   `json:"qos,omitempty"`
	PacketID uint16 `json:"packet_id,omitempty"`
	Dup      bool   `json:"dup,omitempty"`
	Retain   bool   `json:"retain,omitempty"`
	Sum      uint32 `json:"sum,omitempty"` // CRC-32 of the payload
	// Clear: the payload is empty, and so a retained message is removed.
	// Message is empty in a Received whose message did not bring its name.
	Clear bool          `json:"clear,omitempty"`
	Due   time.Duration `json:"due,omitempty"`   // when a publisher with a rate was to send it
	Count int           `json:"count,omitempty"` // of Missed and Trimmed
	Delay uint32        `json:"delay,omitempty"` // of a will or a delayed message, in seconds
	Quota uint16        `json:"quota,omitempty"` // Receive Maximum of the client; 0 for any

	Offset Offset `json:"offset,omitzero"`
	Gap    bool   `json:"gap,omitempty"` // messages may be missing before this one
	Answer Answer `json:"answer,omitempty"`

	User   string `json:"user,omitempty"`
	Secret string `json:"secret,omitempty"`

	Note string `json:"note,omitempty"`
}

// String describes the event in one line.
func (e Event) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%12v %s/%d %s", e.At, e.Transcript, e.Conn, e.Kind)
	for _, f := range []struct {
		name  string
		value any
		show  bool
	}{
		{"client", e.Client, e.Client != "" && e.Client != e.Transcript}, {"node", e.Node, e.Node != ""},
		{"version", e.Version, e.Version > 0}, {"clean", e.Clean, e.Clean}, {"expiry", e.Expiry, e.Expiry > 0},
		{"present", e.Present, e.Kind == Connected}, {"reason", fmt.Sprintf("0x%02x", e.Reason), e.Reason != 0},
		{"filter", e.Filter, e.Filter != ""}, {"message", e.Message, e.Message != ""}, {"topic", e.Topic, e.Topic != ""},
		{"qos", e.QoS, e.Topic != "" || e.Filter != ""}, {"id", e.PacketID, e.PacketID > 0}, {"dup", e.Dup, e.Dup},
		{"retain", e.Retain, e.Retain}, {"clear", e.Clear, e.Clear}, {"delay", e.Delay, e.Delay > 0}, {"count", e.Count, e.Count > 0},
		{"offset", e.Offset, e.Offset != Offset{}}, {"gap", e.Gap, e.Gap}, {"answer", e.Answer, e.Answer != ""},
		{"user", e.User, e.User != ""}, {"secret", e.Secret, e.Secret != ""}, {"", e.Note, e.Note != ""},
	} {
		if f.show {
			fmt.Fprintf(&b, " %s %v", f.name, f.value)
		}
	}
	return b.String()
}
