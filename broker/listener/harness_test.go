package listener

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// harness is a listener whose Serve echoes and tells what it was given.
type harness struct {
	*Listener
	reg      *prometheus.Registry
	budget   *Budget
	problems *problems.Registry
	infos    chan Info
	serve    func(ctx context.Context, c net.Conn, info Info)
	network  *memnet.Network // nil: that of the machine
	greets   bool            // serve is over before the connection has a goroutine of its own
}

func networks(all ...string) (out []netip.Prefix) {
	for _, n := range all {
		out = append(out, netip.MustParsePrefix(n))
	}
	return out
}

// open opens a listener on a free port. edit may change what it is given.
func open(t *testing.T, cfg Config, edit func(h *harness, d *Deps)) *harness {
	t.Helper()
	h := &harness{reg: prometheus.NewRegistry(), budget: NewBudget(100, 10<<20), infos: make(chan Info, 100)}
	h.serve = func(_ context.Context, c net.Conn, info Info) {
		info.OnAuthenticated()
		h.infos <- info
		_, _ = io.Copy(c, c)
	}
	cfg.Name, cfg.Address = "test", "127.0.0.1:0"
	if cfg.HandshakeTimeout == 0 {
		cfg.HandshakeTimeout = time.Minute
	}
	if cfg.isWebSocket() && cfg.Path == "" {
		cfg.Path = defaultPath
	}
	d := Deps{Registerer: h.reg, Logger: slog.New(slog.DiscardHandler)}
	d.Serve = func(ctx context.Context, c net.Conn, info Info) func() {
		if h.greets {
			h.serve(ctx, c, info)
			return nil
		}
		return func() { h.serve(ctx, c, info) }
	}
	if edit != nil {
		edit(h, &d)
	}
	d.Budget, d.Problems = h.budget, problems.New(d.Logger)
	h.problems = d.Problems
	l, err := Open(h.from(t, "127.0.0.1"), cfg, d)
	require.NoError(t, err)
	h.Listener = l
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = h.Drain(ctx) // cuts what the test left open
		h.clients.Wait()
	})
	return h
}

// inMemory is an edit for tests on virtual time.
func inMemory(h *harness, _ *Deps) { h.network = memnet.New(0, 0) }

// from returns a context in which connections in memory have that source address.
func (h *harness) from(t *testing.T, source string) context.Context {
	if h.network == nil {
		return t.Context()
	}
	host := h.network.NewHost(source)
	host.Source = netip.MustParseAddr(source)
	return sockets.WithStack(t.Context(), host)
}

func (h *harness) dial(t *testing.T) net.Conn {
	t.Helper()
	c, err := sockets.Dial(h.from(t, "127.0.0.1"), "tcp", h.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	return c
}

// dialRefused expects that a connection is closed as soon as it is accepted,
// which the dial itself may notice.
func (h *harness) dialRefused(t *testing.T) {
	t.Helper()
	c, err := net.Dial("tcp", h.Addr().String())
	if errors.Is(err, syscall.ECONNRESET) {
		return
	}
	require.NoError(t, err)
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	expectClosed(t, c)
}

// info waits for the next connection that Serve got.
func (h *harness) info(t *testing.T) Info {
	t.Helper()
	select {
	case i := <-h.infos:
		return i
	case <-time.After(time.Minute):
		t.Fatal("Serve got no connection")
	}
	panic("unreachable")
}

// refused returns how many connections were refused for reason.
func (h *harness) refused(reason string) float64 {
	return h.metric("mqcluster_listener_refused_total", reason)
}

// noted reports whether the problems have reason for source.
func (h *harness) noted(reason, source string) (found bool) {
	for e := range h.problems.Entries {
		found = found || e.Reason == reason && e.Source == source
	}
	return found
}

func (h *harness) metric(name, reason string) float64 {
	fs, err := h.reg.Gather()
	if err != nil {
		panic(err)
	}
	for _, f := range fs {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			matches := reason == ""
			for _, l := range m.GetLabel() {
				matches = matches || l.GetValue() == reason
			}
			if matches {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return 0
}

// eventually waits for a condition that another goroutine brings about.
func eventually(t *testing.T, what string, f func() bool) {
	t.Helper()
	if !poll.Until(time.Minute, 2*time.Millisecond, f) {
		t.Fatalf("never came about: %s", what)
	}
}

// echo sends s over c and expects it back.
func echo(t *testing.T, c net.Conn, s string) {
	t.Helper()
	_, err := io.WriteString(c, s)
	require.NoError(t, err)
	got := make([]byte, len(s))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != s {
		t.Fatalf("echo of %q = %q, %v", s, got, err)
	}
}

// expectClosed waits until the other end has closed c.
func expectClosed(t *testing.T, c net.Conn) {
	t.Helper()
	_, err := io.Copy(io.Discard, c)
	if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		t.Fatal("connection was not closed")
	}
}

// settings returns TLS settings for a server and for a client that trusts it.
func settings(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	cert := testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: "127.0.0.1"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		NotAfter: time.Now().Add(time.Hour)}, nil)
	pool := testcert.Pool(cert)
	server = &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: pool, NextProtos: []string{"mqtt"}}
	return server, &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"}
}

func withTLS(server *tls.Config) func(*harness, *Deps) {
	return func(_ *harness, d *Deps) { d.TLS = func() *tls.Config { return server } }
}
