package api

import (
	"encoding/base64"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Message is a message to publish.
type Message struct {
	Topic   string  `json:"topic" path:"topic"` // required; the topic, without wildcards
	Payload []byte  `json:"payload,omitempty"`  // the payload; default: empty
	Text    string  `json:"text,omitempty"`     // the payload as UTF-8 text, in place of payload
	QoS     int     `json:"qos,omitempty"`      // 0, 1 or 2; default 0
	Retain  bool    `json:"retain,omitempty"`   // retain the message; an empty one clears the topic
	Expiry  *uint32 `json:"expiry_s,omitempty"` // the message expiry interval; default: none

	Properties *MessageProperties `json:"properties,omitempty"`

	// AwaitAllNodes delays the response until every node has applied the message, as for any other change.
	AwaitAllNodes bool `json:"-"`
}

// AuditPublish is the operation in the audit record of a message that is not retained.
const AuditPublish = "publish"

// AuditOperation names a publish in the audit log by its effect, whichever route it took.
func (m Message) AuditOperation() string {
	switch {
	case !m.Retain:
		return AuditPublish
	case len(m.Payload)+len(m.Text) == 0:
		return "retained/clear"
	}
	return "retained/set"
}

func (m Message) AuditDetail() string {
	return fmt.Sprintf("QoS %d, %d bytes", m.QoS, len(m.Payload)+len(m.Text))
}

// MessageProperties are the MQTT 5 properties of a message.
type MessageProperties struct {
	ContentType     string         `json:"content_type,omitempty"`
	ResponseTopic   string         `json:"response_topic,omitempty"`
	CorrelationData []byte         `json:"correlation_data,omitempty"`
	UserProperties  []UserProperty `json:"user_properties,omitempty"`
}

// ShownProperties are the MQTT 5 properties of a message, up to a limit.
type ShownProperties struct {
	MessageProperties
	// The message has more than 4 KiB of properties, or more than 50 user properties.
	Incomplete bool `json:"incomplete,omitempty"`
}

// CheckMessage validates a message's QoS and its payload, which may have up to most bytes.
func CheckMessage(m Message, most int) error {
	switch {
	case m.QoS < 0 || m.QoS > 2:
		return fault.Errorf(fault.Invalid, "qos is %d: use 0, 1 or 2", m.QoS)
	case len(m.Payload) > most:
		return fault.Errorf(fault.Invalid, "the payload has %d bytes: limits.max_packet_size allows %d", len(m.Payload), most)
	}
	return nil
}

// Published is the result of a publish.
type Published struct {
	Index   uint64 `json:"index"`   // the Raft log index of the message; 0 if nothing had to change
	Matched bool   `json:"matched"` // a subscription of a stored session matched

	NotFound bool `json:"not_found,omitempty"` // there was no retained message to clear
	// When a retained message is set or cleared at its own route: the nodes that have not applied that yet.
	NotApplied []string `json:"not_applied,omitempty"`

	Position string `json:"position,omitempty"` // identifies a message to $delayed/SECONDS/TOPIC, to cancel it
}

// TraceRequest selects the messages to trace. It needs a client, a filter or both; both must then match.
type TraceRequest struct {
	Client string `json:"client,omitempty"` // trace the messages that this client publishes or receives
	Filter string `json:"filter,omitempty"` // trace the messages that match this topic filter
}

// TraceStep is one step of a message on one node.
type TraceStep struct {
	At   time.Time `json:"at"` // the time of the step, by the node's clock
	Node string    `json:"node"`
	// One of: accepted, committed, forwarded, arrived, queued, waits, delivered, acknowledged, dropped, refused (a
	// client), admitted (a client) or note (a remark about the trace).
	Step      string `json:"step"`
	Client    string `json:"client,omitempty"` // the ID of the client that the step concerns
	Publisher string `json:"publisher,omitempty"`
	Topic     string `json:"topic,omitempty"`
	QoS       byte   `json:"qos"`
	Index     uint64 `json:"index,omitempty"`     // the Raft log index of the message; absent if it has none
	Item      int    `json:"item,omitempty"`      // its offset in that entry
	PacketID  uint16 `json:"packet_id,omitempty"` // the MQTT packet identifier, if any
	Why       string `json:"why,omitempty"`       // the reason or the remark, in words
}

// TailQuery selects the messages to watch.
type TailQuery struct {
	Filter string `query:"filter"` // required
}

func (q TailQuery) Validate() error {
	if err := topics.ValidFilter(q.Filter); err != nil {
		return fault.Errorf(fault.Invalid, "cannot watch filter %q: the %v", q.Filter, err)
	}
	if _, _, shared := topics.SplitShared(q.Filter); shared {
		return fault.Errorf(fault.Invalid, "cannot watch a shared subscription: specify only its topic filter")
	}
	return nil
}

// TailEvent is a published message, or the number of messages that arrived too fast to be sent.
type TailEvent struct {
	Topic     string    `json:"topic,omitempty"`
	Payload   []byte    `json:"payload,omitempty"` // the first 4 KiB of the payload
	Size      int       `json:"size"`
	QoS       int       `json:"qos"`
	Retain    bool      `json:"retain,omitempty"`
	Publisher string    `json:"publisher,omitempty"`
	At        time.Time `json:"at,omitzero"`      // when the message was published
	Missed    int       `json:"missed,omitempty"` // if set, the event only counts skipped messages

	Expiry     uint32           `json:"expiry_s,omitempty"` // the message expiry interval, as published
	Properties *ShownProperties `json:"properties,omitempty"`
}

// TailPayload is the largest part of a payload in a TailEvent, in bytes.
const TailPayload = 4 << 10

// TopicQuery asks for the levels below a topic.
type TopicQuery struct {
	// The topic prefix, ending in a slash, whose next level is listed; default: the first level.
	Under string `query:"under"`
	Limit int    `query:"limit"` // maximum number of results, at most 1000; default 100
}

// TopicList lists the levels below a topic.
type TopicList struct {
	Under string  `json:"under"` // the prefix that was requested
	Items []Topic `json:"items"` // the levels, by name
	More  bool    `json:"more"`  // there are more levels than are listed
	// How long the nodes have counted; they start on a request, and stop a minute after the last one.
	Measured  int64   `json:"measured_ms"`
	Uncounted float64 `json:"uncounted_rate"` // messages per second on topics that did not fit in the counters
}

// Topic is one level of the topic tree.
type Topic struct {
	Level   string  `json:"level"`             // the name of the level
	Topic   string  `json:"topic"`             // the whole topic, up to this level
	Rate    float64 `json:"rate"`              // messages per second, including the topics below
	Bytes   float64 `json:"byte_rate"`         // bytes per second, including the topics below
	Below   bool    `json:"below"`             // there are topics below it
	Exists  bool    `json:"retained"`          // this topic has a retained message
	Payload []byte  `json:"payload,omitempty"` // the first 256 bytes of that message
}

// RetainedQuery asks for retained messages.
type RetainedQuery struct {
	Filter string `query:"filter"` // the topic filter; default #
	// Select only messages that were published at least this duration of cluster time ago, such as 90m or 30d.
	OlderThan string `query:"older_than"`
	Cursor    string `query:"cursor"`
	Limit     int    `query:"limit"`
}

// RetainedCursor returns the cursor of the page that begins after a topic.
func RetainedCursor(topic string) string {
	return base64.RawURLEncoding.EncodeToString(topics.AppendTopicKey(nil, topic))
}

// RetainedMessage is a message that new subscribers receive.
type RetainedMessage struct {
	Topic     string    `json:"topic"`
	Payload   []byte    `json:"payload"`
	QoS       int       `json:"qos"`
	Publisher string    `json:"publisher"`
	At        time.Time `json:"at"`                      // when the message was published
	Expires   time.Time `json:"expires,omitzero"`        // when it expires; absent if it never does
	Stamp     int64     `json:"stamp_ms"`                // when it was published, in cluster time since 1970
	ExpiresAt int64     `json:"expires_at_ms,omitempty"` // when it expires, in cluster time since 1970
}

// OldRetained selects retained messages by their age.
type OldRetained struct {
	Filter    string `json:"filter"`                                  // required; the topic filter
	OlderThan string `json:"older_than,omitempty" nonzero:"duration"` // required; the least age in cluster time, such as 90m or 30d, and never 0
}

func (q OldRetained) AuditSubject() string { return q.Filter }

func (q OldRetained) AuditDetail() string { return "older than " + q.OlderThan }

// RetainedCleared is the result of clearing retained messages.
type RetainedCleared struct {
	Change
	Cleared int `json:"cleared"` // the number of topics that had one
}
