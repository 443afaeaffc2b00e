package api

import (
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Change is the result of a request that changes the cluster's state.
type Change struct {
	Index uint64 `json:"index"` // the Raft log index of the change; 0 if nothing had to change
	// The nodes with a lease that have not applied the change yet; each will apply it or lose its lease.
	NotApplied []string `json:"not_applied"`
	Warned
	NotFound bool `json:"not_found,omitempty"` // there was nothing to remove
	// The new password of the user, if the request had generate_password.
	GeneratedPassword string `json:"generated_password,omitempty"`
}

// Warned is the part of a response that warns of a likely mistake.
type Warned struct {
	Warnings     []string `json:"warnings,omitempty"`      // parts of the change that are unlikely to do what was intended
	WarningCodes []Coded  `json:"warning_codes,omitempty"` // the code of each warning, in the same order
}

// Warn adds warnings, with their codes.
func (w *Warned) Warn(warnings ...error) {
	w.Warnings, w.WarningCodes = append(w.Warnings, fault.Texts(warnings)...), append(w.WarningCodes, fault.CodesOf(warnings)...)
}

// Uncommitted reports whether the change added nothing to the Raft log.
func (c *Change) Uncommitted() bool { return c.Index == 0 }

// Status is the cluster as the responding node sees it.
type Status struct {
	ClusterID   string             `json:"cluster_id"`   // the unique ID of the cluster
	ClusterName string             `json:"cluster_name"` // the name of the cluster
	Node        string             `json:"node"`         // the ID of the responding node
	Version     string             `json:"version"`      // its version of mqcluster
	Leader      string             `json:"leader"`       // the ID of the leader; empty if it is unknown
	Quorum      bool               `json:"quorum"`       // there is a leader, and a majority of the voters responds
	Readiness   `json:"readiness"` // whether this node is ready for clients
	Draining    bool               `json:"draining"`
	// During a drain, one of: lead (transferring leadership), notice (waiting for load balancers), send (disconnecting
	// clients) or drained.
	DrainPhase   string `json:"drain_phase,omitempty"`
	Term         uint64 `json:"term"`         // the current Raft term
	LastIndex    uint64 `json:"last_index"`   // the index of the node's last Raft log entry
	LastTerm     uint64 `json:"last_term"`    // the term of that entry
	CommitIndex  uint64 `json:"commit_index"` // the index of the last entry known to be committed
	AppliedIndex uint64 `json:"applied_index"`
	Level        uint32 `json:"feature_level"` // the highest feature level that the node supports
	// The highest feature level that all members have supported at once. A version below it can no longer be used.
	ReachedLevel uint32   `json:"reached_feature_level,omitempty"`
	Refusing     bool     `json:"refusing_publishes"` // messages cannot be stored, because disks are nearly full
	Members      []Member `json:"members"`            // all nodes of the cluster
	Alarms       []Alarm  `json:"alarms"`             // the active alarms, worst first
	Health       Health   `json:"health"`             // the verdict on the cluster

	Connectors []connector.State `json:"connectors,omitempty"` // the connectors and their status
	// The zones whose loss would now stop the cluster. A member without a zone may be in any of them.
	CriticalZones []string `json:"critical_zones,omitempty"`
	// The floating address, as seen within the last seconds; absent if the hosts share none.
	Endpoint *FloatingAddress `json:"endpoint,omitempty"`
}

// The roles of a Member. A serving node has no vote, because there are enough voters or it is configured
// never to vote. A non-voter gets its vote when it has caught up.
const (
	RoleLeader   = "leader"
	RoleVoter    = "voter"
	RoleServing  = "serving"
	RoleNonVoter = "non-voter"
)

// Member is one node of the cluster.
type Member struct {
	Node    string `json:"node"`
	Address string `json:"address"` // its mesh address, as host and port
	// One of: leader, voter, serving (it needs no vote) or non-voter (it votes once it has caught up).
	Role        string `json:"role"`
	ServingOnly bool   `json:"serving_only,omitempty"` // it is configured never to vote
	Up          bool   `json:"up"`                     // it responded to this request
	Ready       bool   `json:"ready"`                  // it is ready for clients
	Draining    bool   `json:"draining"`
	// Set if it responds, but has left Raft because it has entries that the cluster has lost.
	LostEntries *IndexRange `json:"lost_entries,omitempty"`
	Lease       int64       `json:"lease_ms"` // the time left on its lease; -1 if it did not respond
	Applied     uint64      `json:"applied_index"`
	Clients     int         `json:"clients"`
	Version     string      `json:"version"`       // its version of mqcluster
	Level       uint32      `json:"feature_level"` // the highest feature level that it supports
	// Its free disk space, one of: ok, low or full; absent if it did not respond.
	Disk   string           `json:"disk,omitempty"`
	Closed []ClosedListener `json:"closed_listeners,omitempty"` // the MQTT listeners that are not open as configured

	Zone    string `json:"zone,omitempty"`    // its server room or availability zone
	Witness bool   `json:"witness,omitempty"` // it takes no clients and runs no connectors
	// The members that are up, but that this one could not reach at its last check.
	Unreachable []string `json:"unreachable,omitempty"`
	// It responds, but does not store in time what the leader sends, so the quorum cannot rely on it.
	Lagging bool `json:"lagging,omitempty"`
	// How long its disk takes for a synced write, if that is repeatedly slow.
	SlowSync int64 `json:"slow_sync_ms,omitempty"`
	// Why it gets no lease although it reaches the leader, one of: disk, cpu or network. It is much slower than the others.
	Excluded string `json:"excluded,omitempty"`
	// How soon its exclusion ends if it keeps up from now on.
	ReturnsIn int64 `json:"returns_in_ms,omitempty"`
	// Why it keeps its clients but takes no new ones, one of: disk, cpu or network. It is much slower than the others.
	Late   string `json:"late,omitempty"`
	TooOld bool   `json:"too_old,omitempty"` // its version is too old for the cluster, so it gets no lease
}

// Votes reports whether the member's vote counts.
func (m *Member) Votes() bool { return m.Role == RoleLeader || m.Role == RoleVoter }

// TakesPart reports whether the member responds, and stores what the leader sends.
func (m *Member) TakesPart() bool { return m.Up && m.LostEntries == nil && !m.Lagging }

// TakesClients reports whether a client can connect to the member and stay there.
func (m *Member) TakesClients() bool { return m.Up && m.Ready && !m.Draining && !m.Witness }

// IndexRange is a range of Raft log entries, including both ends.
type IndexRange struct {
	First uint64 `json:"first"` // the index of the first entry
	Last  uint64 `json:"last"`  // the index of the last entry
}

// LeaveRequest removes a member from the cluster.
type LeaveRequest struct {
	Node  string `json:"node" path:"node"` // the ID of the member; default: the node that receives the request
	Force bool   `json:"force"`            // remove the member even if it is running
	// Like force, and also rotate the CA and the keys that the nodes share.
	Compromised bool   `json:"compromised,omitempty"`
	LoseHistory bool   `json:"lose_history,omitempty"` // remove it even if it has the last copy of a history segment
	Actor       string `json:"actor,omitempty"`        // ignored in a request; nodes use it between themselves
	Via         string `json:"via,omitempty"`          // ignored in a request; nodes use it between themselves
}

func (r LeaveRequest) AuditDetail() string {
	if r.LoseHistory {
		return fmt.Sprintf("force %v, may lose history", r.Force)
	}
	return fmt.Sprintf("force %v", r.Force)
}

// Share is the result of a rebalance for one node.
type Share struct {
	Node    string `json:"node"`
	Clients int    `json:"clients"`           // the number of its clients before the rebalance
	Share   int    `json:"share"`             // the number that it should have at most
	Sent    int    `json:"sent"`              // the number that it disconnected
	Out     bool   `json:"out,omitempty"`     // the node was left out, because it is not ready
	Witness bool   `json:"witness,omitempty"` // it takes no clients
}

// Setting is a cluster setting.
type Setting struct {
	Key     string `json:"key"`     // the name of the setting, such as queue.max_age
	Value   string `json:"value"`   // the value in effect
	Default string `json:"default"` // the value that applies if it is not set
	Changed bool   `json:"changed"` // it was set explicitly, possibly to its default
	Help    string `json:"help"`    // a description of the setting

	Owner string `json:"owner,omitempty"` // the owner of the applied file that manages the setting, if any
}

// SettingChange sets a cluster setting, or resets it to its default.
type SettingChange struct {
	Key     string  `json:"key" path:"key"`     // required; the name of the setting
	Value   string  `json:"value,omitempty"`    // the new value; needed unless unset is true
	Unset   bool    `json:"unset,omitempty"`    // reset the setting to its default
	IfValue *string `json:"if_value,omitempty"` // refuse the change unless the setting still has this value
}

func (c SettingChange) AuditDetail() string {
	if c.Unset {
		return "unset"
	}
	return "to " + c.Value
}

// ClockRequest gives the target of a step of the cluster's clock.
type ClockRequest struct {
	Step bool          `json:"step,omitempty"` // ignored in a request: the route decides whether to step
	By   time.Duration `json:"by,omitempty"`   // the size of the step in nanoseconds; default: up to wall time
}

// ClockReading compares the cluster's clock with wall time, and says what a step would cause to expire.
type ClockReading struct {
	Log          time.Time `json:"log"`                  // the cluster time, by which everything expires
	Wall         time.Time `json:"wall"`                 // wall time, on which the voters' clocks agree
	Known        bool      `json:"wall_known"`           // a majority of the voters has reported its clock
	To           time.Time `json:"to"`                   // the cluster time after the step
	Sessions     int       `json:"sessions_due"`         // the number of sessions that expire by then
	Wills        int       `json:"wills_due"`            // the number of last wills that are due by then
	Messages     uint64    `json:"history_messages_due"` // the number of recorded messages that expire by then
	DeviceEvents uint64    `json:"device_events_due"`    // the number of device events that expire by then
	Stepped      bool      `json:"stepped"`              // the clock was advanced
}

// Readiness says whether a load balancer should send clients to a node. The node is ready if lease, caught_up and
// serving are all true.
type Readiness struct {
	Lease    bool     `json:"lease"`     // the node holds a lease from the leader
	CaughtUp bool     `json:"caught_up"` // it keeps up with the Raft log
	Serving  bool     `json:"serving"`   // a listener is open, the node is not draining, and no invalid certificate keeps clients out
	Draining bool     `json:"draining"`
	Reasons  []string `json:"reasons,omitempty"` // why the node is not ready
	Removed  bool     `json:"removed,omitempty"` // it is no longer a member of the cluster
	// Memory is low or the node is late, so new clients are refused. The node stays ready, because many load balancers close
	// the connections to a node that is not.
	Refusing bool     `json:"refusing_clients,omitempty"`
	Notes    []string `json:"notes,omitempty"` // what an operator should know even if the node is ready
}

// Ready reports whether the node can accept clients.
func (r Readiness) Ready() bool { return r.Lease && r.CaughtUp && r.Serving }
