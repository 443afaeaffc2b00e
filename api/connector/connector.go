// Package connector defines the admin API's requests and responses for connectors.
package connector

import (
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// Request creates a connector, or replaces the one with this name.
type Request struct {
	Name string `json:"name" path:"name"` // the name of the connector
	Text string `json:"text"`             // required; the definition in YAML or JSON, including the name
	// The content of each file that the definition names, by that name.
	Files    map[string]string `json:"files,omitempty"`
	IfAbsent bool              `json:"if_absent,omitempty"` // leave an existing connector unchanged
	// Apply the edit even if it loses messages, because of a lower queue limit or a filter created before an upgrade.
	Force bool `json:"force,omitempty"`
}

// The states of a connector.
const (
	Running  = "running"
	Waiting  = "waiting"
	Starting = "starting" // no node runs it yet, or its first attempt is in progress
	Paused   = "paused"
)

// Run is the state of a connector on the node that runs it.
type Run struct {
	Node string `json:"node,omitempty"` // the node that runs the connector, if any
	// One of: running, waiting (the target is unreachable or refuses, and is retried), starting or paused.
	State       string      `json:"state"`
	Since       time.Time   `json:"since,omitzero"`        // when it entered this state
	Problem     string      `json:"problem,omitempty"`     // the last error, or why a part of a running connector does not work
	ProblemCode fault.Coded `json:"problem_code,omitzero"` // the code of the problem
	NextTry     time.Time   `json:"next_try,omitzero"`     // when it next tries to reach its target
	Rejecting   bool        `json:"rejecting,omitempty"`   // delivery is blocked, because the target rejects every message
	Checking    bool        `json:"checking,omitempty"`    // a sink is checking whether one message is the cause of the problem
	// Later messages that the target has accepted while the oldest keeps failing. They still count as waiting.
	AcceptedAhead int `json:"accepted_ahead,omitempty"`
	// When a bridge last detected that the remote broker had lost its session.
	SessionLost time.Time `json:"session_lost,omitzero"`
	Out         int64     `json:"messages_out"` // messages sent to the target since it started on this node
	In          int64     `json:"messages_in"`  // messages received from the target since then
	// Messages in either direction that a bridge has filtered out since then: they would loop, match no topic line, or are
	// retained values that the other side has already or has replaced.
	NotForwarded int64 `json:"not_forwarded,omitempty"`
	// How many of messages_out were QoS 0 and not queued, so that an outage would have lost them.
	Unqueued  int64   `json:"unqueued"`
	Rate      float64 `json:"messages_per_s"`      // messages per second
	Throttled bool    `json:"throttled,omitempty"` // messages are waiting because of rate_limit
	// The values that the mapping could not read since it started on this node.
	Unreadable []Unreadable `json:"unreadable,omitempty"`
	Transient  int64        `json:"transient_metrics,omitempty"` // transient Sparkplug metrics left out since then
}

// Cause explains a problem in plain words, if it is a failure to connect or to log in.
type Cause struct {
	English string `json:"cause,omitempty"`    // why it cannot connect or log in, in plain words; problem has the error
	Chinese string `json:"cause_zh,omitempty"` // the same in Simplified Chinese
}

// State is the status of a connector, without its secrets.
type State struct {
	Name   string   `json:"name"`           // the name of the connector
	Kind   string   `json:"kind"`           // one of: mqtt, postgres, kafka, webhook or unknown
	Target string   `json:"target"`         // where it delivers to, in words
	Topics []string `json:"topics"`         // the topics that it forwards
	QoS0   []string `json:"qos0,omitempty"` // the topic filters whose QoS 0 messages it queues too
	// The rate in its definition, such as 20/m, if it has one.
	RateLimit string `json:"rate_limit,omitempty"`
	// The server in the target, if that has a table or a topic.
	TargetServer string `json:"target_server,omitempty"`
	TargetTable  string `json:"target_table,omitempty"` // the table in the target
	TargetTopic  string `json:"target_topic,omitempty"` // the topic in the target
	Run
	Cause
	Backlog      int64     `json:"backlog"`            // the number of queued messages
	BacklogBytes int64     `json:"backlog_bytes"`      // their size
	Oldest       time.Time `json:"oldest,omitzero"`    // when the oldest of them was published
	Refused      int64     `json:"refused"`            // the number of stored messages that it could not deliver
	MaxMessages  int64     `json:"max_messages"`       // its queue limit in messages: its own, or else the cluster's; 0 if there is none
	MaxBytes     int64     `json:"max_bytes"`          // its queue limit in bytes; 0 if there is none
	Counts       *Counts   `json:"counts,omitempty"`   // where its messages are
	Backfill     *Backfill `json:"backfill,omitempty"` // progress of a sink that was created with since
}

// Backfill is the progress of a sink through the recorded messages that precede its queue.
type Backfill struct {
	State    string    `json:"state"`            // one of: running, done or cancelled
	Since    time.Time `json:"since,omitzero"`   // where it started; absent for the earliest message
	Reached  time.Time `json:"reached,omitzero"` // time of the last recorded message that was handled
	Messages int64     `json:"messages"`         // recorded messages that were delivered, filtered out or rejected
	// Places at which messages may be missing, because they were trimmed or lost.
	Gaps int64 `json:"gaps"`
}

// The states of a Backfill, besides Running.
const (
	Done      = "done"
	Cancelled = "cancelled"
)

// Counts account for the messages of a connector across restarts. Each message is counted in exactly one of
// delivered, waiting, rejected, expired and dropped.
type Counts struct {
	Delivered int64     `json:"delivered"`          // messages that the target accepted
	Waiting   int64     `json:"waiting"`            // messages that are queued
	Rejected  int64     `json:"rejected"`           // messages that were set aside and are still stored
	Expired   int64     `json:"expired"`            // messages that exceeded their message expiry or queue.max_age
	Dropped   int64     `json:"dropped"`            // messages dropped by a queue limit or by an operator
	Filtered  int64     `json:"filtered"`           // messages counted as delivered that the mapping or the bridge filtered out
	Since     time.Time `json:"since"`              // when counting began
	LastDrop  time.Time `json:"last_drop,omitzero"` // when a queue limit last dropped messages
}

// Skip moves the oldest queued messages to the refused ones.
type Skip struct {
	Name  string `json:"name" path:"name"`           // the name of the connector
	Count int    `json:"count,omitempty" nonzero:""` // the number of messages, at least 1; default 1
	UpTo  uint64 `json:"up_to,omitempty"`            // up_to from the previous response, if its more field was true
}

// Retry queues the refused messages again.
type Retry struct {
	Name string `json:"name" path:"name"` // the name of the connector
	UpTo uint64 `json:"up_to,omitempty"`  // up_to from the previous response, if its more field was true
}

// Moved is the result of a skip or a retry.
type Moved struct {
	Messages int    `json:"messages"` // the number of messages that were moved
	Kept     int    `json:"kept"`     // refused messages that cannot be retried
	More     bool   `json:"more"`     // the request ran out of time: repeat it with up_to
	UpTo     uint64 `json:"up_to"`    // Raft log index after which messages were not affected
	// Messages that were not moved, because a queue limit would have dropped other messages.
	Left int    `json:"left,omitempty"`
	Full string `json:"full,omitempty"` // the limit that was reached, and the remedy
	// Set if the cause is not a limit, but that a filter of a share group has no members. full then names that filter.
	NoMembers bool `json:"no_members,omitempty"`
}

// List has all connectors.
type List struct {
	Items []State `json:"items"` // the connectors, by name
}

// RefusedQuery asks for the messages that a connector could not deliver, oldest first.
type RefusedQuery struct {
	Name   string `path:"name"` // the name of the connector
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`

	Brief bool `query:"brief"` // return only the first 4 KiB of each payload, and end the page after about 256 KiB
}

// Refused is a message that a connector could not deliver.
type Refused struct {
	At         time.Time   `json:"at"` // when the message was refused
	Topic      string      `json:"topic"`
	Reason     string      `json:"reason"`               // why it was refused
	ReasonCode fault.Coded `json:"reason_code,omitzero"` // the code of the reason
	Payload    []byte      `json:"payload"`
	Size       int         `json:"size"`
	Time       time.Time   `json:"time"`             // when it was published
	Position   uint64      `json:"position"`         // its position in the Raft log, as in the at column of a table
	Client     string      `json:"client,omitempty"` // the client ID of the publisher
	QoS        byte        `json:"qos"`
	Retain     bool        `json:"retain"`
	Inbound    bool        `json:"inbound,omitempty"` // a bridge could not publish it into the cluster
}
