// Package cluster is a node's handle on its cluster. It proposes commands to the Raft log, lists the members
// and calls RPCs on them. The packages that import it define the RPCs.
package cluster

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Timeout limits a proposal, and an RPC to one member.
const Timeout = 10 * time.Second

// These are the keys of the replicated settings that are written when a cluster is created.
const (
	SettingID   = "cluster.id"
	SettingName = "cluster.name"
)

// Log is the Raft log, as this package uses it: it accepts proposals and knows the leader.
type Log interface {
	Propose(ctx context.Context, item *logpb.Item) (fsm.Result, error)
	Submit(item *logpb.Item, done func(fsm.Result))
	Leader() (node string, ok bool)
	IsLeader() bool
}

// State is this node's copy of the replicated state.
type State interface {
	Members() []*logpb.Member
	// Reached is the highest feature level that all members had at one time.
	Reached() uint32
}

// Network carries HTTP requests between members over the mesh, the TLS port that connects the nodes.
type Network interface {
	HTTPClient(peer, proto string) *http.Client
	ServeHTTP(proto string, h http.Handler)
}

// Cluster is this node's view of the cluster. Its methods are safe for concurrent use.
type Cluster struct {
	node  string
	log   Log
	state State
	net   Network
	muxes map[string]*http.ServeMux // by mesh protocol; changed only during start-up, so it has no lock
}

// New returns the cluster handle for the node with the given ID.
func New(node string, log Log, state State, net Network) *Cluster {
	return &Cluster{node: node, log: log, state: state, net: net, muxes: map[string]*http.ServeMux{}}
}

// Node returns the ID of this node.
func (c *Cluster) Node() string { return c.node }

// Members returns the members in the replicated state, including this node, sorted by ID.
func (c *Cluster) Members() []*logpb.Member { return c.state.Members() }

// Member returns a node's record in the replicated state, or nil if it is not a member.
func (c *Cluster) Member(node string) *logpb.Member {
	for _, m := range c.state.Members() {
		if m.Node == node {
			return m
		}
	}
	return nil
}

// OtherNodes returns the IDs of all members except this node.
func (c *Cluster) OtherNodes() (nodes []string) {
	for _, m := range c.state.Members() {
		if m.Node != c.node {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// NotMemberError returns the NotFound error for a node that is not a member.
func NotMemberError(node string) error {
	return fault.MemberNotFound.New(node)
}

// Leader returns the ID of the Raft leader, if this node knows of one.
func (c *Cluster) Leader() (node string, ok bool) { return c.log.Leader() }

// IsLeader reports whether this node is the Raft leader.
func (c *Cluster) IsLeader() bool { return c.log.IsLeader() }

// Propose proposes a command to the Raft log and waits up to Timeout until this node has applied it. It
// refuses a command that needs a feature level which the cluster has not reached.
func (c *Cluster) Propose(ctx context.Context, item *logpb.Item) error {
	_, err := c.ProposeResult(ctx, item)
	return err
}

// ProposeResult is like Propose, but also returns the result of applying the command. If the state machine
// refused it, the error is a Conflict with the refusal's code, and the result's Err wraps fsm.ErrRefused.
func (c *Cluster) ProposeResult(ctx context.Context, item *logpb.Item) (fsm.Result, error) {
	if err := c.checkLevel(item); err != nil {
		return fsm.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	r, err := c.log.Propose(ctx, item)
	switch {
	case errors.Is(err, fsm.ErrRefused):
		return r, fault.As(fault.Conflict, err)
	case errors.Is(err, context.DeadlineExceeded): // The command may be in the Raft log, and commit later.
		return r, fsm.ErrUnknown
	}
	return r, err
}

// Submit is like Propose, but does not wait. It passes the result to done, which must not block.
func (c *Cluster) Submit(item *logpb.Item, done func(fsm.Result)) {
	if err := c.checkLevel(item); err != nil {
		done(fsm.Result{Err: err})
		return
	}
	c.log.Submit(item, done)
}

// checkLevel returns an error if the cluster has not reached the feature level that the command needs.
func (c *Cluster) checkLevel(item *logpb.Item) error {
	level := fsm.LevelOf(item)
	if c.state.Reached() >= level {
		return nil
	}
	for _, m := range c.state.Members() {
		if m.Level < level {
			return fault.UpgradeRequired.New("this change", level, m.Node, m.Level)
		}
	}
	return fault.Errorf(fault.Unavailable, "no change is possible until this node has loaded the cluster membership: try again")
}

// Await polls done at the given interval until it returns true. If ctx ends first, it returns ctx's error.
func Await(ctx context.Context, interval time.Duration, done func() bool) error {
	tick := time.Tick(interval)
	for !done() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick:
		}
	}
	return nil
}
