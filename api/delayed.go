package api

import "time"

// DelayedQuery asks for delayed messages.
type DelayedQuery struct {
	Filter string `query:"filter"` // a filter for the topics, without $delayed/SECONDS/; default: all topics
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// DelayedMessage is a message that waits for its due time.
type DelayedMessage struct {
	Position  string    `json:"position"` // identifies the message, to cancel it
	Due       time.Time `json:"due"`      // when it will be published
	Topic     string    `json:"topic"`    // the topic to which it will be published
	Payload   []byte    `json:"payload"`  // the first 4 KiB of the payload
	Size      int       `json:"size"`
	QoS       int       `json:"qos"`
	Retain    bool      `json:"retain,omitempty"`
	Publisher string    `json:"publisher"`
	User      string    `json:"user,omitempty"`
	Overdue   bool      `json:"overdue,omitempty"` // it has missed delayed.max_late, and waits to be published or cancelled
}

// DelayedCleared is the result of cancelling delayed messages by a filter.
type DelayedCleared struct {
	Change
	Cancelled int `json:"cancelled"` // the number of messages that still waited, and are never published
}

// DelayedPublished is the result of publishing overdue messages.
type DelayedPublished struct {
	Change
	Published int `json:"published"` // the number of messages that were published
	// The number of messages that were not: their publisher has lost access, or they have just expired or been cancelled.
	Skipped int `json:"skipped"`
}
