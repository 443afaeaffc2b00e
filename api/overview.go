package api

import "time"

// Overview is the cluster's status with the figures of each node.
type Overview struct {
	Status
	At     time.Time    `json:"at"`     // when it was collected
	Nodes  []NodeReport `json:"nodes"`  // the figures of each member
	Counts Counts       `json:"counts"` // the totals of the cluster

	Tenants int `json:"tenants,omitempty"` // the number of tenants
}

// Counts are sizes of the replicated state.
type Counts struct {
	Sessions      int   `json:"sessions"`        // the number of sessions, including those of connectors and imports
	Connected     int   `json:"connected"`       // the number of those that have a connection
	Subscriptions int   `json:"subscriptions"`   // the number of stored subscriptions
	Stored        int64 `json:"stored_messages"` // the number of queued messages, each counted once
	StoredBytes   int64 `json:"stored_bytes"`    // their size

	Clients        int `json:"clients"`         // the number of connected clients, without connectors and imports
	ClientSessions int `json:"client_sessions"` // the number of sessions, without those of connectors and imports
}

// NodeReport is a member with the figures that it reports. They are zero if it is not up.
type NodeReport struct {
	Member
	// The number of Raft log entries that it is behind the foremost member.
	Lag       uint64    `json:"lag"`
	Uptime    int64     `json:"uptime_s"`            // how long its process has been running
	CertUntil time.Time `json:"cert_until,omitzero"` // when its certificate expires, if it responded
	Counters  Counters  `json:"counters"`            // its traffic counters
	// Which clients it refuses because its memory is low, in words.
	Refusing   string `json:"refusing_clients,omitempty"`
	Connectors int    `json:"connectors,omitempty"` // how many of its clients are connectors
	Capacity
}

// Capacity is a node's disk space and memory. An absent value is unknown.
type Capacity struct {
	DiskFree    uint64 `json:"disk_free_bytes,omitempty"`    // the free space on its disk
	DiskSize    uint64 `json:"disk_size_bytes,omitempty"`    // the size of that disk
	MemoryUsed  uint64 `json:"memory_used_bytes,omitempty"`  // the memory that the node uses
	MemoryLimit uint64 `json:"memory_limit_bytes,omitempty"` // the memory that it may use
}

// Counters are totals since a node's process started, except for connected and subscriptions.
type Counters struct {
	In            int64 `json:"messages_in"`   // messages received from clients
	Out           int64 `json:"messages_out"`  // messages sent to clients
	BytesIn       int64 `json:"bytes_in"`      // bytes received from clients
	BytesOut      int64 `json:"bytes_out"`     // bytes sent to clients
	Dropped       int64 `json:"dropped"`       // messages that were dropped
	Connects      int64 `json:"connects"`      // connections that were accepted
	Refused       int64 `json:"refused"`       // connections that were refused
	Connected     int64 `json:"connected"`     // the current number of clients
	Subscriptions int64 `json:"subscriptions"` // the current number of subscriptions
}

// History is the recent traffic of each node.
type History struct {
	Step  int64         `json:"step_ms"` // the interval that each sample covers
	Nodes []NodeHistory `json:"nodes"`   // the nodes that responded
}

// NodeHistory is the recent traffic of one node.
type NodeHistory struct {
	Node    string   `json:"node"`
	Samples []Sample `json:"samples"` // the samples, oldest first
}

// Sample is the traffic of a node during one interval.
type Sample struct {
	Age       int64 `json:"age_ms"`    // how long ago the interval ended
	In        int64 `json:"in"`        // messages received from clients
	Out       int64 `json:"out"`       // messages sent to clients
	BytesIn   int64 `json:"bytes_in"`  // bytes received from clients
	BytesOut  int64 `json:"bytes_out"` // bytes sent to clients
	Dropped   int64 `json:"dropped"`   // messages that were dropped
	Connected int64 `json:"connected"` // the number of clients at the end of the interval
}

// Top has the activity counters of all nodes.
type Top struct {
	Nodes []TopNode `json:"nodes"` // the counters of each member
}

// TopNode has the counters of one node since it started.
type TopNode struct {
	Node     string           `json:"node"`
	Role     string           `json:"role"` // one of: leader, voter, serving or non-voter
	Error    string           `json:"error,omitempty"`
	At       time.Time        `json:"at"`      // when they were read, by the node's clock
	Started  time.Time        `json:"started"` // when the node started
	Clients  int              `json:"clients"`
	Applied  uint64           `json:"applied_index"`
	Memory   uint64           `json:"memory_bytes"` // the memory that its process uses
	In       int64            `json:"messages_in"`  // messages received from clients
	Out      int64            `json:"messages_out"` // messages sent to clients
	Dropped  int64            `json:"dropped"`      // messages that a client did not get
	ByClient map[string]int64 `json:"by_client"`    // estimated messages of the busiest publishers, by client ID
	ByTopic  map[string]int64 `json:"by_topic"`     // estimated messages of the busiest topics, by topic
}

// RouteQuery asks for routes.
type RouteQuery struct {
	Search string `query:"q"`    // return only filters that contain this text
	Node   string `query:"node"` // return only filters that this node subscribes to
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// Route is a topic filter for which nodes receive QoS 0 messages.
type Route struct {
	Filter string   `json:"filter"`
	Nodes  []string `json:"nodes"` // the IDs of the nodes that have subscribers for it
}

// TrendQuery asks for the cluster's load over a period that ends now.
type TrendQuery struct {
	Range string `query:"range"` // the period, one of: 10m, 1h (the default), 24h or 7d
}

// Trends is the load of the whole cluster over time.
type Trends struct {
	From   time.Time    `json:"from"`   // the start of the period
	To     time.Time    `json:"to"`     // the end of the period
	Step   int64        `json:"step_s"` // the interval that each point covers
	Points []TrendPoint `json:"points"` // the finished intervals, oldest first; those without a quorum are absent
}

// TrendPoint describes one interval. Rates are averages per second. The other figures are the worst
// that was seen, so that a short outage stays visible in a long period.
type TrendPoint struct {
	At       time.Time `json:"at"`           // start of the interval
	In       float64   `json:"messages_in"`  // messages received per second
	Out      float64   `json:"messages_out"` // messages sent per second
	BytesIn  float64   `json:"bytes_in"`     // bytes received per second
	BytesOut float64   `json:"bytes_out"`    // bytes sent per second
	Dropped  float64   `json:"dropped"`      // messages dropped per second
	Connects float64   `json:"connects"`     // connections accepted per second
	Refused  float64   `json:"refused"`      // connections refused per second
	Clients  int64     `json:"clients"`      // lowest number of connected clients
	Offline  int64     `json:"offline"`      // highest number of offline devices
	Queued   int64     `json:"queued"`       // highest number of queued messages
}
