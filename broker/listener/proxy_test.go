package listener

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestProxyHeader(t *testing.T) {
	v1 := "PROXY TCP4 192.0.2.7 127.0.0.1 4711 8883\r\n"
	format := func(hd *proxyproto.Header) string {
		b, err := hd.Format()
		require.NoError(t, err)
		return string(b)
	}
	v2 := &proxyproto.Header{Version: 2, Command: proxyproto.PROXY, TransportProtocol: proxyproto.TCPv4,
		SourceAddr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 4711}, DestinationAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8883}}
	require.NoError(t, v2.SetTLVs([]proxyproto.TLV{{Type: 0x20, Value: []byte("\x01\x00\x00\x00\x00CN=admin")}}))
	local := &proxyproto.Header{Version: 2, Command: proxyproto.LOCAL}
	tests := []struct {
		name, from, header, remote string
	}{
		{"version 1", "127.0.0.0/8", v1, "192.0.2.7:4711"},
		{"version 2 with TLVs", "127.0.0.1/32", format(v2), "192.0.2.7:4711"},
		{"LOCAL", "127.0.0.0/8", format(local), "127.0.0.1"},
		{"missing", "127.0.0.0/8", "", ""},
		{"cut short", "127.0.0.0/8", "PROXY TCP4\r\n", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := open(t, Config{Kind: KindTCP, ProxyFrom: networks(tt.from)}, nil)
			c := h.dial(t)
			_, err := io.WriteString(c, tt.header+"\x10\x00")
			require.NoError(t, err)
			if tt.remote == "" {
				expectClosed(t, c)
				eventually(t, "refused", func() bool { return h.refused(reasonProxy) == 1 })
				return
			}
			got := make([]byte, 2)
			if _, err := io.ReadFull(c, got); err != nil || string(got) != "\x10\x00" {
				t.Errorf("what follows the header came as %q, %v", got, err)
			}
			if i := h.info(t); !strings.HasPrefix(i.Remote.String(), tt.remote) {
				t.Errorf("remote %v, want %s", i.Remote, tt.remote)
			}
		})
	}
}

func TestPortCheckOfABalancerIsNoProblem(t *testing.T) {
	h := open(t, Config{Kind: KindTCP, ProxyFrom: networks("127.0.0.0/8")}, nil)
	reported := func() bool { return h.noted("listener_"+reasonProxy, "127.0.0.1") }
	require.NoError(t, h.dial(t).Close())
	eventually(t, "the check is counted", func() bool { return h.refused(reasonProxy) == 1 })
	if reported() {
		t.Error("a connection without data is reported")
	}
	_, err := io.WriteString(h.dial(t), "\x10\x00")
	require.NoError(t, err)
	eventually(t, "a missing header is reported", reported)
}

// From a source that is not listed the header is garbage: the engine sees it and
// closes, TLS fails, and nobody believes it.
func TestProxyHeaderFromElsewhere(t *testing.T) {
	const header = "PROXY TCP4 192.0.2.7 127.0.0.1 4711 8883\r\n"
	h := open(t, Config{Kind: KindTCP, ProxyFrom: networks("10.0.0.0/8")}, nil)
	echo(t, h.dial(t), header)
	if i := h.info(t); !i.Remote.Addr().IsLoopback() {
		t.Errorf("remote %v", i.Remote)
	}
	server, _ := settings(t)
	h = open(t, Config{Kind: KindTLS, ProxyFrom: networks("10.0.0.0/8")}, withTLS(server))
	c := h.dial(t)
	_, _ = io.WriteString(c, header)
	expectClosed(t, c)
	eventually(t, "refused", func() bool { return h.refused(reasonTLS) == 1 })
}

// TestBalancerIsToldOf: when there is no room for a client, nothing but its balancer's
// address is known, and the refusal is told all the same. What a balancer's own checks
// leave behind is not.
func TestBalancerIsToldOf(t *testing.T) {
	told := make(chan string, 10)
	h := open(t, Config{Kind: KindTCP, ProxyFrom: networks("127.0.0.0/8"), MaxConnections: 1}, func(_ *harness, d *Deps) {
		d.Refused = func(reason string, remote netip.AddrPort) { told <- reason + " " + remote.Addr().String() }
	})
	check := h.dial(t)
	_ = check.Close()
	eventually(t, "the check counted", func() bool { return h.refused(reasonProxy) == 1 })
	eventually(t, "place free", func() bool { return h.metric("mqcluster_listener_connections", "") == 0 })
	c := h.dial(t)
	_, err := io.WriteString(c, "PROXY TCP4 192.0.2.7 127.0.0.1 4711 8883\r\n")
	require.NoError(t, err)
	h.info(t)
	h.dialRefused(t)
	select {
	case got := <-told:
		if got != reasonMax+" 127.0.0.1" {
			t.Errorf("told of %q", got)
		}
	case <-time.After(time.Minute):
		t.Error("nobody was told")
	}
}

// TestClientRefusesUs: a client that does not take our certificate, or gives up, is counted
// and is no scan, for which its whole site would be banned; one that speaks no TLS is.
func TestClientRefusesUs(t *testing.T) {
	server, _ := settings(t)
	told := make(chan string, 10)
	h := open(t, Config{Kind: KindTLS}, func(_ *harness, d *Deps) {
		d.TLS = func() *tls.Config { return server }
		d.Refused = func(reason string, _ netip.AddrPort) { told <- reason }
	})
	c := tls.Client(h.dial(t), &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"})
	if err := c.Handshake(); err == nil {
		t.Fatal("the client takes a certificate of nobody")
	}
	eventually(t, "the first is counted", func() bool { return h.refused(reasonTLS) == 1 })
	tired := h.dial(t)
	_, _ = tired.Write([]byte{22, 3, 1, 0, 200, 1}) // the start of a ClientHello
	_ = tired.Close()
	eventually(t, "the second is counted", func() bool { return h.refused(reasonTLS) == 2 })
	_, _ = io.WriteString(h.dial(t), "GET / HTTP/1.1\r\n\r\n")
	eventually(t, "the third is counted", func() bool { return h.refused(reasonTLS) == 3 })
	if got := <-told; got != reasonTLS || len(told) != 0 {
		t.Errorf("told of %q and %d more", got, len(told))
	}
}
