package api

import "time"

// Checkup is the result of a node's diagnostic checks.
type Checkup struct {
	FilesLimit uint64 `json:"files_limit"` // the number of files that the process may open
	FilesOpen  uint64 `json:"files_open"`  // the number that it has open
	// The number that it needs at its client limit; 0 if it has none.
	FilesWanted uint64            `json:"files_wanted"`
	Now         time.Time         `json:"now"`              // the time by the node's clock
	Clocks      []PeerClock       `json:"clocks"`           // the clocks of the other nodes
	Listeners   []ListenerCheckup `json:"listeners"`        // the certificates of its TLS listeners
	History     HistoryFiles      `json:"history,omitzero"` // its history segment files
	// The number of users whose password has a slow hash, unless they are disabled or have expired.
	SlowHashes  int           `json:"slow_hashes,omitempty"`
	HashingTime time.Duration `json:"hashing_time_ns,omitempty"` // how long all nodes together need to verify them
	Advice      []Advice      `json:"advice,omitempty"`          // precautions that the cluster lacks
}

// Advice is a precaution that is missing. Unlike an alarm, it says nothing about the service at present.
type Advice struct {
	Check  string `json:"check"`  // the name of the check in mqcluster doctor
	Found  string `json:"found"`  // what is missing, in words
	Remedy string `json:"remedy"` // what to do about it
}

// PeerClock compares another node's clock with that of the responding node.
type PeerClock struct {
	Node      string        `json:"node"`
	Ahead     time.Duration `json:"ahead_ns"`        // how far it is ahead; negative if it is behind
	Uncertain time.Duration `json:"uncertain_ns"`    // the largest possible error of that figure
	Error     string        `json:"error,omitempty"` // why the clock could not be read
}

// ListenerCheckup describes the certificate that a listener presents.
type ListenerCheckup struct {
	Name     string    `json:"name"`    // the name of the listener
	Address  string    `json:"address"` // the address that it listens on
	Names    []string  `json:"names"`   // the host names and addresses in its certificate
	NotAfter time.Time `json:"not_after"`
	// Why its current files cannot be used; it keeps the certificate that it has.
	Problem string `json:"problem,omitempty"`
}

// Verification compares the data of all nodes at one Raft log index.
type Verification struct {
	Index       uint64         `json:"index"`          // the index at which the data was compared
	Nodes       []VerifiedNode `json:"nodes"`          // the result for each node
	Differences []Difference   `json:"differences"`    // the records that differ, at most a few hundred
	More        bool           `json:"more,omitempty"` // there are more differences than are listed
}

// Agree reports whether all nodes were compared, and none has a difference or a fault.
func (v Verification) Agree() bool {
	for _, n := range v.Nodes {
		if n.Error != "" || !n.Same || len(n.Faults) > 0 || n.LogDamage != "" {
			return false
		}
	}
	return len(v.Nodes) > 0 && len(v.Differences) == 0
}

// VerifiedNode is one node's result in a verification.
type VerifiedNode struct {
	Node      string   `json:"node"`
	Records   uint64   `json:"records"`              // the number of records that were hashed
	Bytes     uint64   `json:"bytes"`                // their size
	Seconds   float64  `json:"seconds"`              // how long that took
	Same      bool     `json:"same"`                 // its data is the same as that of most nodes
	Faults    []string `json:"faults,omitempty"`     // inconsistencies within its own data
	LogDamage string   `json:"log_damage,omitempty"` // a damaged part of its Raft log, which it discards by itself
	Error     string   `json:"error,omitempty"`      // why it was not compared
}

// Difference is a record that is not the same on all nodes.
type Difference struct {
	Kind  string            `json:"kind"`  // the type of the record, such as "retained message"
	Name  string            `json:"name"`  // what it belongs to, such as a topic
	Key   []byte            `json:"key"`   // its key in the store
	Nodes []string          `json:"nodes"` // the nodes that differ from the majority; all if there is none
	Sums  map[string]string `json:"sums"`  // its hash on each node that has it, by node ID
}

// Rebuild is the replacement of a node's damaged or diverged files.
type Rebuild struct {
	At         time.Time `json:"at"`         // when it began
	Reason     string    `json:"reason"`     // why it was necessary
	FromPeers  bool      `json:"from_peers"` // the node's own snapshot and Raft log were not enough
	Done       bool      `json:"done"`       // the rebuild has finished
	Quarantine string    `json:"quarantine"` // the directory on that node that holds the old files
}

// DebugRequest asks for a diagnostics file of the node's process.
type DebugRequest struct {
	What    string `json:"what" path:"what"`                  // one of: goroutines.txt, build.txt, heap.pprof or cpu.pprof
	Seconds int    `json:"seconds,omitempty" query:"seconds"` // the duration of a CPU profile, at most 60; default 5
}

// DebugFile is a diagnostics file.
type DebugFile struct {
	Gzip []byte `json:"gzip"` // the file, compressed with gzip
}
