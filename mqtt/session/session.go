// Package session defines the types of durable MQTT state: Raft log positions, messages, subscriptions and
// delivery states. It uses no clock, no I/O and only the standard library. Package fsm changes this state,
// and package broker delivers it to clients.
package session

import "math"

// Pos is a position in the Raft log: the index of an entry, and the offset of a command within that entry.
// Positions define the order of all durable messages and session changes.
type Pos uint64

// posBits is the number of low bits of a Pos that hold the offset within the entry.
const posBits = 20

// At returns the position of command n of the Raft log entry at index.
func At(index uint64, n int) Pos { return Pos(index<<posBits | uint64(n)) }

// Index returns the index of the Raft log entry.
func (p Pos) Index() uint64 { return uint64(p) >> posBits }

// Item returns the offset of the command within its Raft log entry.
func (p Pos) Item() int { return int(p & (1<<posBits - 1)) }

// retainedBit is the top bit, which no position in the Raft log uses.
const retainedBit Pos = 1 << 63

// OfRetained returns p with a flag that identifies the delivery of a retained message. That delivery needs
// its own key, because the session may also have the message at p in its queue.
func (p Pos) OfRetained() Pos { return p | retainedBit }

// Retained reports whether p has the flag of OfRetained.
func (p Pos) Retained() bool { return p&retainedBit != 0 }

// Message returns p without the flag of OfRetained, that is, the position of the message itself.
func (p Pos) Message() Pos { return p &^ retainedBit }

// Never is the session expiry interval, in seconds, that means "does not expire" [MQTT-3.1.2.11.2].
const Never uint32 = math.MaxUint32

// Message is an application message as its publisher sent it. It is immutable, and shared by all receivers.
type Message struct {
	Topic   string
	Payload []byte
	// Properties are the MQTT 5 properties that are forwarded to subscribers (payload format, content type,
	// response topic, correlation data, user properties), in wire form and order. They exclude the leading
	// length, the message expiry, the topic alias and subscription identifiers.
	Properties []byte
	QoS        byte
	Retain     bool
	// Publisher is the client id of the sender, for No Local.
	Publisher string
	// Stamp is when the message was accepted, in milliseconds of cluster time. For a message that travels
	// over the mesh instead of the Raft log, it comes from the accepting node's clock.
	Stamp int64
	// ExpiresAt is when the message expires, in milliseconds on the clock of Stamp; 0 means never.
	ExpiresAt int64
	// Deadline is the wall time in milliseconds at which the sender of a request stops waiting for the reply, or 0.
	// Unlike ExpiresAt, it passes during an outage, and also ends the retransmission of a message in flight.
	Deadline int64
	// Receipt is the position at which a history with delivery receipts recorded the message, or 0. It stays
	// the same if the message is queued again at another position. A retained copy has the OfRetained flag.
	Receipt Pos
}

// Size returns the bytes that m counts against limits: its content and a fixed overhead.
func (m *Message) Size() int {
	return len(m.Topic) + len(m.Payload) + len(m.Properties) + 64
}

// Subscription is one topic filter of one client, with its subscription options.
type Subscription struct {
	// Filter is as the client wrote it, "$share/group/filter" included.
	Filter            string
	QoS               byte
	NoLocal           bool
	RetainAsPublished bool
	RetainHandling    byte
	// ID is the subscription identifier, 0 if none.
	ID uint32
}

// WantsRetained reports whether the Retain Handling option asks for retained messages [MQTT-3.3.1-9..11].
// existed says whether the SUBSCRIBE replaced a subscription with the same filter. The caller must exclude
// shared subscriptions, which get none [MQTT-4.8.2].
func (s *Subscription) WantsRetained(existed bool) bool {
	return s.RetainHandling == 0 || s.RetainHandling == 1 && !existed
}

// Replay is the progress of an unfinished delivery of retained messages to a new subscription.
type Replay struct {
	Subscription Subscription
	// At is the position of the SUBSCRIBE. Newer messages arrive through the session's queue.
	At Pos
	// After is the topic key (topics.AppendTopicKey) up to which all messages are acknowledged, or empty.
	After []byte
}

// Will is the last will of a connection: the message that is published if the connection is lost.
type Will struct {
	Message Message
	// Delay is the Will Delay Interval in seconds. The will is published earlier if the session ends first
	// [MQTT-3.1.3-9].
	Delay uint32
	// Expiry is the message expiry interval in seconds, counted from publication. It is valid if HasExpiry.
	Expiry    uint32
	HasExpiry bool
}

// OutState is the stage that the QoS 2 handshake of an outbound message has reached.
type OutState byte

// The states of an outbound QoS 2 message, in order.
const (
	OutSent     OutState = 1 // the packet ID is chosen, and PUBLISH may have been sent
	OutReceived OutState = 2 // PUBREC was received, and PUBREL may have been sent
	OutDone     OutState = 3 // PUBCOMP was received; kept until all earlier messages are acknowledged
)

// Copy distinguishes the copies of one message that a session gets, one for each subscription identifier. It is
// the identifier plus 1, which makes it 1 for the subscriptions without one. It is 0 for a single copy.
type Copy uint32

// Out is the state of an outbound QoS 2 message that has been assigned a packet ID.
type Out struct {
	// Pos is the position of the message, with the OfRetained flag for a retained delivery.
	Pos      Pos
	Copy     Copy
	PacketID uint16
	State    OutState
	// Message is nil if the store holds the message at Pos.
	Message *Message
	// Skipped marks a message that the cursor may pass although it is not acknowledged. Only such a one can be QoS1.
	Skipped, QoS1 bool
	Share         string // the shared subscription through which a skipped message came, if any
}

// Span is the range of positions between From and To, both excluded.
type Span struct{ From, To Pos }

// Holds reports whether p is in the span.
func (s Span) Holds(p Pos) bool { return s.From < p && p < s.To }

// Inflight is an outbound QoS 1 message that was sent but unacknowledged when its connection closed cleanly.
type Inflight struct {
	Pos      Pos // as in Out
	Copy     Copy
	PacketID uint16
}
