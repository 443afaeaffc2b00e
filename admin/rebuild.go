package admin

import "time"

// Rebuild is the replacement of a node's damaged or diverged files.
type Rebuild struct {
	At     time.Time `json:"at"`
	Reason string    `json:"reason"`
	// FromPeers is false where the node's own snapshot and log were enough.
	FromPeers bool `json:"from_peers"`
	Done      bool `json:"done"`
	// Quarantine is the directory on that node that holds the old files.
	Quarantine string `json:"quarantine"`
}
