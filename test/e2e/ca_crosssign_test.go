//go:build linux

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// firstCA is what a client has kept of the output of cert ca, if it reads only the first certificate.
type firstCA struct {
	file, keystore string
	pool           *x509.CertPool
}

func keepFirstCA(n *harness.Node, t *testing.T) firstCA {
	t.Helper()
	dir := t.TempDir()
	f := firstCA{filepath.Join(dir, "ca.pem"), filepath.Join(dir, "trust.p12"), x509.NewCertPool()}
	all := []byte(n.CLI("cert", "ca"))
	setup.Must(t, os.WriteFile(f.file, all, 0o600))
	_, err := harness.Shell(t, 4*harness.Patience, "keytool", "-importcert", "-noprompt", "-file", f.file, "-keystore", f.keystore, "-storepass", "secret")
	setup.Must(t, err)
	block, _ := pem.Decode(all)
	setup.Must(t, os.WriteFile(f.file, pem.EncodeToMemory(block), 0o600))
	f.pool.AppendCertsFromPEM(pem.EncodeToMemory(block))
	return f
}

func (f firstCA) dial(n *harness.Node) error {
	conn, err := harness.DialTLS(n.T, n.TLS, &tls.Config{RootCAs: f.pool})
	if err == nil {
		conn.Close()
	}
	return err
}

// check connects with Go, OpenSSL, Node.js and Java, which must all succeed or all fail.
func (f firstCA) check(t *testing.T, step string, n *harness.Node, want bool) {
	t.Helper()
	host, port, _ := net.SplitHostPort(n.TLS)
	results := map[string]error{"go": f.dial(n)}
	for _, args := range [][]string{
		{"mosquitto_sub", "-h", host, "-p", port, "--cafile", f.file, "-u", harness.User, "-P", harness.Password, "-t", "t", "-E"},
		{"node", "-e", `const [, host, port, ca] = process.argv;
			tls.connect({ host, port, ca: fs.readFileSync(ca) }, () => process.exit(0))`, host, port, f.file},
		{"java", "-XX:TieredStopAtLevel=1", "-Djavax.net.ssl.trustStore=" + f.keystore,
			"-Djavax.net.ssl.trustStorePassword=secret", "testdata/Handshake.java", host, port},
	} {
		_, results[args[0]] = harness.Shell(t, 4*harness.Patience, args[0], args[1:]...)
	}
	for client, err := range results {
		if (err == nil) != want {
			t.Errorf("%s: %s connects: %t (%v)", step, client, err == nil, err)
		}
	}
}

// TestRotationForClientsThatReadOneCA follows the guide with clients that keep the first certificate of ca.pem.
func TestRotationForClientsThatReadOneCA(t *testing.T) {
	harness.Need(t, "java", "keytool", "node", "mosquitto_sub")
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	old := keepFirstCA(n, t)
	n.CLI("ca", "rotate")
	next := keepFirstCA(n, t)
	old.check(t, "the old file, during the overlap", n, true)
	next.check(t, "the new file, during the overlap", n, true)

	certFile, _, _ := c.Certificate(harness.User)
	for _, path := range []string{n.Path("tls", "ca.crt"), filepath.Join(filepath.Dir(certFile), "ca.pem")} {
		if text, err := os.ReadFile(path); err != nil || string(text) != n.CLI("cert", "ca") {
			t.Errorf("%s differs from the output of cert ca: %v", path, err)
		}
	}
	n.Stop()
	n.Start()
	c.WaitWhole()
	joined := c.Add()
	setup.Must(t, c.Join(joined, c.Token)) // a token that pins the old CA
	joined.Start()
	c.WaitWhole()
	for _, n := range c.Nodes {
		harness.Await(t, harness.Patience, func() bool { return next.dial(n) == nil }, func() string { return n.ID + ": " + next.dial(n).Error() })
	}

	n.CLI("ca", "retire")
	next.check(t, "the new file, after ca retire", n, true)
	old.check(t, "the old file, after ca retire", n, false)
}
