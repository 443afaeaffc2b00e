//go:build linux

package e2e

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

// link is one direction between two nodes.
type link struct{ from, to string }

// links cuts and restores the links between the nodes of a cluster. A cut link carries nothing and resets nothing.
type links struct {
	cluster *Cluster
	setCut  func(l link, cut bool)
}

// Isolate cuts a node off from all others, in both directions.
func (s links) Isolate(n *Node) {
	s.set(true, func(l link) bool { return l.from == n.ID || l.to == n.ID })
}

// Cut cuts the link between two nodes in both directions.
func (s links) Cut(a, b *Node) {
	s.CutOneWay(a, b)
	s.CutOneWay(b, a)
}

// CutOneWay keeps what one node sends from reaching another.
func (s links) CutOneWay(from, to *Node) { s.setCut(link{from.ID, to.ID}, true) }

// Heal restores all links.
func (s links) Heal() { s.set(false, func(link) bool { return true }) }

func (s links) set(cut bool, selected func(link) bool) {
	for _, a := range s.cluster.Nodes {
		for _, b := range s.cluster.Nodes {
			if l := (link{a.ID, b.ID}); a != b && selected(l) {
				s.setCut(l, cut)
			}
		}
	}
}

// onNetworkOf returns ctx with the network of t.
func onNetworkOf(ctx context.Context, t *testing.T) context.Context {
	return sockets.WithStack(ctx, sockets.StackOf(inprocess.Context(t)))
}

func dialTCP(t *testing.T, address string) (net.Conn, error) {
	return sockets.DialWith(inprocess.Context(t), net.Dialer{Timeout: patience}, "tcp", address)
}

// dialFrom connects from an IP address of 127.0.0.0/8.
func dialFrom(t *testing.T, source, address string) (net.Conn, error) {
	return inprocess.DialFrom(t, netip.MustParseAddr(source), address)
}

func dialTLS(t *testing.T, address string, config *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(inprocess.Context(t), patience)
	defer cancel()
	return sockets.DialTLS(ctx, address, config)
}

// httpClient returns a client that uses config for https.
func httpClient(t *testing.T, config *tls.Config) *http.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return sockets.Dial(onNetworkOf(ctx, t), network, address)
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config, DialContext: dial, DisableKeepAlives: true}, Timeout: patience}
}

// socketClient returns a client that sends every request to the node's admin socket.
func (n *Node) socketClient() *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return sockets.Dial(onNetworkOf(ctx, n.t), "unix", n.path("admin.sock"))
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: patience}
}

// startHTTPServer starts a server that ends with the test.
func startHTTPServer(t *testing.T, handler http.Handler) *httptest.Server {
	server := inprocess.NewServer(t, handler)
	server.Start()
	t.Cleanup(server.Close)
	return server
}
