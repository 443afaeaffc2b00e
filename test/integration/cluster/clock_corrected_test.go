//go:build linux

package cluster

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Certificates are verified by the virtual clock, which cannot be set. So these tests move the clock by which the
// leader signs, and get the certificates that the nodes would have after a step of all their clocks.

const day = 24 * time.Hour

// stepClocks moves the wall time of the cluster, and waits until the leader has followed.
func stepClocks(c *harness.Cluster, by time.Duration) {
	for _, n := range c.Nodes {
		c.Bubble().StepClock(n.ID, by)
	}
	time.Sleep(3 * time.Second)
}

func meshCert(n *harness.Node) *x509.Certificate {
	text, err := os.ReadFile(n.Path("tls", "node.crt"))
	setup.Must(n.T, err)
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	setup.Must(n.T, err)
	return cert
}

// awaitListenerCert returns the node's listener certificate once a client accepts it.
func awaitListenerCert(n *harness.Node, limit time.Duration) (leaf *x509.Certificate) {
	n.T.Helper()
	harness.Await(n.T, limit, func() bool {
		conn, err := harness.DialTLS(n.T, n.TLS, n.Cluster.ClientTLS)
		if err != nil {
			return false
		}
		defer conn.Close()
		leaf = conn.ConnectionState().PeerCertificates[0]
		return !leaf.Equal(meshCert(n))
	}, func() string { return "node " + n.ID + " has no valid certificate for clients" })
	return leaf
}

// Nodes whose clocks say that their certificates have not begun get some that are good whichever time is right.
func TestCertificatesSurviveABootAtAnEarlierDate(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		time.Sleep(15 * time.Second) // until the nodes have their first listener certificates
		stepClocks(c, 90*day)
		before := map[string]*x509.Certificate{}
		for _, n := range c.Nodes {
			n.CLI("cert", "renew", "--this-node")
			before[n.ID] = meshCert(n)
		}
		stepClocks(c, -90*day)
		for _, n := range c.Nodes {
			if leaf := awaitListenerCert(n, 15*time.Second); time.Until(leaf.NotAfter) < 119*day {
				t.Errorf("the listener certificate of %s ends on %v", n.ID, leaf.NotAfter)
			}
			if !meshCert(n).Equal(before[n.ID]) {
				t.Errorf("node %s has replaced its mesh certificate", n.ID)
			}
		}
	})
}

// All certificates expire on running nodes. The voters renew theirs, and a node without the CA key says why it cannot.
func TestRunningNodesRenewExpiredCertificates(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		voters := c.Running()
		serving := c.JoinWith("--serving-only")
		time.Sleep(15 * time.Second)
		const lifetime, left = 30 * day, 40 * time.Second
		stepClocks(c, left-lifetime)
		for _, n := range c.Nodes {
			n.CLI("cert", "renew", "--this-node")
		}
		for _, n := range c.Nodes {
			c.Links.Isolate(n)
		}
		stepClocks(c, lifetime-left)
		time.Sleep(left)
		c.Links.Heal()

		for _, n := range voters {
			n.WaitReady(20 * time.Second)
			awaitListenerCert(n, 15*time.Second)
			harness.Await(t, 15*time.Second, func() bool { return meshCert(n).Subject.SerialNumber == "" },
				func() string { return "node " + n.ID + " has no certificate from the leader" })
		}
		code, body := serving.Ready()
		if code != http.StatusServiceUnavailable {
			t.Errorf("/readyz of the node that cannot renew is %d", code)
		}
		harness.Says(t, body, "certificate is valid from", "its clock shows")
		for _, n := range c.Nodes {
			says := "The certificate of " + serving.ID + " has expired by the clock of " + n.ID
			status, _ := n.TryCLI("", "status")
			harness.Says(t, status, says)
			harness.Says(t, fmt.Sprint(n.Doctor()), says)
		}
	})
}
