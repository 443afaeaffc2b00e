//go:build linux

package harness

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// clientGroup runs clients that reconnect by themselves, until the test ends. They use the listener without TLS, because
// handshakes would be most of their cost.
type clientGroup struct {
	t       *testing.T
	nodes   []*Node
	ctx     context.Context //nolint:containedctx // it ends the clients
	stop    func()
	running sync.WaitGroup

	mu    sync.Mutex
	conns map[*rawmqtt.Client]*Node
	// takesClients is nil without a load balancer. isCutOff keeps all clients from all nodes.
	takesClients map[*Node]bool
	isCutOff     bool
}

func newClientGroup(c *Cluster) *clientGroup {
	ctx, cancel := context.WithCancel(inprocess.Context(c.T))
	g := &clientGroup{t: c.T, nodes: slices.Clone(c.Nodes), ctx: ctx, conns: map[*rawmqtt.Client]*Node{}}
	g.stop = func() {
		cancel()
		g.setCutOff(true)
		g.running.Wait()
	}
	c.T.Cleanup(g.stop)
	return g
}

// sleep reports whether the clients are to go on after d.
func (g *clientGroup) sleep(d time.Duration) bool {
	select {
	case <-g.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// keepRunning calls run again and again, with a pause. turn counts the calls from first on.
func (g *clientGroup) keepRunning(first int, pause time.Duration, run func(turn int)) {
	g.running.Go(func() {
		for turn := first; ; turn++ {
			if run(turn); !g.sleep(pause) {
				return
			}
		}
	})
}

func (g *clientGroup) setCutOff(isCutOff bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isCutOff = isCutOff; isCutOff {
		g.closeConns(g.nodes...)
	}
}

// closeConns closes the connections to some nodes. The caller holds mu.
func (g *clientGroup) closeConns(nodes ...*Node) {
	for conn, n := range g.conns {
		if slices.Contains(nodes, n) {
			_ = conn.Close() // Its client may have closed it.
		}
	}
}

// startBalancer places the clients as deploy/haproxy/haproxy.cfg does: a node that answers two checks in a row with
// neither 200 nor 404 loses its connections.
func (g *clientGroup) startBalancer() {
	g.takesClients = map[*Node]bool{}
	for _, n := range g.nodes {
		g.running.Go(func() {
			for failures, pause := 0, time.Duration(0); g.sleep(pause); {
				code := n.HealthCode("/readyz?draining=404")
				if failures, pause = failures+1, 200*time.Millisecond; code == http.StatusOK || code == http.StatusNotFound {
					failures, pause = 0, 500*time.Millisecond
				}
				g.mu.Lock()
				if g.takesClients[n] = code == http.StatusOK; failures == 2 {
					g.closeConns(n)
				}
				g.mu.Unlock()
			}
		})
	}
	g.sleep(time.Second) // The first clients would all go to the node that is checked first.
}

// pick returns the node for a client's next attempt, or nil. The load balancer takes the one with the fewest connections.
func (g *clientGroup) pick(turn int) (best *Node) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.isCutOff:
		return nil
	case g.takesClients == nil:
		return g.nodes[turn%len(g.nodes)]
	}
	counts := map[*Node]int{}
	for _, n := range g.conns {
		counts[n]++
	}
	for i := range g.nodes { // Among equal nodes, clients that connect at the same moment take turns.
		if n := g.nodes[(turn+i)%len(g.nodes)]; g.takesClients[n] && (best == nil || counts[n] < counts[best]) {
			best = n
		}
	}
	return best
}

// session connects a client and calls serve, unless the attempt fails. It closes the connection afterwards.
func (g *clientGroup) session(turn int, o rawmqtt.Connect, serve func(*Node, *rawmqtt.Client)) {
	n := g.pick(turn)
	if n == nil {
		return
	}
	conn, err := rawmqtt.Dial(g.ctx, n.Plain, nil, o.Version)
	if err != nil {
		return
	}
	g.mu.Lock()
	g.conns[conn] = n
	isCutOff := g.isCutOff
	g.mu.Unlock()
	defer func() {
		_ = conn.Close() // The node may have closed it.
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.conns, conn)
	}()
	if o.Username, o.Password = new(User), new(Password); isCutOff {
		return
	}
	if ack, err := conn.Connect(o); err == nil && ack.Reason == 0 {
		serve(n, conn)
	}
}
