package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

const (
	healthCheckInterval = 200 * time.Millisecond
	dialTimeout         = time.Second
)

// balancer is a round-robin TCP load balancer over the ready nodes. It sends the client's address in a PROXY
// header and then only copies bytes: it does not terminate TLS, and never closes a working connection.
type balancer struct {
	listener net.Listener
	nodes    []*node

	mu           sync.Mutex
	next         int
	nodeByClient map[string]string // client address to node name

	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup
}

func listen(endpoint string) (net.Listener, error) {
	l, err := net.Listen("tcp", endpoint)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("endpoint %s is in use: stop the process that is listening on it (see ss -ltnp), or choose another with --endpoint", endpoint)
	case errors.Is(err, syscall.EACCES):
		return nil, fmt.Errorf("no permission to listen on endpoint %s: choose a port above 1023 with --endpoint", endpoint)
	case err != nil:
		return nil, fmt.Errorf("cannot listen on endpoint %s: choose another with --endpoint: %w", endpoint, err)
	}
	return l, nil
}

// openBalancer serves l, which it owns, until Close.
func openBalancer(l net.Listener, nodes []*node) *balancer {
	b := &balancer{listener: l, nodes: nodes, nodeByClient: map[string]string{}}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	for _, n := range nodes {
		b.work.Go(func() { runEvery(b.ctx, healthCheckInterval, func() { n.ready.Store(n.Ready(b.ctx)) }) })
	}
	b.work.Go(b.acceptLoop)
	return b
}

// Close closes the listener and all proxied connections. It is idempotent.
func (b *balancer) Close() error {
	b.cancel()
	_ = b.listener.Close() // fails harmlessly on a second call
	b.work.Wait()
	return nil
}

func (b *balancer) acceptLoop() {
	for {
		c, err := b.listener.Accept()
		if b.ctx.Err() != nil {
			if err == nil {
				_ = c.Close()
			}
			return
		}
		if err != nil {
			// The process is probably out of file descriptors, which is temporary.
			backoff.Sleep(b.ctx, healthCheckInterval)
			continue
		}
		b.work.Go(func() { b.serve(c) })
	}
}

// serve proxies a client to a node until both directions end. If no node is ready, it closes the connection.
func (b *balancer) serve(c net.Conn) {
	defer b.closeOnShutdown(c)()
	n, up, err := b.dial(c)
	if err != nil {
		return
	}
	defer b.closeOnShutdown(up)()
	peer := c.RemoteAddr().String()
	b.mu.Lock()
	b.nodeByClient[peer] = n.Name
	b.mu.Unlock()
	n.connections.Add(1)
	defer func() {
		n.connections.Add(-1)
		b.mu.Lock()
		delete(b.nodeByClient, peer)
		b.mu.Unlock()
	}()
	splice(c, up)
}

// dial connects to the next ready node that accepts, and sends it the PROXY header for client c.
func (b *balancer) dial(c net.Conn) (*node, net.Conn, error) {
	err := errors.New("no node is ready")
	for _, n := range b.nextReadyNodes() {
		var up net.Conn
		if up, err = b.dialNode(n, c.RemoteAddr(), c.LocalAddr()); err == nil {
			return n, up, nil
		}
		n.ready.Store(false) // until the next check
	}
	return nil, nil, err
}

// nextReadyNodes returns the ready nodes in round-robin order, and advances the starting point.
func (b *balancer) nextReadyNodes() (out []*node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	turn := b.next
	for i := range b.nodes {
		at := (turn + i) % len(b.nodes)
		if !b.nodes[at].ready.Load() {
			continue
		}
		if out = append(out, b.nodes[at]); len(out) == 1 {
			b.next = at + 1
		}
	}
	return out
}

func (b *balancer) dialNode(n *node, client, local net.Addr) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(b.ctx, dialTimeout)
	defer cancel()
	up, err := (&net.Dialer{}).DialContext(ctx, "tcp", n.Clients)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", n.Name, err)
	}
	if err := writeProxyHeader(up, client, local); err != nil {
		_ = up.Close()
		return nil, fmt.Errorf("node %s: %w", n.Name, err)
	}
	return up, nil
}

func writeProxyHeader(to net.Conn, client, endpoint net.Addr) error {
	_ = to.SetWriteDeadline(time.Now().Add(dialTimeout)) // fails only on closed connections
	defer to.SetWriteDeadline(time.Time{})
	if _, err := proxyproto.HeaderProxyFromAddrs(2, client, endpoint).WriteTo(to); err != nil {
		return fmt.Errorf("PROXY header: %w", err)
	}
	return nil
}

// nodeOf returns the name of the node that serves the client with this address, or "".
func (b *balancer) nodeOf(client string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.nodeByClient[client]
}

// closeOnShutdown closes c when the balancer is closed or release is called, whichever comes first.
func (b *balancer) closeOnShutdown(c net.Conn) (release func()) {
	stop := context.AfterFunc(b.ctx, func() { _ = c.Close() })
	return func() {
		stop()
		_ = c.Close()
	}
}

// splice copies in both directions until both end. It forwards EOF as a half-close; an error closes both.
func splice(a, b net.Conn) {
	var both sync.WaitGroup
	oneWay := func(to, from net.Conn) {
		if _, err := io.Copy(to, from); err != nil {
			_ = to.Close()
			_ = from.Close()
			return
		}
		if half, ok := to.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite() // fails if the other side is gone already
			return
		}
		_ = to.Close()
	}
	both.Go(func() { oneWay(a, b) })
	both.Go(func() { oneWay(b, a) })
	both.Wait()
}
