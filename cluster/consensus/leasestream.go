package consensus

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"time"
)

// AcceptLease serves a peer's stream of lease requests, and then closes conn. It returns when the stream
// ends, which it also does if this node is not the leader or steps down.
func (c *Consensus) AcceptLease(peer string, conn net.Conn) {
	c.serveAsLeader(peer, conn, func(lead *leadership) error {
		g := c.granter
		push := make(chan struct{}, 1)
		responses := make(chan leaseResponse)
		ended, gone := make(chan struct{}), make(chan struct{})
		defer close(ended)
		g.mu.Lock()
		g.streams[push] = struct{}{}
		g.mu.Unlock()
		defer func() {
			g.mu.Lock()
			delete(g.streams, push)
			g.mu.Unlock()
		}()
		c.wg.Go(func() {
			defer close(gone)
			for {
				var a leaseResponse
				select {
				case <-ended:
					return
				case a = <-responses:
				case <-push:
					g.mu.Lock()
					a.Want = g.wantIndex
					g.mu.Unlock()
				}
				if err := writeJSONFrame(conn, a); err != nil {
					_ = conn.Close()
					return
				}
			}
		})
		rd := bufio.NewReader(conn)
		for {
			var r leaseRequest
			if err := readJSONFrame(conn, rd, &r); err != nil {
				return err
			}
			select {
			case responses <- g.handleRequest(lead.ctx, lead, peer, r):
			case <-gone:
				return nil
			}
		}
	})
}

// WaitApplied waits until every node that holds a lease has applied index, or until ctx ends, and returns the
// nodes that have not. It does not wait for a node whose lease expires, which serves no clients. Leader only.
func (c *Consensus) WaitApplied(ctx context.Context, index uint64) (missing []string, err error) {
	g := c.granter
	lead := c.lead.Load()
	if lead == nil {
		return nil, ErrNotLeader
	}
	g.mu.Lock()
	g.wantIndex = max(g.wantIndex, index)
	g.mu.Unlock()
	c.leaseClient.require(index)
	g.pushToStreams()
	tick := time.Tick(50 * time.Millisecond)
	for {
		g.mu.Lock()
		changed := g.changed
		g.mu.Unlock()
		if missing = g.nodesBehind(index); len(missing) == 0 {
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return missing, fmt.Errorf("wait for %d nodes: %w", len(missing), ctx.Err())
		case <-lead.ctx.Done():
			return missing, ErrNotLeader
		case <-changed:
		case <-tick:
		}
	}
}

// nodesBehind returns the lease holders, sorted, that have not reported that they have applied index.
func (g *leaseGranter) nodesBehind(index uint64) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.syncHolders()
	now := g.c.now()
	var out []string
	for node, h := range g.holders {
		switch {
		case now-h.renewedAt > g.c.cfg.Lease+g.c.cfg.leaseMargin():
		case node == g.c.cfg.Node:
			if g.c.deps.State.AppliedIndex() < index {
				out = append(out, node)
			}
		case h.applied < index:
			out = append(out, node)
		}
	}
	slices.Sort(out)
	return out
}
