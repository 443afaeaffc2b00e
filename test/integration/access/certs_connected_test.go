//go:build linux

package access

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func TestRetireWaitsForConnectedClients(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewListening(t, 2, func(n *harness.Node) []string { return []string{"--listener", "tls,identity=cn,address=" + n.TLS} })
		first, second := c.Nodes[0], c.Nodes[1]
		certFile, keyFile, pair := c.Certificate(harness.User)
		connect := func(pair tls.Certificate) *harness.Client {
			roots, _ := first.Bundle()
			config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}
			return harness.Login{Address: second.TLS, TLS: config}.Must(t, harness.Clean("device"))
		}
		device := connect(pair)
		first.CLI("ca", "rotate")
		first.CLI("cert", "renew", harness.User, "--dir", filepath.Dir(certFile))

		counted := "1 clients on node " + second.ID + " are connected"
		harness.Says(t, first.CLI("ca", "status"), counted)
		_, err := first.TryCLI("", "ca", "retire")
		harness.Says(t, fmt.Sprint(err), counted, "--force")
		setup.Must(t, device.Ping())

		_, _, pair = c.LoadCertificate(certFile, keyFile)
		device = connect(pair)
		harness.Await(t, harness.Patience, func() bool { return !strings.Contains(first.CLI("ca", "status"), "are connected") },
			func() string { return first.CLI("ca", "status") })
		first.CLI("ca", "retire")
		setup.Must(t, device.Ping())
	})
}
