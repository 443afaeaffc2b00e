package listener

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// upgrade sends a WebSocket request with the given header lines, and returns the status of the response.
func upgrade(t *testing.T, c net.Conn, headers ...string) int {
	t.Helper()
	lines := append([]string{"GET /mqtt HTTP/1.1", "Host: broker", "Connection: Upgrade", "Upgrade: websocket",
		"Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="}, headers...)
	if _, err := io.WriteString(c, strings.Join(lines, "\r\n")+"\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode
}

func TestParseForwardedFor(t *testing.T) {
	cfg := &connConfig{Config: Config{ProxyFrom: networks("10.0.0.0/8", "fd00::/8")}}
	for _, tt := range []struct {
		headers []string
		want    string // empty for an error
	}{
		{[]string{"192.0.2.7"}, "192.0.2.7"},
		{[]string{"192.0.2.1, 192.0.2.7"}, "192.0.2.7"},
		{[]string{"192.0.2.1,192.0.2.7,\t10.0.0.2, fd00::1"}, "192.0.2.7"},
		{[]string{"192.0.2.1", "192.0.2.7", "10.0.0.2"}, "192.0.2.7"},
		{[]string{"garbage, 192.0.2.7,", ""}, "192.0.2.7"},
		{[]string{"10.0.0.3, 10.0.0.2"}, "10.0.0.3"},
		{[]string{"192.0.2.7:4711, 10.0.0.2:80"}, "192.0.2.7"},
		{[]string{"2001:db8::7"}, "2001:db8::7"},
		{[]string{"[2001:db8::7]"}, "2001:db8::7"},
		{[]string{"[2001:db8::7]:4711"}, "2001:db8::7"},
		{[]string{"fe80::7%eth0"}, "fe80::7"},
		{[]string{"::ffff:192.0.2.7, ::ffff:10.0.0.2"}, "192.0.2.7"},
		{nil, ""},
		{[]string{""}, ""},
		{[]string{", ,"}, ""},
		{[]string{"192.0.2.1, unknown"}, ""},
		{[]string{"192.0.2.1, unknown, 10.0.0.2"}, ""},
		{[]string{"192.0.2.1 192.0.2.7"}, ""},
		{[]string{"192.0.2.7:99999"}, ""},
		{[]string{"app.example.org"}, ""},
	} {
		got, err := cfg.parseForwardedFor(tt.headers)
		if (err != nil) != (tt.want == "") || err == nil && got.String() != tt.want {
			t.Errorf("%q: got %v, %v; want %q", tt.headers, got, err, tt.want)
		}
	}
}

// Whatever a client sends, the address that its proxy appends counts.
func TestForwardedForIgnoresWhatTheClientSent(t *testing.T) {
	cfg := &connConfig{Config: Config{ProxyFrom: networks("10.0.0.0/8")}}
	parts := []string{",", " ", "[", "]", ":", "%", `"`, "10.0.0.2", "192.0.2.1", "::1", "80", "unknown"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var sent strings.Builder
		for range random.IntN(8) {
			sent.WriteString(parts[random.IntN(len(parts))])
		}
		for _, headers := range [][]string{{sent.String() + ", 192.0.2.7, 10.0.0.3"}, {sent.String(), "192.0.2.7"}} {
			if got, err := cfg.parseForwardedFor(headers); err != nil || got.String() != "192.0.2.7" {
				t.Fatalf("%q: got %v, %v", headers, got, err)
			}
		}
	}
}

func TestForwardedFor(t *testing.T) {
	server, client := settings(t)
	for _, kind := range []string{KindWS, KindWSS} {
		for _, tt := range []struct{ name, from, proxyHeader, want string }{
			{"listed proxy", "127.0.0.1/32", "", "192.0.2.7"},
			{"unlisted peer", "10.0.0.0/8", "", "127.0.0.1"},
			{"PROXY header", "127.0.0.1/32", "PROXY TCP4 192.0.2.9 127.0.0.1 4711 80\r\n", "192.0.2.9"},
			{"PROXY header from within the list", "127.0.0.0/8", "PROXY TCP4 127.0.0.9 127.0.0.1 4711 80\r\n", "127.0.0.9"},
		} {
			t.Run(kind+" "+tt.name, func(t *testing.T) {
				h := open(t, Config{Kind: kind, ProxyFrom: networks(tt.from)}, withTLS(server))
				c := h.dial(t)
				_, err := io.WriteString(c, tt.proxyHeader)
				require.NoError(t, err)
				if kind == KindWSS {
					c = tls.Client(c, client)
				}
				if status := upgrade(t, c, "X-Forwarded-For: 192.0.2.1", "x-forwarded-for: 192.0.2.7"); status != http.StatusSwitchingProtocols {
					t.Fatalf("status %d", status)
				}
				if got := h.info(t).Remote.Addr().String(); got != tt.want {
					t.Errorf("the client's address is %s, want %s", got, tt.want)
				}
			})
		}
	}
}

// Bans, problems and the offences that lead to an automatic ban concern the client, never its proxy.
func TestForwardedRefusals(t *testing.T) {
	offences := make(chan string, 10)
	h := open(t, Config{Kind: KindWS, ProxyFrom: networks("127.0.0.1/32")}, func(_ *harness, d *Deps) {
		d.Banned = func(a netip.Addr) bool { return a.IsLoopback() || a.String() == "192.0.2.66" }
		d.Refused = func(reason string, remote netip.AddrPort) { offences <- reason + " " + remote.Addr().String() }
	})
	for _, tt := range []struct {
		headers         []string
		status          int
		problem, source string
		offence         string
	}{
		{nil, http.StatusBadRequest, "listener_proxy", "127.0.0.1", ""},
		{[]string{"X-Forwarded-For: unknown"}, http.StatusBadRequest, "listener_proxy", "127.0.0.1", ""},
		{[]string{"X-Forwarded-For: 192.0.2.66"}, http.StatusForbidden, "listener_banned", "192.0.2.66", "banned 192.0.2.66"},
		{[]string{"X-Forwarded-For: 192.0.2.7", "Origin: http://other"}, http.StatusForbidden, problems.WrongOrigin, "192.0.2.7", "websocket 192.0.2.7"},
	} {
		c := h.dial(t)
		if status := upgrade(t, c, tt.headers...); status != tt.status {
			t.Errorf("%q: status %d, want %d", tt.headers, status, tt.status)
		}
		expectClosed(t, c) // the refusal is reported before the connection is closed
		if !h.noted(tt.problem, tt.source) {
			t.Errorf("%q: no problem %s for %s", tt.headers, tt.problem, tt.source)
		}
		got := ""
		if len(offences) > 0 {
			got = <-offences
		}
		if got != tt.offence {
			t.Errorf("%q: offence %q, want %q", tt.headers, got, tt.offence)
		}
	}
	if status := upgrade(t, h.dial(t), "X-Forwarded-For: 192.0.2.7"); status != http.StatusSwitchingProtocols {
		t.Errorf("a client that is not banned got status %d", status)
	}
}

// Connections that have not sent CONNECT count for their own address, so the proxy is no heavy source.
func TestForwardedClientsAreSeparateSources(t *testing.T) {
	h := open(t, Config{Kind: KindWS, ProxyFrom: networks("127.0.0.1/32")}, func(h *harness, _ *Deps) {
		h.serve = func(_ context.Context, c net.Conn, _ Info) { _, _ = io.Copy(io.Discard, c) }
	})
	const each = heavyThreshold + 1
	for i := range each {
		upgrade(t, h.dial(t), fmt.Sprint("X-Forwarded-For: 192.0.2.", i))
		upgrade(t, h.dial(t), fmt.Sprint("X-Forwarded-For: 2001:db8::", i))
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	b := h.budget
	if b.conns != 2*each || b.silent.Len() != 2*each || len(b.sources) != each+1 || len(b.heavy) != 1 || b.heavy[netip.MustParseAddr("2001:db8::")] == nil {
		t.Errorf("%d connections, %d silent, sources %v, heavy %v", b.conns, b.silent.Len(), b.sources, b.heavy)
	}
}

func TestAllowedOrigins(t *testing.T) {
	origins := []string{"http://broker", "https://app.example.org", "http://[::1]:8080", "file://", "null"}
	for _, allowed := range append([]string{"*"}, origins...) {
		h := open(t, Config{Kind: KindWS, AllowedOrigins: []string{allowed}}, nil)
		for _, origin := range origins {
			want := http.StatusForbidden
			if allowed == "*" || allowed == origin || origin == "http://broker" {
				want = http.StatusSwitchingProtocols
			}
			if status := upgrade(t, h.dial(t), "Origin: "+origin); status != want {
				t.Errorf("allowed %s, origin %s: status %d, want %d", allowed, origin, status, want)
			}
		}
	}
}
