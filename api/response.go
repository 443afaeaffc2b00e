package api

import "github.com/mqcluster/mqcluster/internal/fault"

// The media types of successful responses.
const (
	MediaTypeJSON   = "application/json"
	mediaTypeBytes  = "application/octet-stream"
	mediaTypeEvents = "text/event-stream"
)

// Problem is an error in the format of RFC 9457.
type Problem struct {
	Type   string `json:"type"`   // urn:mqcluster:problem: followed by the kind
	Title  string `json:"title"`  // the reason phrase of the HTTP status
	Status int    `json:"status"` // the HTTP status
	Detail string `json:"detail"` // the cause and the remedy, for people; the wording can change
	// One of: invalid, unauthenticated, denied, not_found, conflict, misdirected, too_many, internal or unavailable.
	Kind  fault.Kind `json:"kind"`
	Error string     `json:"error"` // an older name of detail
	Code  fault.Code `json:"code"`  // such as user_exists, or the kind if the error has no code of its own
	Args  fault.Args `json:"args"`  // the arguments of the code, by name
}

// Coded identifies the text beside it, for programs and translations.
type Coded = fault.Coded

// HeaderStale is in the response to a read if the node may lack recent changes. Its value is the reason.
const HeaderStale = "Mqcluster-Stale"

// TrailerError is the HTTP trailer that says why a download ended early.
const TrailerError = "Mqcluster-Error"
