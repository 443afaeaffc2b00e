package connector

import (
	"encoding/json"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// TrialRequest asks for a dry run of a connector.
type TrialRequest struct {
	Name string `json:"name" path:"name"` // the name of the connector
	Request
	Sample *Sample `json:"sample,omitempty"` // a sample message to run through the mapping and the target of a sink
	// Instead of a sample, wait this long for a published message; at most 300.
	LiveSeconds int  `json:"live_s,omitempty"`
	Send        bool `json:"send,omitempty"` // actually send the message to a webhook or to Kafka; this cannot be undone
	// The text is an edit of the existing connector, as for its definition: (stored) keeps a secret.
	Edit bool `json:"edit,omitempty"`
	// Report a failure of the target in problem, and not as an error, even without a message.
	Report bool `json:"report,omitempty"`
}

// The limits of a dry run.
const (
	MaxSample      = 4 << 20 // bytes of a payload
	MaxLiveSeconds = 300
)

// Sample is the message of a dry run.
type Sample struct {
	Topic       string `json:"topic"`
	Payload     []byte `json:"payload,omitempty"`
	Client      string `json:"client,omitempty"` // the client ID of the publisher
	ContentType string `json:"content_type,omitempty"`
	// User properties, each a pair of a name and a value, and never an integer.
	Properties [][2]string `json:"properties,omitempty"`
	// Sparkplug B: payload of the birth message that preceded this data message.
	Birth []byte `json:"birth,omitempty"`
}

// Trial is the result of a connector's dry run.
type Trial struct {
	Node  string `json:"node"`            // the node that ran it
	Found string `json:"found"`           // what the node found at the target, in words
	Loses string `json:"loses,omitempty"` // the messages that the edit would lose; if set, the edit requires force
	// Parts of the definition that are unlikely to do what was intended.
	Warnings []string `json:"warnings,omitempty"`

	Sample   *Sample `json:"sample,omitempty"`   // the message that was tried, if one was requested
	Filtered bool    `json:"filtered,omitempty"` // the mapping filtered that message out
	// The first rows of the mapping, each an object and never a string.
	Rows       []json.RawMessage `json:"rows,omitempty"`
	RowCount   int               `json:"row_count,omitempty"`         // the number of all rows
	Unreadable []Unreadable      `json:"unreadable,omitempty"`        // the values that the mapping could not read
	Transient  int               `json:"transient_metrics,omitempty"` // transient Sparkplug metrics, which give no row
	// The first rows that the target stored before the rollback, or the first requests or records.
	Written  []string `json:"written,omitempty"`
	Rejected string   `json:"rejected,omitempty"` // why the message would be refused
	Problem  string   `json:"problem,omitempty"`  // why the connector would not run
	Cause

	FoundCodes   []fault.Coded `json:"found_codes,omitempty"`   // the code of each clause of found
	WarningCodes []fault.Coded `json:"warning_codes,omitempty"` // the code of each warning
	RejectedCode fault.Coded   `json:"rejected_code,omitzero"`  // the code of rejected
	ProblemCode  fault.Coded   `json:"problem_code,omitzero"`   // the code of the problem
}

// Unreadable counts the values of one field that a mapping could not read, and describes the last.
type Unreadable struct {
	Field   string    `json:"field"`             // the name of the field
	Count   int64     `json:"count"`             // the number of unreadable values
	Reason  string    `json:"reason"`            // why the last one could not be read
	Example string    `json:"example,omitempty"` // that value, quoted and truncated; absent if it was missing
	Topic   string    `json:"topic"`             // the topic of its message
	At      time.Time `json:"at"`                // when it was encountered

	ReasonCode fault.Coded `json:"reason_code,omitzero"` // the code of the reason
}
