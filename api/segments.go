package api

import (
	"slices"
	"time"
)

// HistoryFiles is the state of one node's history segment files.
type HistoryFiles struct {
	Segments      int       `json:"segments"`                // the number of intact files
	Bytes         int64     `json:"bytes"`                   // their size
	Missing       int       `json:"missing,omitempty"`       // the number of segments that it is fetching
	MissingSince  time.Time `json:"missing_since,omitzero"`  // when the first of them was found missing
	NoSpace       int       `json:"no_space,omitempty"`      // the number of segments that do not fit on its disk
	EvictedAt     time.Time `json:"evicted_at,omitzero"`     // when it last deleted a segment to free space
	DamagedAt     time.Time `json:"damaged_at,omitzero"`     // when it last found a damaged file
	GapAt         time.Time `json:"gap_at,omitzero"`         // when it last saw the cluster give up records
	UnsealedSince time.Time `json:"unsealed_since,omitzero"` // when the oldest unsealed segment was closed
	WriteError    string    `json:"write_error,omitempty"`   // why it could not write its last segment
}

// HistoryVerification is the result of reading every segment file on every node.
type HistoryVerification struct {
	Nodes []VerifiedSegments `json:"nodes"` // the result for each node
}

// Intact reports whether every node was checked, and had every segment that fits on its disk.
func (v HistoryVerification) Intact() bool {
	return !slices.ContainsFunc(v.Nodes, func(n VerifiedSegments) bool { return n.Error != "" || len(n.Damaged) > 0 || n.Missing > 0 })
}

// VerifiedSegments is the result of checking one node's segment files.
type VerifiedSegments struct {
	Node     string   `json:"node"`
	Segments int      `json:"segments"`        // the number of files that match their recorded digest
	Records  uint64   `json:"records"`         // the number of records in them
	Bytes    int64    `json:"bytes"`           // their size
	Seconds  float64  `json:"seconds"`         // how long the check took
	Damaged  []string `json:"damaged"`         // the files that do not match, which the node fetches again
	Missing  int      `json:"missing"`         // the number of segments that it has not fetched yet
	NoSpace  int      `json:"no_space"`        // the number of segments that do not fit on its disk
	Error    string   `json:"error,omitempty"` // why the node was not checked completely
}
