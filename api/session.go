package api

import (
	"strings"
	"time"
)

// ConnectionQuery asks for connected clients.
type ConnectionQuery struct {
	Search string `query:"q"`    // return only clients whose client ID, user or address contains this text
	Node   string `query:"node"` // return only clients connected to this node
	User   string `query:"user"` // return only clients of this user
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// Connection is a connected client.
type Connection struct {
	Client        string    `json:"client"`
	User          string    `json:"user"`
	Node          string    `json:"node"`
	Address       string    `json:"address"`
	Protocol      int       `json:"protocol"`
	Since         time.Time `json:"since"` // when it connected
	Subscriptions int       `json:"subscriptions"`
	Persistent    bool      `json:"persistent"` // its session outlives the connection
	Traffic
}

// Traffic is the state of a connection, as its node reports it.
type Traffic struct {
	Known     bool   `json:"known"`              // the node responded; otherwise the traffic figures are zero
	Listener  string `json:"listener,omitempty"` // the name of the listener that accepted the connection
	InFlight  int    `json:"in_flight"`          // messages sent to the client and not yet acknowledged
	Incoming  int    `json:"incoming"`           // messages received from it and not yet acknowledged
	Queued    int    `json:"queued"`             // messages in memory that wait to be sent to it
	QueuedLen int    `json:"queued_bytes"`       // the size of the messages in memory
	Behind    bool   `json:"behind"`             // more messages wait for it on disk
	KeepAlive int    `json:"keep_alive_s"`       // the keep-alive interval; 0 if there is none
	Quiet     int64  `json:"quiet_ms"`           // the time since its last packet

	Totals *ConnectionTotals `json:"totals,omitempty"` // its traffic; absent if its node did not respond
}

// ConnectionTotals counts the traffic of a connection since it began.
type ConnectionTotals struct {
	MessagesIn  int64 `json:"messages_in"`  // PUBLISH packets from the client, including the dropped ones
	MessagesOut int64 `json:"messages_out"` // PUBLISH packets to the client
	BytesIn     int64 `json:"bytes_in"`     // the size of all MQTT packets from the client
	BytesOut    int64 `json:"bytes_out"`    // the size of all MQTT packets to the client
	// Messages from the client that were not published, because they were denied or could not be stored.
	DroppedIn int64 `json:"dropped_in"`
	// Messages for the client that the connection dropped: expired, denied, too large, out of order or beyond its buffer.
	DroppedOut int64 `json:"dropped_out"`
}

// The kinds of ClientEvent.
const (
	ClientConnected    = "connected"
	ClientDisconnected = "disconnected"
	// ClientMissed stands for events that arrived too fast to be sent.
	ClientMissed = "missed"
)

// ClientEvent reports that a client has connected or disconnected.
type ClientEvent struct {
	At      time.Time `json:"at"`   // when the event occurred
	Kind    string    `json:"kind"` // one of: connected, disconnected or missed (events of this node were skipped)
	Node    string    `json:"node"`
	Client  string    `json:"client,omitempty"`
	User    string    `json:"user,omitempty"`
	Address string    `json:"address,omitempty"`
	Reason  string    `json:"reason,omitempty"` // why the connection ended
}

// The states of a session.
const (
	SessionConnected = "connected"
	SessionAway      = "away"
)

// SessionQuery asks for sessions.
type SessionQuery struct {
	Search string `query:"q"`     // return only sessions whose client ID or user contains this text
	State  string `query:"state"` // one of: connected or away (offline)
	User   string `query:"user"`  // return only sessions of this user
	// Return only sessions that have been offline for at least this duration of cluster time, such as 90m or 30d.
	AwayFor string `query:"away_for"`
	// One of: queue, bytes or oldest; the longest, largest or oldest queue comes first. By default, the order is by
	// client ID.
	Sort   string `query:"sort"`
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// SessionState is a session with the state of its connection.
type SessionState struct {
	Session
	State   string    `json:"state"`         // one of: connected or away (offline)
	Since   time.Time `json:"since"`         // when its client connected or disconnected
	Ends    time.Time `json:"ends,omitzero"` // when it expires; absent if it never does, or is connected
	Waiting int       `json:"waiting"`       // the number of unacknowledged messages, counted up to 10,000
}

// MaxWaiting is the limit up to which SessionState.Waiting is counted.
const MaxWaiting = 10_000

// Session is a client's session.
type Session struct {
	Client        string `json:"client"`
	User          string `json:"user"`
	Node          string `json:"node"` // the node that the client is connected to; empty if it is offline
	Address       string `json:"address"`
	Protocol      int    `json:"protocol"`
	Subscriptions int    `json:"subscriptions"`
	Expiry        uint32 `json:"expiry_s"` // the session expiry interval; 4294967295 means no expiry
	Queue
}

// Queue describes the messages that are queued for a session.
type Queue struct {
	// The number of queued messages; in a list, as for the queue limits, a message counts once for each filter that it
	// matches.
	Queued      int       `json:"queued_messages"`
	QueuedBytes int64     `json:"queued_bytes"`          // the size of the queued messages
	More        bool      `json:"queued_more,omitempty"` // there are more messages than were counted
	Oldest      time.Time `json:"queued_since,omitzero"` // when the oldest of them was published
	Full        bool      `json:"queue_full,omitempty"`  // the queue is at a limit, so its oldest messages are dropped
	// Expired messages that an offline session still stores. They count towards the queue limits, but not in the other
	// figures. A request reads about 4 MiB to find them, and a list only in queues whose oldest message has expired.
	Expired int `json:"expired_messages,omitempty"`
}

// SessionDetail is a session with its subscriptions and in-flight state.
type SessionDetail struct {
	SessionState
	Subs []SessionSubscription `json:"subscription_list"` // the subscriptions
	// The list is incomplete, because only its node knows the subscriptions of a clean session, and did not respond.
	SubsUnknown bool `json:"subscriptions_unknown,omitempty"`
	// QoS 1 messages that were in flight on an earlier connection.
	Inflight  int                   `json:"inflight"`
	Sending   int                   `json:"qos2_sending"`            // QoS 2 messages in flight to the client
	Receiving int                   `json:"qos2_receiving"`          // QoS 2 messages in flight from the client
	WillTopic string                `json:"will_topic,omitempty"`    // the topic of its last will, if it has one
	WillDelay uint32                `json:"will_delay_s,omitempty"`  // the will delay interval
	Filters   []SessionSubscription `json:"filters"`                 // an older name of subscription_list
	SinceMS   int64                 `json:"since_ms,omitempty"`      // the since field in cluster time, counted from 1970
	ExpiresAt int64                 `json:"expires_at_ms,omitempty"` // the ends field in cluster time, counted from 1970
}

// SessionSubscription is a subscription of a session.
type SessionSubscription struct {
	Filter            string `json:"filter"`
	QoS               int    `json:"qos"`
	NoLocal           bool   `json:"no_local"`
	RetainAsPublished bool   `json:"retain_as_published"`
	ID                uint32 `json:"id,omitempty"` // the subscription identifier, if any
	// For a $history subscription: the position in the Raft log up to which the client has acknowledged.
	Cursor string `json:"cursor,omitempty"`
}

// Kicked is the result of disconnecting a client.
type Kicked struct {
	Node     string `json:"node"`                // the node that it was connected to; empty if there was none
	NotFound bool   `json:"not_found,omitempty"` // the client was not connected
}

// SessionPurged is the result of discarding a session's queue.
type SessionPurged struct {
	Change
	Purged int  `json:"purged_messages"`       // the number of discarded messages, counted up to 100,000
	More   bool `json:"purged_more,omitempty"` // the count reached that limit
	// The client is a member of a share group, whose messages were kept.
	JobsKept bool `json:"jobs_kept,omitempty"`
}

// SessionSelection selects the offline sessions to end.
type SessionSelection struct {
	User string `json:"user,omitempty" nonzero:""` // end only the sessions of this user; it may be absent, but not empty
	// End only sessions that have been offline for at least this duration of cluster time, such as 90m or 30d.
	// It may be absent, but not empty or 0.
	AwayFor string `json:"away_for,omitempty" nonzero:"duration"`
	DryRun  bool   `json:"dry_run,omitempty"` // report what would happen, and change nothing
}

func (q SessionSelection) AuditSubject() string { return q.User }

func (q SessionSelection) AuditDetail() string {
	words := []string{"offline"}
	if q.AwayFor != "" {
		words = append(words, "for "+q.AwayFor)
	}
	if q.DryRun {
		words = append(words, "(dry run)")
	}
	return strings.Join(words, " ")
}

// SessionsEnded is the result of ending the selected sessions. Its warnings name the share groups that end with them.
type SessionsEnded struct {
	Change
	Ended int `json:"ended"` // the number of sessions that were ended
	// The number of messages that were queued for them; a message counts once for each filter that it matches. It includes
	// the jobs of share groups that they were sent at QoS 2 and have not confirmed, which no other member may get.
	Messages int `json:"queued_messages"`
	// The number of sessions, of the user if one is given, that are connected or have not been offline for long enough.
	Kept int `json:"kept"`
}

// QueueQuery asks for a page of the messages that are queued for a session.
type QueueQuery struct {
	Client string `path:"client"`
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// QueuedMessage is a message that a session has not acknowledged.
type QueuedMessage struct {
	Position  string    `json:"position"`
	At        time.Time `json:"at"` // when the message was published
	Topic     string    `json:"topic"`
	QoS       int       `json:"qos"` // the QoS of the delivery
	Publisher string    `json:"publisher,omitempty"`
	Expires   time.Time `json:"expires,omitzero"` // when it expires; absent if it never does
	Size      int       `json:"size"`
	Payload   []byte    `json:"payload"` // the first 4 KiB of the payload
}
