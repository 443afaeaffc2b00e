package mtls

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/testcert"
)

func TestServerCAs(t *testing.T) {
	issue := func(name string, issuer *tls.Certificate) tls.Certificate {
		return testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: name != "server", BasicConstraintsValid: true}, issuer)
	}
	ca := newCA(t, testCluster)
	node := newIdentity(t, ca, "n1")
	root, namesake, alone := issue("root", nil), issue("root", nil), issue("server", nil)
	middle := issue("middle", &root)
	leaf := issue("server", &middle)
	own := newPair(t, ca, Profile{Kind: KindServer, Name: "localhost", Names: []string{"localhost"}}, time.Now())
	type certs = []tls.Certificate
	write := func(all certs) string {
		_, text := testcert.PEM(t, all[0])
		for _, c := range all {
			text = append(text, MarshalCertificates(c.Leaf)...)
		}
		path := filepath.Join(t.TempDir(), "certs.pem")
		if err := WritePrivate(path, text); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for name, c := range map[string]struct {
		chain, clientCAs, want certs
		found                  bool
	}{
		"root in the chain":            {certs{leaf, root, middle}, certs{namesake}, certs{root}, true},
		"root among the client CAs":    {certs{leaf, middle}, certs{namesake, root}, certs{root}, true},
		"intermediate is not sent":     {certs{leaf}, certs{root, middle}, certs{root, middle}, true},
		"self-signed":                  {certs{alone}, certs{root}, certs{alone}, true},
		"issued by the cluster":        {certs{own}, certs{root}, nil, true},
		"only a root of the same name": {certs{leaf, middle}, certs{namesake}, nil, false},
		"intermediate is missing":      {certs{leaf}, certs{root}, nil, false},
	} {
		got, found := must(OpenListener(ListenerConfig{CertFile: write(c.chain), ClientCAFile: write(c.clientCAs)}, node)).ServerCAs()
		if found != c.found || !slices.EqualFunc(got, c.want, func(a *x509.Certificate, b tls.Certificate) bool { return a.Equal(b.Leaf) }) {
			t.Errorf("%s: %d CAs, found %v", name, len(got), found)
		}
	}
}

// The site's CRL applies to the site's certificates, and the cluster's revocations to its own.
func TestTrustClusterCA(t *testing.T) {
	ca, site := newCA(t, testCluster), testcert.NewSite(t)
	issue := func(ca *CA) tls.Certificate { return newPair(t, ca, Profile{Kind: KindClient, Name: "u"}, time.Now()) }
	revoked, listed := issue(ca), site.Device(t, "u", 1).Certificates[0]
	crl := must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), NextUpdate: time.Now().Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: listed.Leaf.SerialNumber, RevocationTime: time.Now()}},
	}, site.CA.Leaf, site.CA.PrivateKey.(crypto.Signer)))
	if err := WritePrivate(site.CAFile+".crl", pem.EncodeToMemory(&pem.Block{Type: pemCRL, Bytes: crl})); err != nil {
		t.Fatal(err)
	}
	for _, trust := range []bool{false, true} {
		l := must(OpenListener(ListenerConfig{
			ClientCAFile: site.CAFile, CRLFile: site.CAFile + ".crl", TrustClusterCA: trust, RequireClientCert: true,
			Revoked: func(serial string) bool { return serial == Serial(revoked.Leaf) },
		}, newIdentity(t, ca, "n1")))
		for name, c := range map[string]struct {
			pair tls.Certificate
			want bool
		}{
			"the site's": {site.Device(t, "u", 1).Certificates[0], true}, "in the CRL": {listed, false},
			"the cluster's": {issue(ca), trust}, "revoked": {revoked, false}, "another cluster's": {issue(newCA(t, testCluster)), false},
		} {
			if srv, _ := shake(l.Config(), dial(ca.Certificate(), "localhost", c.pair)); (srv.err == nil) != c.want {
				t.Errorf("trust %v, %s: %v", trust, name, srv.err)
			}
		}
	}
}
