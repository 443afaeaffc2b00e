package mesh

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// A restarted pod keeps its name, which still resolves to its old address.
func TestDialFallsBackToTheSourceAddress(t *testing.T) {
	errNoHost := errors.New("no such host")
	for name, stale := range map[string]func(context.Context) error{
		"silent":  func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
		"unknown": func(context.Context) error { return errNoHost },
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, network *testNetwork) {
				a := network.open(Config{Node: "a", DialTimeout: time.Minute})
				b := network.open(Config{Node: "b"})
				network.addrs["b"] = strings.Replace(network.addrs["b"], "127.0.0.1", "b.invalid", 1)
				network.addrs["c"] = network.addrs["b"]
				waiting, direct := make(chan struct{}), a.deps.Dial
				dialled := sync.OnceFunc(func() { close(waiting) })
				a.deps.Dial = func(ctx context.Context, kind, addr string) (net.Conn, error) {
					if addr == network.addrs["b"] {
						dialled()
						return nil, stale(ctx)
					}
					return direct(ctx, kind, addr)
				}
				for _, m := range []*Mesh{a, b} {
					m.Handle(ProtoControl, echo)
					m.Start()
				}
				early := make(chan error, 1)
				go func() { early <- reach(t, a, "b") }()
				if <-waiting; name == "unknown" {
					if err := <-early; !errors.Is(err, errNoHost) {
						t.Errorf("before b has connected: %v", err)
					}
				}
				require.NoError(t, reach(t, b, "a"))
				if name == "silent" {
					if err := <-early; err != nil {
						t.Errorf("the dial that was waiting when b connected: %v", err)
					}
				}
				if err := reach(t, a, "b"); err != nil {
					t.Errorf("after b has connected: %v", err)
				}
				if name == "unknown" { // b has taken over the old address of c
					a.mu.Lock()
					a.peerIPs["c"] = "127.0.0.1"
					a.mu.Unlock()
					if err := reach(t, a, "c"); !errors.Is(err, errNoHost) {
						t.Errorf("another node at the source address: %v", err)
					}
				}
			})
		})
	}
}

// Two pods have restarted, and neither can resolve the other. A third has heard from one of them.
func TestDialUsesTheSourcesOfAnotherNode(t *testing.T) {
	virtual(t, func(t *testing.T, network *testNetwork) {
		a, b, c := network.open(Config{Node: "a"}), network.open(Config{Node: "b"}), network.open(Config{Node: "c"})
		network.addrs["b"] = strings.Replace(network.addrs["b"], "127.0.0.1", "b.invalid", 1)
		errNoHost, direct := errors.New("no such host"), a.deps.Dial
		a.deps.Dial = func(ctx context.Context, kind, addr string) (net.Conn, error) {
			if addr == network.addrs["b"] {
				return nil, errNoHost
			}
			return direct(ctx, kind, addr)
		}
		for _, m := range []*Mesh{a, b, c} {
			m.Handle(ProtoControl, echo)
			m.Start()
		}
		require.NoError(t, reach(t, b, "c"))
		a.AddPeerIPs(map[string]string{"b": "b.invalid"}) // not an IP address
		if err := reach(t, a, "b"); !errors.Is(err, errNoHost) {
			t.Fatalf("before a has the sources of c: %v", err)
		}
		a.AddPeerIPs(c.PeerIPs())
		a.AddPeerIPs(map[string]string{"b": "127.0.0.2"}) // does not replace a known source
		if err := reach(t, a, "b"); err != nil {
			t.Errorf("with the sources of c: %v", err)
		}
	})
}

// reach exchanges a byte with a peer.
func reach(t *testing.T, from *Mesh, to string) error {
	c, err := from.Dial(t.Context(), to, ProtoControl)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Write([]byte("x")); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 16))
	return err
}
