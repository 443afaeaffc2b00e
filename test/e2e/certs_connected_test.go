//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestRevokeDeviceOfOwnCA gives the commands to a node whose own listeners do not trust the operator's CA.
func TestRevokeDeviceOfOwnCA(t *testing.T) {
	need(t, "openssl")
	t.Parallel()
	p := newPark(t, "Park CA")
	p.server("server", "ec", "IP:127.0.0.1")
	p.client("kept", "kept")
	p.client("stolen", "stolen")
	p.revoke()
	c := newListening(t, 2, func(n *Node) []string {
		if n == n.cluster.Nodes[0] {
			return []string{"--listener", "tls,address=" + n.TLS}
		}
		return p.listener("server", n.TLS, ",require_client_cert=true")
	})
	connect := func(name string) *Client {
		config := &tls.Config{RootCAs: p.roots(), Certificates: []tls.Certificate{p.pair(name)}}
		return login{c.Nodes[1].TLS, config, user, password}.must(t, clean(name))
	}
	kept, stolen := connect("kept"), connect("stolen")
	revoke := func(args ...string) (string, error) {
		return commandBoth(t, append([]string{"cert", "revoke", "--data-dir", c.Nodes[0].Dir}, args...)...)
	}

	out, err := revoke("--user", user)
	setup.Must(t, err)
	says(t, out, "that the cluster's CA issued", "the 0 listed", "not affected", "user disable", "ban add user", "CRL")
	for _, args := range [][]string{{"1001"}, {"--user", "stolen"}} {
		_, err = revoke(args...)
		says(t, fmt.Sprint(err), "user disable", "ban add user", "CRL")
	}
	out, err = revoke(strings.Repeat("ab", 20))
	if err != nil || !strings.Contains(out, "another CA") || strings.Contains(out, "--user") {
		t.Errorf("a long serial number: %v\n%s", err, out)
	}
	setup.Must(t, stolen.Ping())

	p.revoke("stolen")
	if _, err := stolen.AwaitClose(patience); err != nil {
		t.Errorf("a client in the new CRL stays connected: %v", err)
	}
	setup.Must(t, kept.Ping())
}

func TestRetireWaitsForConnectedClients(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := newListening(t, 2, func(n *Node) []string { return []string{"--listener", "tls,identity=cn,address=" + n.TLS} })
		first, second := c.Nodes[0], c.Nodes[1]
		certFile, keyFile, pair := c.certificate(user)
		connect := func(pair tls.Certificate) *Client {
			roots, _ := first.bundle()
			config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}
			return login{address: second.TLS, tls: config}.must(t, clean("device"))
		}
		device := connect(pair)
		first.CLI("ca", "rotate")
		first.CLI("cert", "renew", user, "--dir", filepath.Dir(certFile))

		counted := "1 clients on node " + second.ID + " are connected"
		says(t, first.CLI("ca", "status"), counted)
		_, err := first.TryCLI("", "ca", "retire")
		says(t, fmt.Sprint(err), counted, "--force")
		setup.Must(t, device.Ping())

		_, _, pair = c.loadCertificate(certFile, keyFile)
		device = connect(pair)
		await(t, patience, func() bool { return !strings.Contains(first.CLI("ca", "status"), "are connected") },
			func() string { return first.CLI("ca", "status") })
		first.CLI("ca", "retire")
		setup.Must(t, device.Ping())
	})
}
