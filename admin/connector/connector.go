// Package connector has what an operator asks and is told about connectors.
package connector

import "time"

// Request makes a connector, or replaces the one of its name.
type Request struct {
	Name string `json:"name" path:"name"`
	Text string `json:"text" doc:"the connector's file, YAML or JSON"`
	// Files has what each file holds that Text names, by that name.
	Files map[string]string `json:"files,omitempty"`
	// IfAbsent leaves a connector of that name as it is.
	IfAbsent bool `json:"if_absent,omitempty"`
}

// Trial is what a node found when it logged in at a connector's target.
type Trial struct {
	Node  string `json:"node"`
	Found string `json:"found"`
}

// The states of a connector.
const (
	Running = "running"
	// Waiting: the target is away or refuses, and is tried again.
	Waiting = "waiting"
	// Starting: no node has it yet, or the first try is under way.
	Starting = "starting"
)

// Run is what the node that runs a connector knows of it.
type Run struct {
	Node  string    `json:"node,omitempty"`
	State string    `json:"state"`
	Since time.Time `json:"since,omitzero"` // in this state
	// Problem is the last error, or, while it runs, why a part of it does not.
	Problem string    `json:"problem,omitempty"`
	NextTry time.Time `json:"next_try,omitzero"`
	// Out and In count the messages since the node took the connector. Unqueued are those among Out
	// that a sink would have missed while it did not run: of QoS 0, and outside its list qos0.
	Out      int64   `json:"messages_out"`
	In       int64   `json:"messages_in"`
	Unqueued int64   `json:"unqueued"`
	Rate     float64 `json:"messages_per_s"`
}

// State is a connector, without its secrets.
type State struct {
	Name   string   `json:"name"`
	Kind   string   `json:"kind"`
	Target string   `json:"target"`
	Topics []string `json:"topics"`
	QoS0   []string `json:"qos0,omitempty"`
	Run
	Backlog      int64     `json:"backlog"`
	BacklogBytes int64     `json:"backlog_bytes"`
	Oldest       time.Time `json:"oldest,omitzero"`
	Refused      int64     `json:"refused"` // messages that are kept
}

// List is all connectors, by name.
type List struct {
	Items []State `json:"items"`
}

// RefusedQuery asks for the messages that a connector could not deliver, the oldest first.
type RefusedQuery struct {
	Name   string `path:"name"`
	Cursor string `query:"cursor" doc:"next of the page before"`
	Limit  int    `query:"limit" doc:"length of a page, 1000 at most; 100 if left out"`
}

// Refused is one of them.
type Refused struct {
	At      time.Time `json:"at"`
	Topic   string    `json:"topic"`
	Reason  string    `json:"reason"`
	Payload []byte    `json:"payload"`
}
