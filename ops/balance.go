package ops

import (
	"context"
	"errors"
	"sync"

	"github.com/mqcluster/mqcluster/api"
)

// shedRequest asks a node to disconnect a number of clients, so that they reconnect to other nodes.
type shedRequest struct {
	Clients int `json:"clients"`
}

// shedResponse has the number of clients that a node disconnected.
type shedResponse struct {
	Sent int `json:"sent"`
}

// maxShedPerCall limits the clients that one RPC disconnects, so that it ends well within cluster.Timeout.
const maxShedPerCall = 500

func (op *Operator) handleShed(ctx context.Context, r shedRequest) (shedResponse, error) {
	sent := op.Broker.ShedClients(ctx, min(r.Clients, maxShedPerCall))
	op.Logger.Info("disconnected clients to rebalance them to other nodes", "clients", sent)
	return shedResponse{sent}, nil
}

// fairShare returns the mean number of clients on the nodes that are not marked Out, rounded up.
func fairShare(nodes []api.Share) int {
	clients, in := 0, 0
	for _, s := range nodes {
		if !s.Out {
			clients += s.Clients
			in++
		}
	}
	if in == 0 {
		return 0
	}
	return (clients + in - 1) / in
}

// Balance makes every ready node disconnect the clients beyond its fair share, and waits for that. The share
// is computed only once, because a client that is reconnecting is not counted on any node.
func (op *Operator) Balance(ctx context.Context) ([]api.Share, error) {
	members := op.Store.Members()
	out := make([]api.Share, len(members))
	each := func(do func(int, *api.Share)) {
		var wg sync.WaitGroup
		for i := range out {
			wg.Go(func() { do(i, &out[i]) })
		}
		wg.Wait()
	}
	each(func(i int, s *api.Share) {
		s.Node, s.Witness = members[i].Node, members[i].Witness
		st, err := op.fetchStatus(ctx, s.Node)
		s.Clients, s.Out = st.Clients, err != nil || !st.Ready || s.Witness
	})
	limit := fairShare(out)
	errs := make([]error, len(out))
	each(func(i int, s *api.Share) {
		if !s.Out {
			s.Share = limit
			errs[i] = op.shedExcessClients(ctx, s)
		}
	})
	return out, errors.Join(errs...)
}

// shedExcessClients calls a member until it has disconnected the clients beyond s.Share, and updates s.Sent.
func (op *Operator) shedExcessClients(ctx context.Context, s *api.Share) error {
	for s.Clients-s.Sent > s.Share && ctx.Err() == nil {
		resp, err := op.shedRPC.CallNode(ctx, s.Node, shedRequest{s.Clients - s.Sent - s.Share})
		if err != nil {
			return err
		}
		if resp.Sent == 0 {
			return nil // the remaining clients have disconnected on their own
		}
		s.Sent += resp.Sent
	}
	return nil
}
