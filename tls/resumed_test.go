package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// A ticket lets in only whom a first handshake would. While certificates are postdated crypto/tls
// leaves that to us alone.
func TestTicketIsJudgedByTheTrustOfNow(t *testing.T) {
	exclude := func(c *x509.Certificate) { c.ExcludedDNSDomains = []string{"park.example"} }
	for name, tt := range map[string]struct {
		pinned bool                    // the ticket is of a listener that trusted the intermediate itself
		root   func(*x509.Certificate) // changes the CA's certificate, which keeps its key
		after  time.Duration
		refuse bool
	}{
		"the same CA":                 {},
		"the CA, renewed":             {root: func(c *x509.Certificate) { c.NotAfter = c.NotAfter.Add(day) }},
		"the CA, without this domain": {root: exclude, refuse: true},
		"the CA above, without it":    {pinned: true, root: exclude, refuse: true},
		"another CA":                  {root: func(c *x509.Certificate) { c.Subject.CommonName = "other" }, refuse: true},
		"the intermediate ran out":    {after: 2 * time.Hour, refuse: true},
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			for how, postdated := range map[string]bool{"strict": false, "postdated": true} {
				t.Run(name+"/"+tls.VersionName(version)+"/"+how, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						rootKey, midKey, key := must(newKey(ECDSAP256)), must(newKey(ECDSAP256)), must(newKey(ECDSAP256))
						root := selfSigned(t, authorityFor("root", day), rootKey)
						mid := signedBy(authorityFor("intermediate", time.Hour), midKey, root, rootKey)
						leaf := signedBy(&x509.Certificate{SerialNumber: big.NewInt(2), DNSNames: []string{"device.park.example"},
							NotBefore: root.NotBefore, NotAfter: root.NotAfter}, key, mid, midKey)
						pair := tls.Certificate{Certificate: [][]byte{leaf.Raw, mid.Raw}, PrivateKey: key}

						ca := newCA(t, testCluster)
						client := dial(ca.Certificate(), "localhost", pair)
						client.MaxVersion = version
						first := root
						if tt.pinned {
							first = mid
						}
						mustShake(t, trusting(t, ca, first, false), client)

						if tt.root != nil {
							changed := authorityFor("root", day)
							tt.root(changed)
							root = selfSigned(t, changed, rootKey)
						}
						time.Sleep(tt.after) // moves the bubble's clock
						srv, _ := shake(trusting(t, ca, root, postdated), client)
						if (srv.err != nil) != tt.refuse || !tt.refuse && tt.root == nil && !srv.state.DidResume {
							t.Errorf("resumed %t, error %v; want refused %t", srv.state.DidResume, srv.err, tt.refuse)
						}
					})
				})
			}
		}
	}
}

func TestCRLRefusesATicket(t *testing.T) {
	dir, cfg, ca, device := opensslFiles(t)
	open := func(crl string) *tls.Config {
		cfg.CRLFile = fixture(t, dir, crl)
		l := must(OpenListener(cfg, nil))
		l.SetTicketKeys([][32]byte{{1}})
		return l.Config()
	}
	client := dial(ca, "localhost", device)
	mustShake(t, open("none-revoked.crl"), client)
	if srv, _ := mustShake(t, open("none-revoked.crl"), client); !srv.state.DidResume {
		t.Fatal("the session was not resumed")
	}
	srv, _ := shake(open("device-revoked.crl"), client)
	wantErr(t, srv.err, ErrRevoked, "was revoked by its CA")
}

// trusting is a listener of a node of ca whose clients are those of root.
func trusting(t *testing.T, ca *CA, root *x509.Certificate, postdated bool) *tls.Config {
	t.Helper()
	file := filepath.Join(t.TempDir(), "root.pem")
	require.NoError(t, os.WriteFile(file, MarshalCertificates(root), 0o600))
	l := must(OpenListener(ListenerConfig{RequireClientCert: true, ClientCAFile: file, Postdated: func() bool { return postdated }}, newIdentity(t, ca, "n1")))
	l.SetTicketKeys([][32]byte{{1}})
	return l.Config()
}

func authorityFor(name string, lasts time.Duration) *x509.Certificate {
	return &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(lasts)}
}
