package api

import (
	"fmt"
	"strings"
	"time"
)

// Histories has the operations that define which messages the cluster records.
type Histories struct {
	SetHistory    Do[HistoryRequest, Change]        `rest:"PUT /v1/histories/{name}" audit:"history/set" limit:"1MiB" does:"Create a history, or update the fields that the request contains."`
	ListHistories Ask[[]HistoryInfo]                `pages:"/v1/histories" does:"List the histories with their limits and sizes."`
	ShowHistory   Do[string, HistoryInfo]           `rest:"GET /v1/histories/{name}" does:"Get the definition, size and gaps of a history."`
	HistoryLoss   Do[HistoryLossQuery, HistoryLoss] `rest:"GET /v1/histories/{name}/loss" does:"Preview how many messages lower limits or a trim would delete."`
	TrimHistory   Do[HistoryTrim, Change]           `rest:"POST /v1/histories/{name}/trim" audit:"history/trim" does:"Delete the messages of a history that were recorded before a time."`
	RemoveHistory Do[HistoryRemoval, Change]        `rest:"DELETE /v1/histories/{name}" audit:"history/remove" does:"Remove a history and delete its messages and receipts."`

	// The response reveals topics and client IDs, but no payloads.
	Receipts Do[ReceiptQuery, ReceiptPage] `rest:"GET /v1/receipts" does:"List whether a client received the messages of histories that keep receipts."`
	// Each device that has a record is checked. A page can be short or empty although more follow.
	MissedMessage Do[MissedQuery, MissedPage] `rest:"GET /v1/receipts/missed" does:"List the devices that have not received a message, such as a broadcast."`

	SilentTopics Do[SilentQuery, Page[SilentTopic]]  `rest:"GET /v1/histories/{name}/silent" does:"List the topics of a history that have had no message for longer than it expects."`
	ForgetTopics Do[TopicsToForget, ForgottenTopics] `rest:"POST /v1/histories/{name}/forget" audit:"history/forget" does:"Stop expecting messages on the topics that match a filter, until they have one again."`
}

// The limits of a new history, unless it is given others.
const (
	DefaultHistoryAge   = 7 * 24 * time.Hour
	DefaultHistoryBytes = 1 << 30
)

// HistoryRequest defines a history. An omitted field keeps its value, or has its default in a new history.
type HistoryRequest struct {
	Name string `json:"name,omitempty" path:"name"` // the name of the history
	// The topic filters to record; a new history needs at least one.
	Filters  []string       `json:"filters,omitempty"`
	MaxAge   *time.Duration `json:"max_age_ns,omitempty"` // how long to keep messages; 0 means no limit; default: 7 days
	MaxBytes *int64         `json:"max_bytes,omitempty"`  // the maximum size on each node, at least 64 KiB; default: 1 GiB
	QoS0     *bool          `json:"qos0,omitempty"`       // also record QoS 0 messages; default: true
	Receipts *bool          `json:"receipts,omitempty"`   // keep delivery receipts; default: false
	Force    bool           `json:"force,omitempty"`      // allow limits that delete recorded messages
	// Raise an alarm for a topic that has no message for this long, at least a minute; default: 0, which means never.
	ExpectEvery *time.Duration `json:"expect_every_ns,omitempty"`
	// Refuse the change unless the history still has this version; "0" means that it must not exist.
	IfVersion string `json:"if_version,omitempty"`
}

// AuditDetail lets the server refuse a credential among the filters. A successful change records its differences.
func (r HistoryRequest) AuditDetail() string { return strings.Join(r.Filters, ", ") }

// HistoryInfo is a history and what it holds.
type HistoryInfo struct {
	Name    string          `json:"name"`    // the name of the history
	Filters []HistoryFilter `json:"filters"` // the topic filters that it records
	// Filters that it no longer records, but whose messages may remain.
	FormerFilters []string      `json:"former_filters,omitempty"`
	MaxAge        time.Duration `json:"max_age_ns"` // how long it keeps messages; 0 means no limit
	MaxBytes      uint64        `json:"max_bytes"`  // its maximum size on each node
	QoS0          bool          `json:"qos0"`       // it also records QoS 0 messages
	Receipts      bool          `json:"receipts"`   // it keeps delivery receipts
	Created       time.Time     `json:"created"`    // when it was created
	Version       string        `json:"version"`    // changes with every edit of the definition; send it as if_version
	// The time within which each topic should have its next message; absent if topics are not watched.
	ExpectEvery time.Duration `json:"expect_every_ns,omitempty"`
	// Some topics are not watched, because the cluster watches 100,000 already or they are longer than 512 bytes.
	TopicsUnwatched bool `json:"topics_unwatched,omitempty"`
	CutShort        bool `json:"cut_short,omitempty"` // max_bytes deletes messages before they are max_age_ns old

	// The number of stored messages, including expired ones whose segment is not deleted yet.
	Messages     uint64       `json:"messages"`
	Bytes        uint64       `json:"bytes"`           // the size on each node, including receipt_bytes
	ReceiptBytes uint64       `json:"receipt_bytes"`   // the size of its receipts
	Oldest       time.Time    `json:"oldest,omitzero"` // the time of the oldest message; absent if there is none
	Newest       time.Time    `json:"newest,omitzero"` // the time of the newest message; absent if there is none
	Recorded     uint64       `json:"recorded"`        // the number of all messages since it was created
	Segments     int          `json:"segments"`        // the number of its segment files
	Unsealed     int          `json:"unsealed"`        // the number of full segments that are not in a file yet
	Gaps         []HistoryGap `json:"gaps,omitempty"`  // the newest 100 gaps, oldest first
}

func (h HistoryInfo) PageKey() string          { return h.Name }
func (h HistoryInfo) Matches(text string) bool { return contains(h.Name, text) }

// HistoryFilter is a topic filter and the time since which it is recorded.
type HistoryFilter struct {
	Filter string    `json:"filter"`
	Since  time.Time `json:"since"` // when recording of this filter began
}

// HistoryGap is a period whose records are lost, or in which messages were not recorded.
type HistoryGap struct {
	Kind    string    `json:"kind"`    // what is missing, one of: messages or receipts
	From    time.Time `json:"from"`    // the start of the period
	To      time.Time `json:"to"`      // the end of the period
	Records uint64    `json:"records"` // the number of lost records; 0 if it is unknown
	Reason  string    `json:"reason"`  // one of: stalled, lost, disk_full, not_restored, after_backup, after_recovery, storage_full or not_committed
	Detail  string    `json:"detail"`  // the reason in words
}

// HistoryLossQuery describes a change that may delete messages.
type HistoryLossQuery struct {
	Name     string `path:"name"`       // the name of the history
	MaxAge   string `query:"max_age"`   // new maximum age, such as 7d
	MaxBytes string `query:"max_bytes"` // new maximum size, such as 1GiB
	Before   string `query:"before"`    // time of a trim: an RFC 3339 time, or a duration before now such as 7d
}

// HistoryLoss is an upper bound of the messages that a change would delete, because it counts whole segments.
type HistoryLoss struct {
	Messages uint64 `json:"messages"` // the number of messages that may be deleted
	Of       uint64 `json:"of"`       // the number of messages in the history
}

// String describes the loss as the object of "would delete".
func (l HistoryLoss) String() string {
	if l.Of == 1 {
		return "its only message"
	}
	return fmt.Sprintf("up to %d of its %d messages", l.Messages, l.Of)
}

// HistoryTrim deletes old messages.
type HistoryTrim struct {
	Name   string `json:"name,omitempty" path:"name"` // the name of the history
	Before string `json:"before"`                     // required; an RFC 3339 time, or a duration before now such as 7d
}

func (t HistoryTrim) AuditDetail() string { return "before " + t.Before }

// HistoryRemoval removes a history.
type HistoryRemoval struct {
	Name  string `path:"name"`   // the name of the history
	Force bool   `query:"force"` // must be true if the history holds messages
}

// SilentQuery asks for a page of the silent topics of a history.
type SilentQuery struct {
	Name   string `path:"name"` // the name of the history
	Search string `query:"q"`   // return only topics that contain this text
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// SilentTopic is a topic that has had no message for longer than its history expects.
type SilentTopic struct {
	Topic string `json:"topic"`
	// When it last had a message, or up to a tenth of the expected interval before that.
	Last time.Time `json:"last"`
}

// TopicsToForget names topics that are retired.
type TopicsToForget struct {
	Name   string `json:"name,omitempty" path:"name"` // the name of the history
	Filter string `json:"filter"`                     // required; a topic or a topic filter
}

// AuditDetail implements AuditDetailer.
func (t TopicsToForget) AuditDetail() string { return t.Filter }

// ForgottenTopics is the result of retiring topics.
type ForgottenTopics struct {
	Change
	Topics int `json:"topics"` // the number of watched topics that matched the filter
}
