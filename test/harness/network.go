//go:build linux

package harness

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// The functions of this file use the test's network: the one in memory under inprocess.Test, and otherwise the real one.

// Link is one direction between two nodes.
type Link struct{ From, To string }

// Links cuts and restores the links between the nodes of a cluster. A cut link carries nothing and resets nothing.
type Links struct {
	cluster *Cluster
	setCut  func(l Link, cut bool)
}

// Isolate cuts a node off from all others, in both directions.
func (s Links) Isolate(n *Node) {
	s.set(true, func(l Link) bool { return l.From == n.ID || l.To == n.ID })
}

// Cut cuts the link between two nodes in both directions.
func (s Links) Cut(a, b *Node) {
	s.CutOneWay(a, b)
	s.CutOneWay(b, a)
}

// CutOneWay keeps what one node sends from reaching another.
func (s Links) CutOneWay(from, to *Node) { s.setCut(Link{from.ID, to.ID}, true) }

// Heal restores all links.
func (s Links) Heal() { s.set(false, func(Link) bool { return true }) }

func (s Links) set(cut bool, selected func(Link) bool) {
	for _, a := range s.cluster.Nodes {
		for _, b := range s.cluster.Nodes {
			if l := (Link{a.ID, b.ID}); a != b && selected(l) {
				s.setCut(l, cut)
			}
		}
	}
}

// onNetworkOf returns ctx with the network of t.
func onNetworkOf(ctx context.Context, t *testing.T) context.Context {
	return sockets.WithStack(ctx, sockets.StackOf(inprocess.Context(t)))
}

func DialTCP(t *testing.T, address string) (net.Conn, error) {
	return sockets.DialWith(inprocess.Context(t), net.Dialer{Timeout: Patience}, "tcp", address)
}

// DialFrom connects from an IP address of 127.0.0.0/8.
func DialFrom(t *testing.T, source, address string) (net.Conn, error) {
	return inprocess.DialFrom(t, netip.MustParseAddr(source), address)
}

func DialTLS(t *testing.T, address string, config *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(inprocess.Context(t), Patience)
	defer cancel()
	return sockets.DialTLS(ctx, address, config)
}

// HTTPClient returns a client that uses config for https.
func HTTPClient(t *testing.T, config *tls.Config) *http.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return sockets.Dial(onNetworkOf(ctx, t), network, address)
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config, DialContext: dial, DisableKeepAlives: true}, Timeout: Patience}
}

// SocketClient returns a client that sends every request to the node's admin socket.
func (n *Node) SocketClient() *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return sockets.Dial(onNetworkOf(ctx, n.T), "unix", n.Path("admin.sock"))
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: Patience}
}

// StartHTTPServer starts a server that ends with the test.
func StartHTTPServer(t *testing.T, handler http.Handler) *httptest.Server {
	server := inprocess.NewServer(t, handler)
	server.Start()
	t.Cleanup(server.Close)
	return server
}
