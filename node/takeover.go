package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// takeoverResponse holds the encoded disconnect record that Broker.EndForTakeover returned, if any.
type takeoverResponse struct {
	Release []byte `json:"release,omitempty"`
}

var errPeerUnavailable = errors.New("the node is down")

// sessionTakeover ends a client's connection on one node when the client has reconnected to another.
type sessionTakeover struct {
	n        *Node
	rpc      *cluster.RPC[broker.Takeover, takeoverResponse]
	refusals cluster.RefusedDials // nodes that refused a connection for rpc
}

// isAnyMemberDown reports whether a member is recorded as down, or has recently refused a connection.
func (t *sessionTakeover) isAnyMemberDown() bool {
	return t.refusals.Recent() != 0 || slices.ContainsFunc(t.n.store.Members(), func(m *logpb.Member) bool { return m.Incarnation == 0 })
}

// endRemote calls Broker.EndForTakeover on another node to end the client's previous connection there. It
// returns the disconnect record if that node has not committed it yet, and otherwise nil.
func (t *sessionTakeover) endRemote(ctx context.Context, node string, request broker.Takeover) (*logpb.Release, error) {
	m := t.n.cluster.Member(node)
	if m == nil || m.Incarnation == 0 || m.Incarnation == t.refusals.Recent() {
		return nil, errPeerUnavailable
	}
	got, err := t.rpc.CallNode(ctx, node, request)
	if t.refusals.Record(m.Incarnation, err); err != nil || got.Release == nil {
		return nil, err
	}
	r := new(logpb.Release)
	if err := proto.Unmarshal(got.Release, r); err != nil {
		return nil, fmt.Errorf("read how the connection ended: %w", err)
	}
	return r, nil
}

// handleRequest serves endRemote: it ends the local connection of a client that has reconnected elsewhere.
func (t *sessionTakeover) handleRequest(ctx context.Context, in broker.Takeover) (out takeoverResponse, err error) {
	r, err := t.n.broker.EndForTakeover(ctx, in)
	if err != nil || r == nil {
		return out, err
	}
	out.Release, err = proto.Marshal(r)
	return out, err
}
