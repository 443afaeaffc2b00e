// Package selfcheck compares a node with the others: the Raft log entries that it applied, continuously, and
// its whole state periodically. If it differs from the quorum, package bootstrap rebuilds it.
package selfcheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// PollInterval is how often the node calls CheckEntries and CheckState.
const PollInterval = 2 * time.Second

// State is the replicated state of this node.
type State interface {
	AppliedIndex() uint64
	EntryDigest(index uint64) (sum uint64, known bool)
}

// Log is the Raft log of this node. See consensus.Consensus.
type Log interface {
	CommittedTerms() consensus.TermHistory
	StopIfContradicted(theirs consensus.TermHistory) bool
}

// Deps has the node's components and callbacks that a Checker needs.
type Deps struct {
	Cluster *cluster.Cluster
	State   State
	Log     Log
	// StoreID identifies this node's data directory. Servers returns the Raft configuration.
	StoreID string
	Servers func() []consensus.Server
	// HashStates has all nodes hash their state at one log index, and returns the sums by node.
	HashStates func(context.Context) (index uint64, sums map[string]string, err error)
	// Interval returns the time between two checks of the state, or 0 if they are disabled.
	Interval func() time.Duration
	// File is the path at which the result of the last state check is saved across restarts.
	File string
	// Rebuild stops this node and has it rebuilt from its peers. It need not return.
	Rebuild func(reason string)
	Logger  *slog.Logger
}

// Checker detects whether this node has diverged from the quorum, and serves the checks of other nodes.
type Checker struct {
	deps       Deps
	replica    string
	started    time.Time
	entriesRPC *cluster.RPC[uint64, entriesResponse]
	termsRPC   *cluster.RPC[cluster.None, consensus.TermHistory]
	statesRPC  *cluster.RPC[stateResult, cluster.None]

	nextIndex       uint64 // the index that CheckEntries compares next; nothing else uses it
	entriesChecked  atomic.Uint64
	entriesDisputed atomic.Bool
	stateRequested  atomic.Bool

	mu   sync.Mutex
	last lastCheck
}

// Open creates a Checker and registers its RPCs. It must be called before the mesh is started.
func Open(d Deps) *Checker {
	c := &Checker{deps: d, replica: replicaID(d.Cluster.Node(), d.StoreID), started: time.Now(), last: readLastCheck(d.File)}
	c.entriesRPC = cluster.Serve(d.Cluster, "/v1/selfcheck/entries", c.handleEntryDigest)
	c.termsRPC = cluster.Serve(d.Cluster, "/v1/selfcheck/terms", func(context.Context, cluster.None) (consensus.TermHistory, error) {
		return d.Log.CommittedTerms(), nil
	})
	c.statesRPC = cluster.Serve(d.Cluster, "/v1/selfcheck/states", c.handleStateResult)
	return c
}

// Status is what the checks have found on this node.
type Status struct {
	// EntriesChecked is the Raft log index up to which a quorum has applied the same entries.
	EntriesChecked uint64
	// StateChecked is when a quorum last had the same state, or zero if that was never confirmed.
	StateChecked time.Time
	// Disputed is set if this node differs from another one, and no quorum decides which is right.
	Disputed bool
}

// Status returns the results of the latest checks. It may be called from any goroutine.
func (c *Checker) Status() Status {
	s := c.lastStateCheck()
	return Status{EntriesChecked: c.entriesChecked.Load(), StateChecked: s.Confirmed, Disputed: s.Disputed || c.entriesDisputed.Load()}
}

// entriesResponse has a node's store ID, and its digest of the entries applied up to the requested index.
type entriesResponse struct {
	Store string `json:"store"`
	Sum   string `json:"sum,omitempty"` // empty if the node has no digest for that index
}

func (c *Checker) handleEntryDigest(_ context.Context, index uint64) (entriesResponse, error) {
	a := entriesResponse{Store: c.deps.StoreID}
	if sum, known := c.deps.State.EntryDigest(index); known {
		a.Sum = strconv.FormatUint(sum, 16)
	}
	return a, nil
}

// CheckEntries compares the nodes' digests of applied entries, and has this node rebuilt if it is outvoted.
// It uses this node's applied index from the previous call, which the others have reached by now.
func (c *Checker) CheckEntries(ctx context.Context) {
	index := c.nextIndex
	c.nextIndex = c.deps.State.AppliedIndex()
	if _, known := c.deps.State.EntryDigest(index); !known || index == c.entriesChecked.Load() {
		return
	}
	found := digests{}
	for _, a := range c.entriesRPC.CallAll(ctx, index) {
		if a.Err == nil {
			found[replicaID(a.Node, a.Out.Store)] = a.Out.Sum
		}
	}
	switch found.verdictFor(c.replica, c.deps.Servers()) {
	case confirmed:
		c.entriesChecked.Store(index)
		c.entriesDisputed.Store(false)
	case disputed:
		c.entriesDisputed.Store(true)
	case outvoted:
		c.rebuildUnlessEntriesLost(ctx, fmt.Sprintf("the log entries that it applied up to index %d differ from the quorum's", index))
	}
}

// rebuildUnlessEntriesLost rebuilds this outvoted node, or stops it if the others have lost committed entries.
// Raft does not notice that loss if they have elected a second leader for the same term.
func (c *Checker) rebuildUnlessEntriesLost(ctx context.Context, reason string) {
	responded := false
	for _, a := range c.termsRPC.CallAll(ctx, cluster.None{}) {
		if c.deps.Log.StopIfContradicted(a.Out) {
			return
		}
		responded = responded || a.Node != c.deps.Cluster.Node() && !errors.Is(a.Err, cluster.ErrNoResponse)
	}
	if responded { // otherwise the next check decides
		c.deps.Rebuild(reason)
	}
}

// digests maps each replicaID to the node's hash at one Raft log index. It is empty or absent if unknown.
type digests map[string]string

// replicaID combines a node and its store ID, so that a rebuilt node is not judged by its previous data.
func replicaID(node, store string) string { return node + "/" + store }

// verdict is the outcome for one node of comparing its digest with the others'.
type verdict int

const (
	undecided verdict = iota // too few nodes responded, and those agree
	confirmed                // a quorum of the voters has the same digest
	outvoted                 // a quorum of the voters agrees on another digest
	disputed                 // nodes differ, and no quorum agrees
)

// verdictFor compares a replica's digest with the others. Voters that sent none count against a quorum.
func (d digests) verdictFor(replica string, servers []consensus.Server) verdict {
	own := d[replica]
	if own == "" {
		return undecided
	}
	voters, votes, differ := 0, map[string]int{}, false
	for _, s := range servers {
		sum := d[replicaID(s.Node, s.Store)]
		differ = differ || sum != "" && sum != own
		if s.Voter {
			voters++
			votes[sum]++
		}
	}
	delete(votes, "")
	for sum, n := range votes {
		switch {
		case n <= voters/2:
		case sum == own:
			return confirmed
		default:
			return outvoted
		}
	}
	if differ {
		return disputed
	}
	return undecided
}

const (
	// startupDelay keeps a check, which reads the whole state, from competing with reconnects after a restart.
	startupDelay = 10 * time.Minute
	// retryDelay is how soon a check is repeated if it did not confirm every node that responded.
	retryDelay = time.Hour
)

// lastCheck has the time and result of the last state check. Every node saves it, in case it becomes leader.
type lastCheck struct {
	Attempted time.Time `json:"attempted"`
	Retry     bool      `json:"retry,omitempty"`
	Confirmed time.Time `json:"confirmed,omitzero"`
	Disputed  bool      `json:"disputed,omitempty"`
}

// readLastCheck returns the zero value for a missing or damaged file, which makes the next check due.
func readLastCheck(path string) (s lastCheck) {
	data, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(data, &s) != nil {
		return lastCheck{}
	}
	return s
}

func (c *Checker) lastStateCheck() lastCheck {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// recordAttempt saves the time of a state check, its verdict on this node, and whether to retry it early.
func (c *Checker) recordAttempt(v verdict, retry bool) {
	c.mu.Lock()
	s := &c.last
	s.Attempted, s.Retry = time.Now().Round(0), retry // without the monotonic reading, as after a restart
	switch v {
	case confirmed:
		s.Confirmed, s.Disputed = s.Attempted, false
	case disputed:
		s.Disputed = true
	}
	data, err := json.Marshal(s)
	c.mu.Unlock()
	if err == nil {
		err = atomicfile.Write(c.deps.File, 0o600, data)
	}
	if err != nil {
		c.deps.Logger.Warn("failed to save the time of the state check", "err", err)
	}
}

// ReportVerification takes the outcome of an operator's verify. If it found a difference, or the last check
// was disputed, a state check follows at once, to repair the difference or end the alarm.
func (c *Checker) ReportVerification(differ bool) {
	if differ || c.lastStateCheck().Disputed {
		c.stateRequested.Store(true)
	}
}

func (c *Checker) isStateCheckDue() bool {
	interval, s := c.deps.Interval(), c.lastStateCheck()
	if interval == 0 {
		return false
	}
	if c.stateRequested.Swap(false) {
		return true
	}
	if s.Retry {
		interval = min(interval, retryDelay)
	}
	// Abs keeps a clock that was once far ahead from postponing the checks.
	return c.deps.Cluster.IsLeader() && time.Since(c.started) >= min(interval, startupDelay) && time.Since(s.Attempted).Abs() >= interval
}

// stateResult has all nodes' state hashes at one Raft log index. It is sent to every node after a check.
type stateResult struct {
	Index uint64  `json:"index"`
	Sums  digests `json:"sums"`
}

// CheckState compares the states of all nodes if that is due, and blocks until it is done.
func (c *Checker) CheckState(ctx context.Context) {
	if !c.isStateCheckDue() {
		return
	}
	c.recordAttempt(undecided, true) // beforehand, because reading a damaged state ends the process
	servers := c.deps.Servers()
	index, sums, err := c.deps.HashStates(ctx)
	if err != nil {
		if ctx.Err() == nil {
			c.deps.Logger.Warn("the scheduled state check failed and will be repeated", "err", err)
		}
		return
	}
	result := stateResult{Index: index, Sums: digests{}}
	for _, s := range servers {
		if sum := sums[s.Node]; sum != "" {
			result.Sums[replicaID(s.Node, s.Store)] = sum
		}
	}
	// This node comes last, because an outvoted node stops at once. For the same reason a call may get no
	// response. A node that misses the result receives that of the repeated check.
	for _, node := range append(c.deps.Cluster.OtherNodes(), c.deps.Cluster.Node()) {
		_, _ = c.statesRPC.CallMember(ctx, node, result)
	}
}

// handleStateResult records the verdict of a state check on this node, and has it rebuilt if it is outvoted.
func (c *Checker) handleStateResult(ctx context.Context, r stateResult) (cluster.None, error) {
	servers, retry := c.deps.Servers(), len(r.Sums) == 0
	for replica := range r.Sums {
		retry = retry || r.Sums.verdictFor(replica, servers) != confirmed
	}
	v := r.Sums.verdictFor(c.replica, servers)
	c.recordAttempt(v, retry)
	if v == outvoted {
		c.rebuildUnlessEntriesLost(ctx, fmt.Sprintf("its state at log index %d differs from the quorum's", r.Index))
	}
	return cluster.None{}, nil
}
