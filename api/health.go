package api

import (
	"fmt"
	"strings"
)

// HealthOK is the level of a cluster that has no alarm.
const HealthOK = "ok"

// The values of Health.Quorum.
const (
	QuorumOK       = "ok"
	QuorumElecting = "electing"
	QuorumLost     = "lost"
	QuorumCutOff   = "cut_off"
	QuorumRemoved  = "removed"
)

// Health is the verdict on the cluster, which the commands and the dashboard show as it is.
type Health struct {
	Level string `json:"level"` // the level of the worst alarm, one of: ok, notice, warning or critical
	// One of: ok, electing (enough voters respond, but none leads), lost, cut_off (only the responding node has no leader) or
	// removed (the responding node is no longer a member).
	Quorum   string `json:"quorum"`
	Voters   int    `json:"voters"`    // the number of voters
	VotersUp int    `json:"voters_up"` // how many of them respond and store what the leader sends
	// How many more voters can fail, whichever they are, while clients are still served.
	Tolerated int      `json:"tolerated_failures"`
	Missing   []string `json:"missing_voters,omitempty"` // the voters that do not count towards voters_up
}

// MissingVoters returns a phrase, such as "1 of the nodes a, b", that names the voters that must come back to restore the
// quorum. It returns "" if a majority is up.
func (h Health) MissingVoters() string {
	names := strings.Join(h.Missing, ", ")
	switch need := h.Voters/2 + 1 - h.VotersUp; {
	case need <= 0, len(h.Missing) == 0: // A node that is joining knows no voters.
		return ""
	case len(h.Missing) == 1:
		return "node " + names
	case need < len(h.Missing):
		return fmt.Sprintf("%d of the nodes %s", need, names)
	}
	return "nodes " + names
}

// StopQuery asks whether a node can be stopped now.
type StopQuery struct {
	Node    string `path:"node"`
	Level   int    `query:"level"`   // the feature level of the version with which it will start again; default: not checked
	Version string `query:"version"` // the name of that version, for the text of the check
}

// StopVerdict says whether a node can be stopped now, and whether it will start again.
type StopVerdict struct {
	Node        string      `json:"node"`
	Safe        bool        `json:"safe"`         // all checks have passed
	EndsService bool        `json:"ends_service"` // no client would be served while the node is stopped
	Checks      []StopCheck `json:"checks"`       // the checks, in a fixed order
	// The consequences of stopping it anyway, if that ends the service or the node would not start again.
	Warnings []string `json:"warnings,omitempty"`
}

// StopCheck is one condition for stopping a node.
type StopCheck struct {
	// One of: quorum without it, members up, caught up, leases, disks, lead, others serving, starts again or feature level.
	Check  string `json:"check"`
	OK     bool   `json:"ok"`               // the condition holds
	Found  string `json:"found"`            // the state, in words
	Remedy string `json:"remedy,omitempty"` // what to do if it does not hold
}

// RunbookQuery asks for a section of the runbook.
type RunbookQuery struct {
	Name     string `path:"name"`      // the kind of an alarm, the name of a Prometheus alert, or the anchor of a section
	Language string `query:"language"` // one of: en (the default) or zh
}

// RunbookSection says what to do about an alarm.
type RunbookSection struct {
	Title    string `json:"title"`    // its heading, without the names of the alarms
	Markdown string `json:"markdown"` // its text
}
