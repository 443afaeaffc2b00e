package postgres

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

func newCA(t *testing.T) tls.Certificate {
	return testcert.Issue(t, &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, nil)
}

// systemCA takes the place of the system's CAs, which a process can replace only once.
var systemCA struct {
	sync.Once
	tls.Certificate
}

// askForPassword starts a server on the loopback address that asks for the password over TLS, and then hangs up.
func askForPassword(t *testing.T, ca tls.Certificate, name net.IP, got *atomic.Bool) (address string) {
	cert := testcert.Issue(t, &x509.Certificate{IPAddresses: []net.IP{name}}, &ca)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			buf := make([]byte, 4096)
			_, _ = io.ReadFull(conn, buf[:8]) // SSLRequest. After an error, the later steps fail too.
			_, _ = conn.Write([]byte("S"))
			secure := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{cert}})
			_, _ = secure.Read(buf)
			_, _ = secure.Write([]byte("R\x00\x00\x00\x08\x00\x00\x00\x03")) // AuthenticationCleartextPassword
			if n, _ := secure.Read(buf); bytes.Contains(buf[:n], []byte("hush")) {
				got.Store(true)
			}
			conn.Close()
		}
	})
	return l.Addr().String()
}

// The definitions are not validated, like those that an earlier release has stored.
func TestPasswordGoesOnlyToATrustedServer(t *testing.T) {
	systemCA.Do(func() {
		t.Setenv("GODEBUG", "x509usefallbackroots=1")
		systemCA.Certificate = newCA(t)
		x509.SetFallbackRoots(testcert.Pool(systemCA.Certificate))
		_, _ = x509.SystemCertPool() // It loads them while the setting holds.
	})
	cas := map[string]tls.Certificate{"system": systemCA.Certificate, "own": newCA(t), "foreign": newCA(t)}
	right, other := net.IPv4(127, 0, 0, 1), net.IPv4(127, 0, 0, 2)
	const unknownCA, otherName = "unknown authority", "valid for 127.0.0.2, not 127.0.0.1"
	for _, c := range []struct {
		mode, caFile, issuer string
		name                 net.IP
		refusal              string
	}{
		{"verify-ca", "", "system", right, ""},
		{"verify-ca", "", "system", other, otherName},
		{"verify-ca", "", "foreign", right, unknownCA},
		{"verify-ca", "own", "own", right, ""},
		{"verify-ca", "own", "own", other, ""},
		{"verify-ca", "own", "foreign", right, unknownCA},
		{"verify-ca", "own", "system", right, unknownCA},
		{"require", "", "foreign", other, ""},
		{"require", "own", "own", other, ""},
		{"require", "own", "system", right, unknownCA},
		{"", "", "system", right, ""},
		{"", "", "system", other, otherName},
		{"verify-full", "own", "own", other, otherName},
		{"verify-full", "own", "system", right, unknownCA},
	} {
		for _, isFallback := range []bool{false, true} {
			t.Run(fmt.Sprint(c, isFallback), func(t *testing.T) {
				var got atomic.Bool
				address := askForPassword(t, cas[c.issuer], c.name, &got)
				if isFallback {
					address = askForPassword(t, newCA(t), right, new(atomic.Bool)) + "," + address
				}
				s := &spec.Postgres{URL: "postgres://u@" + address + "/db?sslmode=" + c.mode}
				if s.Secrets.Password = "hush"; c.caFile != "" {
					pem, _ := testcert.PEM(t, cas[c.caFile])
					s.CA = string(pem)
				}
				_, err := connect(t.Context(), s)
				if got.Load() != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
					t.Errorf("the password was sent: %t; the error is %v, want %q", got.Load(), err, c.refusal)
				}
			})
		}
	}
}
