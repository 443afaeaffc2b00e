package api

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Shares has the operations on share groups, which clients join by subscribing to $share/NAME/FILTER.
type Shares struct {
	// The response has a warning if the group has no members.
	SetShare   Do[ShareRequest, Change]         `rest:"PUT /v1/shares/{name}" audit:"share/set" does:"Set how a share group distributes its messages."`
	ListShares Do[ShareQuery, Page[ShareGroup]] `rest:"GET /v1/shares" does:"List the share groups that have members, a strategy or refused messages, by name."`
	ShowShare  Do[string, ShareGroup]           `rest:"GET /v1/shares/{name}" does:"Get the strategy, members and backlog of a share group."`

	ListShareMembers Do[ShareMemberQuery, ShareMembers] `rest:"GET /v1/shares/{name}/members" does:"List the members of a share group, by filter and client ID."`

	// The list also has the messages that have failed and wait for another attempt.
	ListShareRefused Do[ShareRefusedQuery, Page[ShareRefused]] `rest:"GET /v1/shares/{name}/refused" role:"operator" does:"List the messages that a share group has set aside."`
	// The messages of a filter that has no members stay set aside, which the response says in its fields left and full.
	RetryShareRefused   Do[ShareSelection, connector.Moved] `rest:"POST /v1/shares/{name}/retry" role:"operator" audit:"share/retry" defaults:"" does:"Give the refused messages of a share group to its members again."`
	DiscardShareRefused Do[ShareSelection, connector.Moved] `rest:"POST /v1/shares/{name}/discard" role:"operator" audit:"share/discard" defaults:"" does:"Delete the refused messages of a share group, or those that wait in its backlog."`
}

// ShareRequest sets the strategy of a share group, which need not have members yet.
type ShareRequest struct {
	Name      string `json:"name,omitempty" path:"name"` // the NAME in $share/NAME/FILTER
	Strategy  string `json:"strategy"`                   // required; one of: spread, topic, client or first
	IfVersion string `json:"if_version,omitempty"`       // refuse the change unless the group still has this version
}

// AuditDetail describes a refused change. A successful one records its difference.
func (r ShareRequest) AuditDetail() string { return "strategy: " + r.Strategy }

// CheckShareName returns an error unless name can be the NAME in $share/NAME/FILTER.
func CheckShareName(name string) error {
	if group, _, shared := topics.SplitShared(name); shared && CheckShareName(group) == nil {
		return fault.Errorf(fault.Invalid, "%.80q is a filter: use only the name of its group, %.80q", name, group)
	}
	if name == "" || strings.ContainsAny(name, "/+#\x00") || !utf8.ValidString(name) {
		return fault.Errorf(fault.Invalid, "%.80q is not the name of a share group: "+
			"use the NAME in $share/NAME/FILTER, which is UTF-8 text without /, +, # or NUL", name)
	}
	return nil
}

// ShareQuery asks for a page of share groups.
type ShareQuery struct {
	Search string `query:"q"` // return only groups whose name contains this text
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`

	Brief bool `query:"brief"` // return only the first three filters of each group, without their members
}

// ShareMemberQuery asks for a page of the members of a share group.
type ShareMemberQuery struct {
	Name   string `path:"name"` // the NAME in $share/NAME/FILTER
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// ShareRefusedQuery asks for a page of the refused messages of a share group, in the order of their positions.
type ShareRefusedQuery struct {
	Name   string `path:"name"` // the NAME in $share/NAME/FILTER
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`

	Brief bool `query:"brief"` // return only the first 4 KiB of each payload, and end the page after about 256 KiB
}

// ShareRefused is a message that a share group has set aside, or on which its members keep failing.
type ShareRefused struct {
	connector.Refused
	Filter   string `json:"filter"`   // the whole filter, $share/NAME/FILTER
	Cause    string `json:"cause"`    // one of: failed, denied (no member may read it), too_large (for those that may) or ended (with its group)
	Attempts int    `json:"attempts"` // how many connections have ended without acknowledging it
	Member   string `json:"member"`   // the client ID of the last of them
	// When it gets another attempt; absent if it waits for an operator. Each attempt changes its position.
	RetryAt time.Time `json:"retry_at,omitzero"`
}

// ShareSelection selects refused messages of a share group.
type ShareSelection struct {
	Name     string `json:"name,omitempty" path:"name"`    // the NAME in $share/NAME/FILTER
	Position uint64 `json:"position,omitempty" nonzero:""` // the position of one message, never 0; absent: all of them
	UpTo     uint64 `json:"up_to,omitempty"`               // up_to from the previous response, if its more field was true
	// Discard all messages that wait for a member, instead of the refused ones. Those that members hold are kept.
	Backlog bool `json:"backlog,omitempty" only:"/discard"`
}

// AuditDetail names the messages.
func (s ShareSelection) AuditDetail() string {
	if s.Backlog {
		return "the waiting messages"
	}
	if s.Position == 0 {
		return "all refused messages"
	}
	return fmt.Sprint("the message at position ", s.Position)
}

// NoRefusedMessageError returns the error for a position at which a share group has no refused message.
func NoRefusedMessageError(s ShareSelection) error {
	return fault.Errorf(fault.NotFound, "share group %q has no refused message at position %d: "+
		"list them again, because each attempt changes the position", s.Name, s.Position)
}

// ShareMembers is a page of the members of a share group.
type ShareMembers struct {
	Group ShareGroup    `json:"group"` // the group, with only its first three filters and without their members
	Items []ShareMember `json:"items"` // a client is listed once for each of its filters
	Next  string        `json:"next,omitempty"`
}

// ShareGroup describes the shared subscriptions with one name.
type ShareGroup struct {
	Name     string `json:"name"`     // the NAME in $share/NAME/FILTER
	Strategy string `json:"strategy"` // one of: spread, topic, client or first
	Version  string `json:"version"`  // changes with the strategy; send it as if_version
	ShareBacklog
	// Each filter has its own members and backlog. A filter without members is listed only if it has refused messages.
	Filters     []ShareFilter `json:"filters"`
	FilterCount int           `json:"filter_count"` // the number of all its filters
	MemberCount int           `json:"member_count"` // the number of clients that are members
	Connected   int           `json:"connected"`    // how many of them are connected
	// Set if the strategy keeps an order and the group has several filters. The order holds only within each.
	OrderPerFilter bool `json:"order_per_filter,omitempty"`
}

// ShareBacklog counts the messages that no member has acknowledged yet.
type ShareBacklog struct {
	Backlog int64 `json:"backlog"` // the number of unacknowledged messages, including those that members hold
	Waiting int64 `json:"waiting"` // how many of them no member has been given
	// When the oldest of them was published; absent if there is none.
	Oldest time.Time `json:"oldest,omitzero"`
	Full   bool      `json:"queue_full,omitempty"` // a queue is at a limit, so its oldest messages are dropped
	// How many of the waiting messages have failed, and get another attempt later.
	Retrying int64 `json:"retrying"`
	// How many of the waiting messages only some members may read or receive.
	Deferred int64 `json:"deferred,omitempty"`
	// The number of messages that are set aside and wait for an operator. They are not part of the backlog.
	Refused int64 `json:"refused"`
}

// ShareFilter is one shared subscription of a share group.
type ShareFilter struct {
	Filter string `json:"filter"` // the whole filter, $share/NAME/FILTER
	ShareBacklog
	Members []ShareMember `json:"members"` // by client ID
	// Why the first of the refused messages was set aside, as a sentence; absent if there is none.
	RefusedReason string `json:"refused_reason,omitempty"`
}

// ShareMember is a client with a shared subscription.
type ShareMember struct {
	Client string `json:"client"`
	Filter string `json:"filter,omitempty"` // the whole filter; only in the list of a group's members
	Node   string `json:"node,omitempty"`   // the node that it is connected to
	// One of: online, active (with the strategy first), standby (likewise), leaving (it has unsubscribed),
	// denied (by the ACL rules) or offline.
	State   string `json:"state"`
	QoS     int    `json:"qos"`               // the QoS of its subscription
	Held    int    `json:"held"`              // the number of messages that it was given and has not acknowledged
	Skipped int    `json:"skipped,omitempty"` // how many of those are overdue, and wait until it reconnects
	// The most messages that it is sent at a time; absent at QoS 0.
	Window int `json:"window,omitempty"`
	// How many of the 256 partitions it owns; present with the strategies topic and client.
	Partitions *int `json:"partitions,omitempty"`
}
