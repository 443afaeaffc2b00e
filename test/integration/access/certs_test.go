//go:build linux

package access

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestLeaveCompromised takes a voter out that somebody else may have: it is out at
// once, up or not, and the CA whose key it held is being replaced.
func TestLeaveCompromised(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		victim := c.Leader() // the worst one
		rest := c.Followers()
		pair := c.StartPair(t, rest[0], rest[1], 100)
		kept := c.Files("stolen")
		setup.Must(t, os.CopyFS(kept, os.DirFS(victim.Path("tls"))))
		out := rest[0].CLI("leave", victim.ID, "--compromised")
		harness.Says(t, out, "ca retire")
		victim.WaitReadyz(http.StatusServiceUnavailable, harness.Patience) // nobody has to tell it
		var a harness.Authorities
		harness.Await(t, harness.Patience, func() bool {
			a = rest[1].Authorities()
			ok := a.Stage == "overlap" && len(a.Nodes) == 2
			for _, n := range a.Nodes {
				ok = ok && len(n.Trusted) == 2
			}
			return ok
		}, func() string { return fmt.Sprintf("no rotation is under way: %+v", a) })
		harness.Says(t, rest[1].CLI("ca", "status"), "not cross-signed") // or the stolen key would outlast ca retire
		// What was stolen opens the mesh no more.
		_, _, stolen := c.LoadCertificate(filepath.Join(kept, "node.crt"), filepath.Join(kept, "node.key"))
		config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"mqc-control/1"}, Certificates: []tls.Certificate{stolen}}
		if said := harness.Knock(t, rest[0].Mesh, config, []byte("POST /v1/ca HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}")); len(said) > 0 {
			t.Errorf("the mesh answers the certificate that was stolen: %q", said)
		}
		rest[0].CLI("ca", "retire")
		if a := rest[0].Authorities(); a.Stage != "settled" {
			t.Errorf("after ca retire: %+v", a)
		}
		pair.Verify(200)
	})
}

// firstTicket is a TLS session cache that keeps offering the first ticket that it was given.
type firstTicket struct{ state *tls.ClientSessionState }

func (f *firstTicket) Get(string) (*tls.ClientSessionState, bool) { return f.state, f.state != nil }

func (f *firstTicket) Put(_ string, state *tls.ClientSessionState) {
	if f.state == nil {
		f.state = state
	}
}

// A compromised node knows the keys of the TLS session tickets, and could forge one for any client certificate.
func TestCompromisedTicketKeysAreReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewListening(t, 3, func(n *harness.Node) []string { return []string{"--listener", "tls,address=" + n.TLS} })
		leader, victim, follower := c.Leader(), c.Followers()[0], c.Followers()[1]
		config := c.ClientTLS.Clone()
		// With TLS 1.2, the ticket arrives during the handshake.
		config.MaxVersion, config.ClientSessionCache = tls.VersionTLS12, new(firstTicket)
		resumes := func(n *harness.Node) bool {
			conn, err := harness.DialTLS(t, n.TLS, config)
			setup.Must(t, err)
			defer conn.Close()
			return conn.ConnectionState().DidResume
		}
		harness.Await(t, harness.Patience, func() bool {
			config.ClientSessionCache = new(firstTicket)
			return !resumes(victim) && resumes(leader) && resumes(follower)
		}, func() string { return "the nodes do not share their ticket keys" })

		leader.CLI("leave", victim.ID, "--compromised")
		if resumes(leader) {
			t.Error("the leader accepts a ticket of the compromised node")
		}
		harness.Await(t, harness.Patience, func() bool { return !resumes(follower) }, func() string { return "a follower accepts a ticket of the compromised node" })
	})
}

// TestLeaderFetchesTheKey: a node that leads without the CA's key gets it from another voter.
func TestLeaderFetchesTheKey(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		holds := func(n *harness.Node) {
			harness.Await(t, harness.Patience, func() bool {
				_, err := os.Stat(n.Path("ca", "ca.key"))
				return err == nil
			}, func() string { return "node " + n.ID + " has no key of the CA" })
		}
		for _, n := range c.Nodes {
			holds(n)
		}
		leader := c.Leader()
		setup.Must(t, os.Rename(leader.Path("ca"), leader.Path("gone")))
		holds(leader)
	})
}
