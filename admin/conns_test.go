package admin

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// reach waits until a counter has come to a value.
func reach(t *testing.T, what string, want float64, now func() float64) {
	t.Helper()
	if !poll.Until(2*time.Minute, 5*time.Millisecond, func() bool { return now() >= want }) {
		t.Fatalf("%s: %v, want %v", what, now(), want)
	}
}

// counted is the value of a counter.
func counted(t *testing.T, c prometheus.Counter) float64 {
	t.Helper()
	var m dto.Metric
	require.NoError(t, c.Write(&m))
	return m.GetCounter().GetValue()
}

// dialFrom connects from an address of the loopback.
func dialFrom(t *testing.T, from, to string) net.Conn {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	c, err := d.DialContext(t.Context(), "tcp", to)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// answered tells whether a request on a connection of its own is answered with 200.
func answered(t *testing.T, c net.Conn, path string) bool {
	t.Helper()
	require.NoError(t, c.SetDeadline(time.Now().Add(time.Minute)))
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", path)
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return false
	}
	_, err = io.Copy(io.Discard, r.Body)
	return err == nil && r.StatusCode == http.StatusOK
}

// One address asks for much on as many connections as it may have and reads nothing:
// others are served meanwhile, and it is cut.
func TestWhoReadsNothing(t *testing.T) {
	big := prometheus.NewRegistry()
	big.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "mqcluster_test", Help: strings.Repeat("x", 1<<20)}))
	for _, name := range []string{"api", "health"} {
		synctest.Test(t, func(t *testing.T) {
			network, counts := memnet.New(0, 0), prometheus.NewRegistry()
			secured := openBounded(t, Config{APIConns: 8, HealthListen: "127.0.0.1:0", HealthConns: 8}, counts, listenOn(network.NewHost("a")),
				func(d *Deps) { d.Gatherer, d.Health = big, &fakeHealth{} })
			s, greedy, other := secured.server, network.NewHost("greedy"), network.NewHost("other")
			greedy.Source, other.Source = netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2")
			address, path := s.HealthAddr().String(), "/metrics"
			if name == "api" {
				address, path = s.APIAddr().String(), "/lib/errors-zh.js"
			}
			dial := func(from *memnet.Host) net.Conn {
				c, err := from.DialContext(t.Context(), "tcp", address)
				require.NoError(t, err)
				t.Cleanup(func() { _ = c.Close() })
				if name == "api" {
					return tls.Client(c, &tls.Config{RootCAs: secured.pool, ServerName: "localhost"})
				}
				return c
			}
			for range 4 {
				_, err := io.WriteString(dial(greedy), strings.Repeat("GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n", 500))
				require.NoError(t, err)
			}
			synctest.Wait()
			if answered(t, dial(greedy), path) {
				t.Errorf("%s: an address has more than half of the connections", name)
			}
			if !answered(t, dial(other), path) {
				t.Errorf("%s: others are not served meanwhile", name)
			}
			reach(t, name+" cut", 4, func() float64 { return counted(t, s.limits.Metrics.Stalled.WithLabelValues(name)) })
			if got := counted(t, s.limits.Metrics.Refused.WithLabelValues(httplimit.Address)); got != 1 {
				t.Errorf("%v connections were refused, want 1", got)
			}
		})
	}
	t.Run("socket", func(t *testing.T) {
		over := make(chan error, 1)
		socket := filepath.Join(t.TempDir(), "s")
		s, err := Open(t.Context(), Config{Socket: socket, stallTimeout: 100 * time.Millisecond}, Deps{
			Operations: api.Operations{Cluster: api.Cluster{Backup: endless{over}.Backup}}, Registerer: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
		})
		require.NoError(t, err)
		t.Cleanup(func() { _ = s.Close() })
		c, err := net.Dial("unix", socket)
		require.NoError(t, err)
		defer c.Close()
		fmt.Fprint(c, "POST /v1/backup HTTP/1.1\r\nHost: node\r\nContent-Length: 0\r\n\r\n")
		if err := <-over; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error(err)
		}
	})
}

// endless is a backup without end.
type endless struct{ over chan error }

func (e endless) Backup(_ context.Context, _ api.BackupRequest, w io.Writer) error {
	for piece := make([]byte, 64<<10); ; {
		if _, err := w.Write(piece); err != nil {
			e.over <- err
			return err
		}
	}
}

// Who connects and does not say what he wants is sent away, on all three listeners.
func TestWhoSaysNothing(t *testing.T) {
	const patience = 100 * time.Millisecond
	secured := openBounded(t, Config{headerTimeout: patience, HealthListen: "127.0.0.1:0", Socket: filepath.Join(t.TempDir(), "s")}, nil)
	s := secured.server
	for name, begun := range map[string]string{"silent": "", "half a request": "GET / HTTP/1.1\r\nHost: "} {
		for _, at := range []net.Addr{s.APIAddr(), s.HealthAddr(), s.socket.Addr()} {
			c, err := net.Dial(at.Network(), at.String())
			require.NoError(t, err)
			defer c.Close()
			if at == s.APIAddr() && begun != "" {
				c = tls.Client(c, &tls.Config{RootCAs: secured.pool, ServerName: "localhost"})
			}
			_, _ = io.WriteString(c, begun) // On a slow machine it has been sent away already.
			_ = c.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s at %s: it is still there", name, at)
			}
		}
	}
}

// A client id of the greatest length fits into a path; strangers cannot have the node
// hold many headers of that size.
func TestLargeHeaders(t *testing.T) {
	s := openBounded(t, Config{headerTimeout: time.Minute}, prometheus.NewRegistry())
	token, _ := s.tokens.add("o", api.RoleOperator)
	longest := strings.Repeat("%C3%BC", 65535/2) + "a"
	remove := ask{method: "DELETE", path: "/v1/clients/" + longest, token: token}
	if r := s.do(remove); r.StatusCode != http.StatusOK {
		t.Fatal(r.Status)
	}
	at := s.server.APIAddr().String()
	settings := &tls.Config{RootCAs: s.pool, ServerName: "localhost"}
	for range httplimit.MaxLargeHeaders / 2 {
		c := tls.Client(dialFrom(t, "127.0.0.2", at), settings)
		_, err := io.WriteString(c, "GET /"+strings.Repeat("x", 2*httplimit.SmallHeader))
		require.NoError(t, err)
	}
	l := s.server.limits.LargeHeaders
	reach(t, "large headers", httplimit.MaxLargeHeaders/2, func() float64 { return float64(l.InUse()) })
	if answered(t, tls.Client(dialFrom(t, "127.0.0.2", at), settings), "/?"+strings.Repeat("x", 2*httplimit.SmallHeader)) {
		t.Error("an address has more than half of the large headers")
	}
	if !answered(t, tls.Client(dialFrom(t, "127.0.0.2", at), settings), "/") {
		t.Error("a small one is refused besides")
	}
	if r := s.do(remove); r.StatusCode != http.StatusOK {
		t.Error("another address:", r.Status)
	}
}

// A page is whole for who asks alone, and smaller for each request that is under way beside it.
func TestPagesShrink(t *testing.T) {
	for beside, want := range map[int]int{0: 1 << 20, 2: 1 << 18, maxRequests - 1: api.MinPageBytes} {
		s := openSecured(t)
		for i := range beside {
			s.server.requests.TryAcquire(fmt.Sprint(i))
		}
		token, _ := s.tokens.add("a", api.RoleAdmin)
		status := s.status(ask{method: "GET", path: "/v1/retained", token: token})
		s.cluster.mu.Lock()
		if got := s.cluster.pageBytes; status != http.StatusOK || got != want {
			t.Errorf("beside %d: status %d and %d bytes, want %d", beside, status, got, want)
		}
		s.cluster.mu.Unlock()
	}
}

// One principal has half of the requests under way at most.
func TestPlacesOfPrincipals(t *testing.T) {
	s := openBounded(t, Config{}, prometheus.NewRegistry())
	s.ops.wait = make(chan struct{})
	greedy, _ := s.tokens.add("v", api.RoleViewer)
	other, _ := s.tokens.add("w", api.RoleViewer)
	status := make(chan int)
	for range maxRequests / 2 {
		go func() {
			r, err := s.try(ask{method: "GET", path: "/v1/status", token: greedy})
			if err != nil {
				status <- 0
				return
			}
			_ = r.Body.Close()
			status <- r.StatusCode
		}()
	}
	reach(t, "requests", maxRequests/2, func() float64 { return float64(s.server.requests.InUse()) })
	if r := s.do(ask{method: "GET", path: "/v1/acls", token: greedy}); r.StatusCode != http.StatusTooManyRequests || r.Header.Get("Retry-After") != "1" {
		t.Error("one more:", r.Status, r.Header)
	}
	s.wantStatus("somebody else", ask{method: "GET", path: "/v1/acls", token: other}, http.StatusOK)
	close(s.ops.wait)
	for range maxRequests / 2 {
		if got := <-status; got != http.StatusOK {
			t.Error(got)
		}
	}
	s.wantStatus("afterwards", ask{method: "GET", path: "/v1/acls", token: greedy}, http.StatusOK)
}
