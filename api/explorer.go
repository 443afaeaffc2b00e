package api

import (
	"context"
	"time"
)

// Explorer has the operations behind the topic explorer.
type Explorer struct {
	TopicTree     Do[TopicTreeQuery, TopicTree]         `rest:"GET /v1/topics/tree" does:"List the levels below a topic, or search all topics, with their latest values."`
	TopicSeries   Do[SeriesQuery, Series]               `rest:"GET /v1/topics/series" role:"operator" does:"Get a numeric field of a topic's recorded messages as a time series of at most 600 points."`
	CountRetained Do[RetainedCountQuery, RetainedCount] `rest:"GET /v1/topics/retained" does:"Count the retained messages that match a filter."`
	WatchTopic    Watch[WatchTopicQuery, TopicEvent]    `rest:"GET /v1/watch/topic" event:"topic" does:"Stream the latest and all new messages of one topic, with their numeric fields and Sparkplug B metrics."`

	PublishReport   Do[Message, PublishReport]                `rest:"POST /v1/publish/report" audit:"publish" again:"" role:"operator" limit:"24MiB" does:"Publish a message, and report the subscribers that it matched on all nodes."`
	MessageReceipts Do[MessageReceiptsQuery, []ClientReceipt] `get:"publish/receipts" does:"Get the receipts of one message for up to 150 clients."`
}

// MayReadRecorded reports whether the caller's role may read recorded messages.
func MayReadRecorded(ctx context.Context) bool { return PrincipalFrom(ctx).Role.Includes(RoleOperator) }

// TopicTreeQuery asks for a page of one level of the topic tree, or of a search.
type TopicTreeQuery struct {
	// The topic prefix, ending in a slash, whose next level is listed; default: the first level.
	Under string `query:"under"`
	// Instead of a level, list the topics that contain this text, ignoring case, or that match it if it is a filter with
	// + or #.
	Search string `query:"q"`
	System bool   `query:"system"` // include topics that begin with $
	From   string `query:"from"`   // the name of the first item, such as the next value from the previous page
	Limit  int    `query:"limit"`
}

// TopicTree is a page of levels or topics in natural order.
type TopicTree struct {
	Items []TopicEntry `json:"items"`
	Next  string       `json:"next,omitempty"` // the from parameter for the next page; absent on the last page

	LiveSince time.Time `json:"live_since"` // when this node began to keep the latest values
	// A node has discarded live values to stay within its memory limit.
	Evicted        bool `json:"evicted,omitempty"`
	HistoryPartial bool `json:"history_partial,omitempty"` // only the newest part of the histories was searched
	// Nodes that did not respond; their QoS 0 messages are missing.
	Unreachable []string `json:"unreachable,omitempty"`
}

// TopicEntry is a level of the tree, or a topic that a search found.
type TopicEntry struct {
	Name     string      `json:"name"`               // the level, or in a search the whole topic
	Below    bool        `json:"below,omitempty"`    // there are topics below it
	Retained bool        `json:"retained,omitempty"` // this topic has a retained message
	Messages int64       `json:"messages,omitempty"` // the number of messages since live_since, including the topics below
	Rate     float64     `json:"rate,omitempty"`     // messages per second, including the topics below
	Value    *TopicValue `json:"value,omitempty"`    // the latest known message of this topic
}

// The sources of a topic's message.
const (
	SourceLive     = "live"
	SourceRetained = "retained"
	SourceHistory  = "history"
)

// TopicValue is the beginning of a message.
type TopicValue struct {
	Payload []byte    `json:"payload"` // the payload; shorter than size if it was truncated
	Size    int       `json:"size"`
	At      time.Time `json:"at"`     // when the message was published
	Source  string    `json:"source"` // one of: live, retained or history
}

// WatchTopicQuery names a topic.
type WatchTopicQuery struct {
	Topic string `query:"topic"` // required; the topic, without wildcards
}

// TopicEvent has messages of one topic, oldest first.
type TopicEvent struct {
	Messages []TopicMessage `json:"messages"` // the messages, oldest first
	// The number of messages before these that arrived too fast to be sent.
	Missed int `json:"missed,omitempty"`

	// This is the first event, with the latest known messages; they need not be consecutive.
	First    bool          `json:"first,omitempty"`
	Retained *TopicMessage `json:"retained,omitempty"` // in the first event: the retained message
	// In the first event: the history that has or records messages of the topic.
	History string `json:"history,omitempty"`
}

// TopicMessage is a message with what could be decoded from it.
type TopicMessage struct {
	TopicValue
	QoS       int            `json:"qos"`
	Retain    bool           `json:"retain,omitempty"`
	Publisher string         `json:"publisher,omitempty"`
	Fields    []NumericField `json:"fields,omitempty"`    // the numbers in the payload
	Sparkplug *Sparkplug     `json:"sparkplug,omitempty"` // the decoded payload, on a Sparkplug B topic

	Expiry     uint32           `json:"expiry_s,omitempty"` // the message expiry interval, as published
	Properties *ShownProperties `json:"properties,omitempty"`
}

// NumericField is a number in a payload. A boolean counts as 0 or 1.
type NumericField struct {
	// A JSON Pointer, empty for the whole payload, or the name of a Sparkplug B metric; in a pointer, ~xHH is a byte that
	// is not UTF-8.
	Name  string  `json:"name"`
	Value float64 `json:"value"` // the number
}

// Sparkplug is a decoded Sparkplug B payload.
type Sparkplug struct {
	Timestamp time.Time         `json:"timestamp,omitzero"` // the timestamp in the payload, if any
	Seq       string            `json:"seq,omitempty"`      // the sequence number in decimal, if any
	Metrics   []SparkplugMetric `json:"metrics"`            // the metrics, up to about 64 KiB
	Omitted   int               `json:"omitted,omitempty"`  // the number of further metrics
	// Time of the birth message that supplied names and types, if known.
	BirthAt time.Time `json:"birth_at,omitzero"`
	Error   string    `json:"error,omitempty"` // why the payload cannot be decoded
}

// SparkplugMetric is a Sparkplug B metric. Its numbers are strings, because they can have 64 bits.
type SparkplugMetric struct {
	Name       string    `json:"name,omitempty"`       // the name; absent if no known birth message defines the alias
	Alias      string    `json:"alias,omitempty"`      // the alias in decimal, if any
	Type       string    `json:"type,omitempty"`       // the data type, if it is known
	Value      string    `json:"value"`                // the value as JSON, truncated to 256 bytes
	Timestamp  time.Time `json:"timestamp,omitzero"`   // the metric's own timestamp, if any
	Historical bool      `json:"historical,omitempty"` // the value is not a current one
	Unreadable string    `json:"unreadable,omitempty"` // why the value is null
}

// SeriesQuery asks for a numeric field of a topic's recorded messages.
type SeriesQuery struct {
	Topic string `query:"topic"` // required; the topic, without wildcards
	// JSON Pointer such as /sensors/0/celsius, or the name of a Sparkplug B metric; default: the whole payload.
	Field  string `query:"field"`
	Since  string `query:"since"` // a duration before now such as 2h, or an RFC 3339 time; default 1h
	Until  string `query:"until"` // use only messages from before this time, in the same forms as since; default: now
	Cursor string `query:"cursor"`
}

// Series is a page of a time series. The first page has the newest points.
type Series struct {
	Points []SeriesPoint `json:"points"`         // the points, oldest first
	Since  time.Time     `json:"since"`          // the start of the period; send it as since for further pages
	Step   int64         `json:"step_ms"`        // the period that one point summarises; 0 if each message is a point
	Gap    bool          `json:"gap,omitempty"`  // the history does not have all messages of the period
	Next   string        `json:"next,omitempty"` // cursor of the older part, if reading took too long for one request
}

// SeriesPoint summarises one or more values.
type SeriesPoint struct {
	At    int64   `json:"t"`     // time of the newest value, in Unix milliseconds
	Mean  float64 `json:"mean"`  // the mean of the values
	Min   float64 `json:"min"`   // the lowest value
	Max   float64 `json:"max"`   // the highest value
	Count int     `json:"count"` // the number of values

	Gap bool `json:"gap,omitempty"` // the history may lack messages between the previous point and this one
}

// RetainedCountQuery selects retained messages.
type RetainedCountQuery struct {
	Filter string `query:"filter"` // required
	// Select only messages that were published at least this duration of cluster time ago, such as 90m or 30d.
	OlderThan string `query:"older_than"`
}

// RetainedCount counts retained messages.
type RetainedCount struct {
	Count    int      `json:"count"`    // the number of retained messages that match
	Bytes    int64    `json:"bytes"`    // the total size of their payloads
	Examples []string `json:"examples"` // the first ten topics, shortened if they are long
}

// PublishReport says which subscribers a message matched. It does not say that they acknowledged it.
type PublishReport struct {
	Position string `json:"position"`
	Matched  bool   `json:"matched"` // a subscription of a stored session matched, even if it queues nothing

	Connected  int         `json:"connected"`  // the number of connected subscribers that matched
	Queued     int         `json:"queued"`     // the number of subscribers for which it was queued
	Dropped    int         `json:"dropped"`    // the number of subscribers for which it was dropped
	Recipients []Recipient `json:"recipients"` // the first 50 of each state, in natural order

	Unreachable []string `json:"unreachable,omitempty"` // nodes that did not report; their clients are not counted
	Receipts    bool     `json:"receipts,omitempty"`    // a history keeps receipts for the message
	// TenantOnly means that only the tenant's clients are counted. Services of the park may also have received the message.
	TenantOnly bool `json:"tenant_only,omitempty"`
}

// The states of a Recipient.
const (
	RecipientConnected = "connected"
	RecipientQueued    = "queued"
	RecipientDropped   = "dropped"
)

// Recipient is a subscriber that a message matched.
type Recipient struct {
	Client    string `json:"client,omitempty"`
	Shortened bool   `json:"shortened,omitempty"` // client is only the beginning of a long client ID
	// Instead of client: the shared subscription whose members have yet to take the message.
	Shared string `json:"shared,omitempty"`
	State  string `json:"state"`            // one of: connected, queued or dropped
	Reason string `json:"reason,omitempty"` // why it was dropped, one of: denied, too_large or disconnected
	Node   string `json:"node,omitempty"`   // the node that the client is connected to, if any
	QoS    int    `json:"qos"`              // the QoS of the delivery
}

// MessageReceiptsQuery asks whether clients received one message.
type MessageReceiptsQuery struct {
	Position string   `json:"position"` // required
	Clients  []string `json:"clients"`  // up to 150 client IDs
}

// ClientReceipt is a receipt with its client.
type ClientReceipt struct {
	Client  string  `json:"client"`
	Receipt Receipt `json:"receipt"` // whether the client received the message
}
