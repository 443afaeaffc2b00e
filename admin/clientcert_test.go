package admin

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// An untrusted certificate passes the handshake, proves nothing anywhere, and is no obstacle to
// a first enrolment.
func TestUntrustedClientCertificate(t *testing.T) {
	s := &secured{t: t, tokens: &fakeTokens{certs: map[string]api.Role{"anna": api.RoleAdmin}}, cluster: &fakeCluster{}, ops: &fake{}, pool: x509.NewCertPool()}
	ca := certificate(t, nil, "ca")
	maker := certificate(t, nil, "ca") // the same name, so that clients offer its certificates
	s.pool.AddCert(ca.Leaf)
	leaf := certificate(t, ca, "localhost")
	anna := certificate(t, ca, "anna")
	forged := certificate(t, maker, "anna")
	var roots atomic.Pointer[x509.CertPool]
	roots.Store(s.pool)
	inner := &tls.Config{
		Certificates: []tls.Certificate{*leaf}, ClientCAs: s.pool, ClientAuth: tls.VerifyClientCertIfGiven,
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots.Load(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
			return err
		},
	}
	server, err := Open(t.Context(), Config{Node: "a", APIListen: "127.0.0.1:0"}, Deps{
		Operations: s.operations(), Access: s.tokens, Logger: slog.New(slog.DiscardHandler),
		TLS: &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return inner, nil }},
		Enrolment: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "%d certificates", len(r.TLS.PeerCertificates))
		}),
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	s.url = "https://" + server.APIAddr().String()
	expect := func(path string, cert *tls.Certificate, status int, text string) {
		t.Helper()
		r := s.do(ask{method: "GET", path: path, cert: cert})
		if body, _ := io.ReadAll(r.Body); r.StatusCode != status || !strings.Contains(string(body), text) {
			t.Errorf("%s: %d %s, want %d %s", path, r.StatusCode, body, status, text)
		}
	}
	expect("/v1/overview", anna, 200, "")
	expect("/.well-known/est/simplereenroll", anna, 200, "1 certificates")
	for _, path := range []string{"/v1/overview", "/v1/session", "/.well-known/est/simplereenroll"} {
		expect(path, forged, 401, "certificate was rejected")
	}
	for _, path := range []string{"/.well-known/est/simpleenroll", "/.well-known/est/cacerts", "/.well-known/est/simple%72eenroll/."} {
		expect(path, forged, 200, "0 certificates")
	}
	roots.Store(x509.NewCertPool())
	expect("/v1/overview", anna, 401, "certificate was rejected")
}
