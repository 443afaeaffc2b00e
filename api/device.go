package api

import (
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
)

// The states of a Device. A query can also ask for DeviceFlapping.
const (
	DeviceOnline  = "online"
	DeviceOffline = "offline"
	// DeviceNeverConnected is the state of a user that has not connected. It has no client ID.
	DeviceNeverConnected = "never_connected"
	DeviceFlapping       = "flapping"
	// DeviceOverdue, DeviceAsleep and DeviceCertDue are only for queries, like DeviceFlapping.
	DeviceOverdue = "overdue"
	DeviceAsleep  = "asleep"
	DeviceCertDue = "certificate_due"
	// DeviceQueued and DeviceInternal are only for queries with Sessions.
	DeviceQueued   = "queued"
	DeviceInternal = "internal"
)

// DeviceQuery asks for a page of devices.
type DeviceQuery struct {
	Search string `query:"q"` // return only devices whose client ID, user, description or address contains this text
	// One of: online, offline, flapping, overdue, asleep, certificate_due, never_connected (users that have never
	// connected), queued (with sessions: has queued messages) or internal (with sessions: connectors and imports); default:
	// online and offline.
	State string `query:"state"`
	User  string `query:"user"` // return only devices of this user
	Role  string `query:"role"` // return only devices that have this role, through their user or a JWT
	Node  string `query:"node"` // return only devices whose current or last connection is to this node
	// Add each device's session, and list the clients that have a session but no record.
	Sessions bool `query:"sessions"`
	// Return only devices that have been offline for at least this long, such as 90m or 3d.
	OfflineFor string `query:"offline_for"`
	// Return only devices whose last disconnect had this reason, one of: disconnect, disconnect_with_will,
	// keep_alive_timeout, connection_closed, connection_reset, network_error, protocol_error, taken_over, kicked,
	// session_ended, access_revoked, access_expired, banned, stalled, limit_exceeded, drained, rebalanced, node_stopped,
	// node_unavailable, node_died, cluster_restored, server_error or unknown.
	Reason string `query:"reason"`
	// One of: client (the default), user, node, address, last_seen, first_seen, connected, reconnects, connections,
	// protocol, subscriptions, queue, bytes, in_flight, buffered, idle, expiry, oldest or expires. Those from
	// subscriptions on need sessions. Names are in natural order, and the highest number or latest time comes first,
	// except that oldest and expires begin with the earliest.
	Sort    string `query:"sort"`
	Reverse bool   `query:"reverse"` // reverse the order
	Cursor  string `query:"cursor"`
	Limit   int    `query:"limit"`

	Tenant string `query:"tenant"` // only those of this tenant, or with the value park, those of no tenant
}

// DevicePage is a page of devices.
type DevicePage struct {
	Items  []Device     `json:"items"`
	Next   string       `json:"next,omitempty"`
	Total  int          `json:"total"`  // the number of devices that match the query
	Counts DeviceCounts `json:"counts"` // devices by state, among those that match q, user, role and node

	// Never set: every cluster keeps device records.
	NoRecords bool `json:"no_records,omitempty"`
}

// DeviceCounts counts devices by state. A flapping device is also online or offline.
type DeviceCounts struct {
	Online         int `json:"online"`          // the number of connected devices
	Offline        int `json:"offline"`         // the number of devices that are not connected
	Flapping       int `json:"flapping"`        // the number of devices that keep reconnecting
	NeverConnected int `json:"never_connected"` // the number of users that have never connected
	Overdue        int `json:"overdue"`         // how many of the offline devices have been so for longer than their role allows
	Asleep         int `json:"asleep"`          // how many of them are in a watched role that allows them more time
	// With sessions: the sessions of connectors and imports, which no other count includes.
	Internal int `json:"internal,omitempty"`
}

// Device is what the cluster has recorded about a client ID. Its user, address, node and protocol are those of its
// current connection, or else of the last one.
type Device struct {
	// The client ID; empty for a user that has never connected, and $user/NAME for a user of a watched role that connects
	// without a client ID.
	Client    string    `json:"client"`
	State     string    `json:"state"` // one of: online, offline or never_connected
	User      string    `json:"user"`
	Address   string    `json:"address,omitempty"`
	Node      string    `json:"node,omitempty"`
	Protocol  int       `json:"protocol,omitempty"`  // 3, 4 or 5 for MQTT 3.1, 3.1.1 or 5
	FirstSeen time.Time `json:"first_seen,omitzero"` // when the cluster first recorded the client ID
	LastSeen  time.Time `json:"last_seen,omitzero"`  // when its last packet arrived
	// Its node did not report the last packet: last_seen is the time of the connect if it is online, and of the
	// disconnect otherwise.
	Approximate bool        `json:"last_seen_approximate,omitempty"`
	ConnectedAt time.Time   `json:"connected_at,omitzero"`     // when its current or last connection began
	Disconnect  *Disconnect `json:"last_disconnect,omitempty"` // the end of its last connection, if any
	Connections uint64      `json:"connections"`               // the number of connections since first_seen
	Reconnects  int         `json:"reconnects"`                // the number of reconnects in the last hour
	// It has reconnected at least 5 times in the last hour, and did not last leave with a normal DISCONNECT.
	Flapping bool `json:"flapping"`
	Overdue  bool `json:"overdue,omitempty"` // it has been offline for longer than its role allows
	Asleep   bool `json:"asleep,omitempty"`  // it is offline, in a watched role that allows it more time

	Description string `json:"description,omitempty"` // the description of its user
	// When the certificate expires that it presented at its last connection, whichever CA issued it.
	CertExpires time.Time `json:"certificate_expires,omitzero"`
	CertDue     bool      `json:"certificate_due,omitempty"` // that is soon enough to raise an alarm

	NoRecord bool           `json:"no_record,omitempty"` // the client has no device record, so only its session is known
	Internal bool           `json:"internal,omitempty"`  // the session belongs to a connector or an import
	Session  *DeviceSession `json:"session,omitempty"`   // present if sessions were requested and the client has one

	Tenant string `json:"tenant,omitempty"` // the tenant that it belongs to; absent for the park
}

// DeviceSession is a device's session in a list.
type DeviceSession struct {
	Subscriptions int       `json:"subscriptions"`
	Expiry        uint32    `json:"expiry_s"`      // the session expiry interval; 4294967295 means no expiry
	Ends          time.Time `json:"ends,omitzero"` // when the session expires unless the client reconnects
	Queue
	Connection *Traffic `json:"connection,omitempty"` // present if the client is online and its node responded
}

// DeviceSummary is the current state of a client ID, which the cluster need not have seen.
type DeviceSummary struct {
	Device *Device `json:"device,omitempty"` // its record; absent if the client has neither a record nor a session
	// Its session, if any, with at most 1000 subscriptions and an empty filters list.
	Session *SessionDetail `json:"session,omitempty"`
	Bans    []Ban          `json:"bans"` // the bans on its client ID, its user and its last address
	// The newest refusal of a connection since its last login, on any node. One without a client is a failed handshake
	// with its certificate, or one without a certificate name from its last address.
	Refusal *problems.Problem `json:"last_refusal,omitempty"`
	Unasked []string          `json:"unasked,omitempty"` // the nodes that did not report their refusals
	// Never set: every cluster keeps device records.
	NoRecords bool `json:"no_records,omitempty"`
}

// DeviceAccess describes the permissions of a client ID under the user of its current or last connection.
type DeviceAccess struct {
	User    string `json:"user"`              // the user name; empty for an anonymous client
	Account *User  `json:"account,omitempty"` // the stored user; absent if there is none, as with a JWT
	// The first 1000 rules in the order of evaluation, without the rules and roles in a JWT.
	Rules      []AppliedRule `json:"rules"`
	TotalRules int           `json:"total_rules"` // the number of all rules that apply
	// The client certificates that the cluster issued to the user, newest first, at most 20.
	Certificates []Cert `json:"certificates"`
}

// AppliedRule is an ACL rule as it applies to one client.
type AppliedRule struct {
	Subject string `json:"subject"`
	Allow   bool   `json:"allow"`  // the rule allows the action; otherwise it denies it
	Action  string `json:"action"` // one of: publish, subscribe, both, receive, request or join
	Filter  string `json:"filter"` // the topic filter as written in the rule
	// The filter with its placeholders replaced; absent if the rule is skipped or depends on the client's certificate.
	Topics  string `json:"topics,omitempty"`
	Skipped string `json:"skipped,omitempty"` // why the rule never matches for this client
}

// Disconnect is the end of a connection.
type Disconnect struct {
	At time.Time `json:"at"` // when the connection ended
	// One of: disconnect, disconnect_with_will, keep_alive_timeout, connection_closed, connection_reset, network_error,
	// protocol_error, taken_over, kicked, session_ended, access_revoked, access_expired, banned, stalled, limit_exceeded,
	// drained, rebalanced, node_stopped, node_unavailable, node_died, cluster_restored, server_error or unknown.
	Reason string `json:"reason"`
	Text   string `json:"text"` // the reason in words
}

// TimelineQuery asks for a page of a device's events.
type TimelineQuery struct {
	Client string `path:"client"`
	// Return only events from this time on: an RFC 3339 time, a date, or a duration before now such as 2h.
	Since  string `query:"since"`
	Until  string `query:"until"` // return only events before this time, in the same forms as since
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// Timeline is a page of a device's events, newest first.
type Timeline struct {
	Items []DeviceEvent `json:"items"`
	Next  string        `json:"next,omitempty"`
	Gap   bool          `json:"gap,omitempty"` // events may be missing within this page or after it
}

// The kinds of DeviceEvent.
const (
	EventConnected    = "connected"
	EventDisconnected = "disconnected"
	EventSubscribed   = "subscribed"
	EventUnsubscribed = "unsubscribed"
	EventTrimmed      = "trimmed"
	EventPurged       = "purged"
	EventSessionEnded = "session_ended"
	EventExisting     = "existing"
)

// DeviceEvent is an entry of a device's timeline.
type DeviceEvent struct {
	At time.Time `json:"at"` // when the event occurred
	// One of: connected, disconnected, subscribed, unsubscribed, trimmed, purged, session_ended or existing (a session
	// that was imported or is older than the timeline).
	Kind   string `json:"kind"`
	Text   string `json:"text"`             // the event in words
	Reason string `json:"reason,omitempty"` // a code for the cause of a disconnect, a trim or the end of a session
	Detail string `json:"detail,omitempty"` // more about the cause, in words

	Peer
	Protocol    int       `json:"protocol,omitempty"`
	Resumed     bool      `json:"resumed,omitempty"`       // the connection resumed a session
	ConnectedAt time.Time `json:"connected_at,omitzero"`   // when the connection that ended had begun
	LastSeen    time.Time `json:"last_seen,omitzero"`      // when the last packet of that connection arrived
	TakenOverBy *Peer     `json:"taken_over_by,omitempty"` // the connection that replaced this one

	Filters []string `json:"filters,omitempty"`      // topic filters of the subscriptions, at most 100
	More    bool     `json:"more_filters,omitempty"` // the event has more filters than are listed
}

// Peer identifies a connection.
type Peer struct {
	User    string `json:"user,omitempty"`
	Address string `json:"address,omitempty"`
	Node    string `json:"node,omitempty"`
}
