//go:build linux

package e2e

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestMbedTLSVerifiesAddress has Mbed TLS 2, which ignores the IP entries of a certificate,
// verify by IP address: a node, also after a renewal, and Mosquitto with a certificate from
// cert issue --server.
func TestMbedTLSVerifiesAddress(t *testing.T) {
	harness.Need(t, "cc")
	t.Parallel()
	client := filepath.Join(t.TempDir(), "client")
	if out, err := harness.Shell(t, 2*harness.Patience, "cc", "-o", client, "testdata/mbedtls_client.c", "-lmbedtls", "-lmbedx509", "-lmbedcrypto"); err != nil {
		t.Fatalf("is libmbedtls-dev installed? %v\n%s", err, out)
	}
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	verifies := func(what, address string) {
		t.Helper()
		host, port, _ := net.SplitHostPort(address)
		for name, want := range map[string]string{host: "verified", "192.0.2.99": "name mismatch"} {
			if out, err := harness.Shell(t, harness.Patience, client, n.Path("tls", "ca.crt"), host, port, name); !strings.Contains(out, want) {
				t.Errorf("%s as %s: %q (%v), want %s", what, name, out, err, want)
			}
		}
	}
	verifies("a node", n.TLS)
	old := served(t, n.TLS, nil)
	n.CLI("cert", "renew", "--this-node")
	harness.Await(t, harness.Patience, func() bool { return !served(t, n.TLS, nil).Equal(old) }, func() string { return "the node serves the old certificate" })
	verifies("a renewed node", n.TLS)

	dir, address := c.Files("server"), harness.FreeAddress(t)
	host, _, _ := net.SplitHostPort(address)
	n.CLI("cert", "issue", host, "--server", "--dir", dir)
	n.CLI("cert", "renew", host, "--dir", dir, "--force")
	startMosquitto(t, listenerLine(address)+fmt.Sprintf("certfile %[1]s.pem\nkeyfile %[1]s.key\n", filepath.Join(dir, host)))
	harness.Await(t, harness.Patience, func() bool {
		conn, err := harness.DialTCP(t, address)
		return err == nil && conn.Close() == nil
	}, func() string { return "mosquitto does not listen for TLS" })
	verifies("mosquitto", address)
}
