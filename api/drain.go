package api

import (
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// The phases of a drain, in their order.
const (
	DrainLead    = "lead"    // leadership is transferred
	DrainNotice  = "notice"  // the node reports not ready, and serves for drain.delay
	DrainSend    = "send"    // clients are disconnected
	DrainDrained = "drained" // they have gone, or the timeout has passed
)

// DrainRequest starts or ends a drain of the node that receives it.
type DrainRequest struct {
	// The time for disconnecting the clients, after the leadership transfer and drain.delay; default: drain.timeout. With
	// a rate, it counts from the last disconnect.
	Timeout time.Duration `json:"timeout_ns"`
	Off     bool          `json:"off"`            // end the drain, and accept clients again
	Rate    int           `json:"rate,omitempty"` // clients to disconnect per second; default: spread over the timeout
	Stop    bool          `json:"stop,omitempty"` // stop the node afterwards, if no client is left
}

func (r DrainRequest) AuditDetail() string { return fmt.Sprintf("off %v, stop %v", r.Off, r.Stop) }

// DrainResult is the result of a drain.
type DrainResult struct {
	Sent     int      `json:"sent"`                // the number of clients that were disconnected
	Left     int      `json:"left"`                // the number that are still connected
	Leader   string   `json:"leader"`              // the ID of the leader afterwards; empty if it is unknown
	Stopped  bool     `json:"stopped,omitempty"`   // the node is stopping
	NotReady []string `json:"not_ready,omitempty"` // with off: why the node still serves no clients
	Warnings []string `json:"warnings,omitempty"`  // with stop: as in the response of /v1/nodes/{node}/stop
}

// DrainHow sets the pace of a drain.
type DrainHow struct {
	Node    string `json:"-" path:"node"`
	Rate    int    `json:"rate,omitempty"`      // clients to disconnect per second; default: spread over the timeout
	Timeout int    `json:"timeout_s,omitempty"` // the time for disconnecting them; default: drain.timeout
}

func (h DrainHow) AuditDetail() string {
	return fmt.Sprintf("%d clients a second, within %d s", h.Rate, h.Timeout)
}

func (h DrainHow) Validate() error {
	if h.Rate < 0 || h.Timeout < 0 {
		return fault.Errorf(fault.Invalid, "rate and timeout_s must not be negative")
	}
	return nil
}

// DrainEnd names the node to return to service.
type DrainEnd struct {
	Node string `json:"-" path:"node"`
}

func (DrainEnd) AuditDetail() string { return DrainRequest{Off: true}.AuditDetail() }

// DrainPlan describes the effect of draining a node.
type DrainPlan struct {
	Node     string      `json:"node"`
	Draining bool        `json:"draining"`
	Clients  int         `json:"clients"`
	Leads    bool        `json:"leads"`     // the node is the leader, and first transfers leadership
	Others   []ClientsOf `json:"others"`    // the other ready nodes, which will receive its clients
	Timeout  int         `json:"timeout_s"` // the configured drain.timeout
	Warnings []string    `json:"warnings"`  // reasons not to drain the node
	// The code of each warning, in the same order.
	WarningCodes []Coded `json:"warning_codes,omitempty"`
}

// ClientsOf is the number of clients of a node.
type ClientsOf struct {
	Node    string `json:"node"`
	Clients int    `json:"clients"`
}
