package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

func authority(t *testing.T, name string) tls.Certificate {
	return testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, nil)
}

// save writes a certificate and its key.
func save(t *testing.T, dir, name string, c tls.Certificate) (certFile, keyFile string) {
	t.Helper()
	cert, key := testcert.PEM(t, c)
	certFile, keyFile = filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key")
	if err := errors.Join(os.WriteFile(certFile, cert, 0o600), os.WriteFile(keyFile, key, 0o600)); err != nil {
		t.Fatal(err)
	}
	return certFile, keyFile
}

// listen serves answer to every client that has said something; config nil is
// without TLS.
func listen(t *testing.T, config *tls.Config, answer []byte) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = conn.Close() }()
				if config != nil {
					conn = tls.Server(conn, config)
				}
				if n, err := conn.Read(make([]byte, 1024)); err == nil && n > 0 {
					_, _ = conn.Write(answer)
					_, _ = io.Copy(io.Discard, conn)
				}
			}()
		}
	}()
	return l.Addr().String()
}

// Doctor as a client says why it does not get in.
func TestDoctorConnect(t *testing.T) {
	dir := t.TempDir()
	ca, other := authority(t, "Park CA"), authority(t, "Other CA")
	caFile, _ := save(t, dir, "ca", ca)
	local := []net.IP{net.ParseIP("127.0.0.1")}
	server := func(t *x509.Certificate) *x509.Certificate {
		t.Subject, t.ExtKeyUsage = pkix.Name{CommonName: "broker"}, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		return t
	}
	good := testcert.Issue(t, server(&x509.Certificate{IPAddresses: local}), &ca)
	clientCert, clientKey := save(t, dir, "client", testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: "dev1"}}, &ca))
	strayCert, strayKey := save(t, dir, "stray", testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: "dev1"}}, &other))
	pool := x509.NewCertPool()
	pool.AddCert(ca.Leaf)
	with := func(c tls.Certificate, change func(*tls.Config)) *tls.Config {
		config := &tls.Config{Certificates: []tls.Certificate{c}, ClientCAs: pool}
		if change != nil {
			change(config)
		}
		return config
	}
	demands := func(c *tls.Config) { c.ClientAuth = tls.RequireAndVerifyClientCert }
	revokes := func(c *tls.Config) {
		demands(c)
		c.VerifyConnection = func(tls.ConnectionState) error { return errors.New("revoked") }
	}
	accepts, refuses := []byte{0x20, 3, 0, 0, 0}, []byte{0x20, 3, 0, 0x86, 0}
	past := &x509.Certificate{IPAddresses: local, NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(-24 * time.Hour)}
	future := &x509.Certificate{IPAddresses: local, NotBefore: time.Now().Add(24 * time.Hour), NotAfter: time.Now().Add(48 * time.Hour)}
	for _, tt := range []struct {
		name    string
		address string
		args    []string
		fails   bool
		want    []string
	}{
		{"all well", listen(t, with(good, demands), accepts), []string{"--cert", clientCert, "--key", clientKey}, false,
			[]string{"TLS 1.3", "127.0.0.1 is in the certificate", "certificate of \"dev1\" is accepted", "CONNECT as an anonymous client"}},
		{"not TLS at all", listen(t, nil, []byte("HTTP/1.1 400 Bad Request\r\n\r\n")), nil, true, []string{"does not use TLS", "--plaintext"}},
		{"nobody listens", "127.0.0.1:1", nil, true, []string{"nothing is listening on 127.0.0.1:1"}},
		{"expired", listen(t, with(testcert.Issue(t, server(past), &ca), nil), accepts), nil, true, []string{"the server's certificate expired on", "the local time is"}},
		{"not yet valid", listen(t, with(testcert.Issue(t, server(future), &ca), nil), accepts), nil, true, []string{"not valid until", "correct this machine's clock"}},
		{"unknown authority", listen(t, with(testcert.Issue(t, server(&x509.Certificate{IPAddresses: local}), &other), nil), accepts), nil, true, []string{`issued by "Other CA", which is not trusted`, "--cafile"}},
		{"another name", listen(t, with(testcert.Issue(t, server(&x509.Certificate{DNSNames: []string{"mqtt.example.org"}}), &ca), nil), accepts), nil, true, []string{"name 127.0.0.1 is not among the certificate's names mqtt.example.org"}},
		{"all of it at once", listen(t, with(testcert.Issue(t, server(&x509.Certificate{DNSNames: []string{"a.example"}, NotBefore: past.NotBefore, NotAfter: past.NotAfter}), &other), nil), accepts), nil, true,
			[]string{"expired on", "which is not trusted", "is not among"}},
		{"no client certificate", listen(t, with(good, demands), accepts), nil, true, []string{"no client certificate was provided, but the server requires one issued by \"Park CA\""}},
		{"no client certificate, TLS 1.2", listen(t, with(good, func(c *tls.Config) { demands(c); c.MaxVersion = tls.VersionTLS12 }), accepts), nil, true, []string{"no client certificate was provided, but the server requires one issued by \"Park CA\""}},
		{"client certificate of another CA", listen(t, with(good, demands), accepts), []string{"--cert", strayCert, "--key", strayKey}, true, []string{"refused the client certificate of \"dev1\"", `issued by "Other CA", but the server only accepts certificates issued by "Park CA": use one`}},
		{"revoked client certificate", listen(t, with(good, revokes), accepts), []string{"--cert", clientCert, "--key", clientKey}, true,
			[]string{"(remote error: tls: bad certificate)", "probably revoked"}},
		{"too old", listen(t, with(good, func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS10, tls.VersionTLS11 }), accepts), nil, true, []string{"version", "upgrade the older side"}},
		{"wrong password", listen(t, with(good, nil), refuses), nil, true, []string{"wrong user name or password", "mqcluster user passwd"}},
		{"a key that others can read", "127.0.0.1:1", []string{"--cert", clientCert, "--key", caFile}, true, []string{"own files"}},
		{"without TLS", listen(t, nil, accepts), []string{"--plaintext"}, false, []string{"not encrypted", "CONNECT as an anonymous client"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, complaint strings.Builder
			app := &cli.Console{Out: &out, Err: &complaint}
			args := append([]string{"--connect", tt.address}, tt.args...)
			if tt.name != "without TLS" {
				args = append(args, "--cafile", caFile)
			}
			code := app.Run(t.Context(), func() *cobra.Command { return Command(app) }, args)
			if (code != 0) != tt.fails {
				t.Errorf("exit code %d: %s", code, complaint.String())
			}
			if strings.Contains(out.String(), "configure it with the CA certificate") {
				t.Errorf("it gives the advice for a server:\n%s", out.String())
			}
			for _, want := range tt.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("it does not say %q:\n%s", want, out.String())
				}
			}
		})
	}
}

func TestNobodyUses(t *testing.T) {
	users := []api.User{{Name: "dev1", Roles: []string{"plant"}}}
	for _, tt := range []struct {
		subject   string
		anonymous bool
		want      string
	}{
		{"user:dev1", false, ""},
		{"user:dev2", false, "does not exist"},
		{"role:plant", false, ""},
		{"role:office", false, "no user has"},
		{"*", false, ""},
		{"anonymous", true, ""},
		{"anonymous", false, "no listener"},
	} {
		got := whyUnused(tt.subject, users, tt.anonymous)
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %q", tt.subject, got)
		}
	}
}

// Packets longer than 127 bytes have a longer head.
func TestConnectPacket(t *testing.T) {
	p := encodeConnect("id", strings.Repeat("u", 200), []byte("secret"))
	if p[0] != 0x10 || p[1]&128 == 0 || int(p[1]&127)+int(p[2])*128 != len(p)-3 {
		t.Errorf("% x", p[:8])
	}
	got, err := readPacket(strings.NewReader(string(p)))
	if err != nil || len(got) != len(p)-1 {
		t.Errorf("%d bytes of %d: %v", len(got), len(p), err)
	}
}
