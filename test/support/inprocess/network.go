package inprocess

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// The functions of this file also work outside a Bubble, where they use the real network.

// Context is t.Context. In a Bubble, package sockets opens its connections on ClientHost.
func Context(t testing.TB) context.Context {
	if b := Of(t); b != nil {
		return sockets.WithStack(t.Context(), b.client)
	}
	return t.Context()
}

// FreeAddress returns an address of the memory network that nobody has.
func (b *Bubble) FreeAddress() string {
	return fmt.Sprintf("127.0.0.1:%d", firstPort+b.lastPort.Add(1))
}

// DialFrom connects from an IP address of 127.0.0.0/8, in a Bubble or on the real network.
func DialFrom(t testing.TB, source netip.Addr, address string) (net.Conn, error) {
	ctx := t.Context()
	if b := Of(t); b != nil {
		host := b.Network.NewHost(ClientHost)
		host.Source = source
		ctx = sockets.WithStack(ctx, host)
	}
	dialer := net.Dialer{Timeout: time.Minute, LocalAddr: &net.TCPAddr{IP: source.AsSlice()}}
	return sockets.DialWith(ctx, dialer, "tcp", address)
}

// Listen returns a TCP listener at a free address that the test's nodes can reach. It is closed with the test.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	address := "127.0.0.1:0"
	if b := Of(t); b != nil {
		address = b.FreeAddress()
	}
	l, err := sockets.Listen(Context(t), net.ListenConfig{}, "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// NewServer is httptest.NewUnstartedServer, at an address that the test's nodes can reach.
func NewServer(t testing.TB, handler http.Handler) *httptest.Server {
	t.Helper()
	return &httptest.Server{Listener: Listen(t), Config: &http.Server{Handler: handler}}
}
