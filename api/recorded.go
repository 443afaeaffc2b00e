package api

import "time"

// RecordedQuery asks for the recorded messages that match a filter, oldest first.
type RecordedQuery struct {
	Filter string `query:"filter"` // the topic filter; default #
	// Where to start: a duration before now such as 2h, an RFC 3339 time, the offset of the previous message, or latest;
	// default: the oldest message.
	Since string `query:"since"`
	// Return only messages from before this time: a duration before now or an RFC 3339 time; default: now.
	Until string `query:"until"`
	Last  int    `query:"last"` // return only the newest N of the messages, at most 100000
	// The next or follow value from the previous page; since, until and last are then ignored.
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// RecordedPage is a page of recorded messages.
type RecordedPage struct {
	Items []RecordedMessage `json:"items"`
	// Cursor of the next page; a page that has one may be short or empty.
	Next   string `json:"next,omitempty"`
	Follow string `json:"follow,omitempty"` // on the last page: cursor for the messages that are recorded later
	Gap    bool   `json:"gap,omitempty"`    // on the last page: true if messages may be missing after the last one
	// The reason of that gap, as in the gaps of a history; absent if the messages were trimmed or the reason is unknown.
	GapReason string `json:"gap_reason,omitempty"`
}

// RecordedMessage is a message of a history.
type RecordedMessage struct {
	Time   time.Time `json:"time"`          // when the cluster accepted the message
	Offset string    `json:"offset"`        // identifies the message, as in $history topics
	Gap    bool      `json:"gap,omitempty"` // messages may be missing before this one
	// The reason of that gap, as in the gaps of a history; absent if the messages were trimmed or the reason is unknown.
	GapReason string `json:"gap_reason,omitempty"`
	Topic     string `json:"topic"`
	Payload   []byte `json:"payload"`
	QoS       int    `json:"qos"`
	Retain    bool   `json:"retain,omitempty"`
	Publisher string `json:"publisher,omitempty"`
	User      string `json:"user,omitempty"` // the user name of the publisher

	ContentType     string         `json:"content_type,omitempty"`
	ResponseTopic   string         `json:"response_topic,omitempty"`
	CorrelationData []byte         `json:"correlation_data,omitempty"`
	UserProperties  []UserProperty `json:"user_properties,omitempty"`
}

// UserProperty is an MQTT 5 user property. A name may occur more than once.
type UserProperty struct {
	Name  string `json:"name"`  // the name of the property
	Value string `json:"value"` // its value
}
