package mesh

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// authority is a CA of a test.
type authority struct {
	t    *testing.T
	cert tls.Certificate
	pool *x509.CertPool
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	cert := testcert.Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: "test CA"},
		IsCA:    true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
	return &authority{t: t, cert: cert, pool: testcert.Pool(cert)}
}

func (a *authority) issue(node string) tls.Certificate {
	a.t.Helper()
	return testcert.Issue(a.t, &x509.Certificate{
		Subject:     pkix.Name{CommonName: node},
		DNSNames:    []string{node},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}, &a.cert)
}

// nodeTLS is the TLS of one node of a test.
type nodeTLS struct {
	cert tls.Certificate
	pool *x509.CertPool
}

func (n nodeTLS) Server() *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{n.cert}, ClientCAs: n.pool}
}

func (n nodeTLS) Client(peer string) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{n.cert}, RootCAs: n.pool, ServerName: peer}
}

func (n nodeTLS) Peer(s tls.ConnectionState) (string, error) {
	if len(s.PeerCertificates) == 0 {
		return "", errors.New("no certificate")
	}
	return s.PeerCertificates[0].Subject.CommonName, nil
}

// testNetwork is a network in memory, with the CA and the address book that its nodes share.
type testNetwork struct {
	*memnet.Host // the only one, as on the loopback interface
	t            *testing.T
	ca           *authority
	addrs        map[string]string
}

// virtual runs the body of a test on virtual time, with a network of its own.
func virtual(t *testing.T, body func(*testing.T, *testNetwork)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		body(t, &testNetwork{memnet.New(0, 0).NewHost("host"), t, newAuthority(t), map[string]string{}})
	})
}

func (n *testNetwork) open(cfg Config) *Mesh { return n.openWithCA(n.ca, cfg) }

func (n *testNetwork) openWithCA(ca *authority, cfg Config) *Mesh {
	t := n.t
	t.Helper()
	cfg.Listen = "127.0.0.1:0"
	m, err := Open(t.Context(), cfg, Deps{
		TLS:       nodeTLS{cert: ca.issue(cfg.Node), pool: ca.pool},
		Addresses: func(node string) (string, bool) { addr, ok := n.addrs[node]; return addr, ok },
		Dial:      n.DialContext, Listen: n.Listen,
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	n.addrs[cfg.Node] = m.Addr().String()
	return m
}

// connect opens a connection to a node without TLS. It is closed when the test ends.
func (n *testNetwork) connect(node string) net.Conn {
	n.t.Helper()
	c, err := n.DialContext(n.t.Context(), "tcp", n.addrs[node])
	require.NoError(n.t, err)
	n.t.Cleanup(func() { c.Close() })
	return c
}

// mustDial opens a mesh connection, which is closed when the test ends.
func mustDial(t *testing.T, from *Mesh, peer, proto string) net.Conn {
	t.Helper()
	c, err := from.Dial(t.Context(), peer, proto)
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// echo answers what it reads with the peer's name before it.
func echo(peer string, c net.Conn) {
	defer c.Close()
	buf := make([]byte, 256)
	for {
		n, err := c.Read(buf)
		if err != nil {
			return
		}
		if _, err := c.Write(append([]byte(peer+":"), buf[:n]...)); err != nil {
			return
		}
	}
}

func ask(t *testing.T, c net.Conn, text string) string {
	t.Helper()
	require.NoError(t, c.SetReadDeadline(time.Now().Add(5*time.Second)))
	_, err := c.Write([]byte(text))
	require.NoError(t, err)
	buf := make([]byte, 256)
	n, err := c.Read(buf)
	require.NoError(t, err)
	return string(buf[:n])
}

// value reads a counter or a gauge.
func value(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var out dto.Metric
	require.NoError(t, m.Write(&out))
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}
