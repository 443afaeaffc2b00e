package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func crossSigned(t *testing.T) (old, next *CA, cross *x509.Certificate) {
	t.Helper()
	old = newCA(t, testCluster)
	next = must(must(NextCA(testCluster, ECDSAP256, time.Now())).AllowCrossSigning())
	return old, next, must(next.CrossSign(old.Certificate(), time.Now()))
}

func TestEitherCAVerifiesACrossSignedListener(t *testing.T) {
	old, next, cross := crossSigned(t)
	node := newIdentity(t, old, "n1")
	certPEM, keyPEM, err := old.Issue(Profile{Kind: KindServer, Names: []string{"localhost"}}, time.Now())
	file := filepath.Join(t.TempDir(), "shared.pem")
	if err != nil || WritePrivate(file, slices.Concat(certPEM, keyPEM)) != nil {
		t.Fatal("cannot write the certificate file", err)
	}
	own, fromFile := must(OpenListener(ListenerConfig{}, node)), must(OpenListener(ListenerConfig{CertFile: file}, node))
	if _, cli := shake(own.Config(), dial(next.Certificate(), "localhost")); cli.err == nil {
		t.Error("the new CA verifies the node without a cross-certificate")
	}
	node.SetCrossCertificate(cross)
	require.NoError(t, node.Replace(nil, nil, slices.Concat(next.CertPEM(), old.CertPEM())))
	for _, l := range []*Listener{own, fromFile} {
		mustShake(t, l.Config(), dial(old.Certificate(), "localhost"))
		mustShake(t, l.Config(), dial(next.Certificate(), "localhost"))
	}

	m := issueNode(t, next, Profile{Kind: KindNode, Name: "n1"}, time.Now())
	require.NoError(t, node.Replace(m.Cert, m.Key, m.CA))
	mustShake(t, fromFile.Config(), dial(next.Certificate(), "localhost"))
	if _, cli := mustShake(t, own.Config(), dial(next.Certificate(), "localhost")); len(cli.state.PeerCertificates) != 1 {
		t.Error("a certificate of the new CA is sent with the cross-certificate")
	}
}

func TestCrossCertificateDoesNotExtendTrustInARetiredCA(t *testing.T) {
	old, next, cross := crossSigned(t)
	node := newIdentity(t, next, "n1")
	client := newPair(t, old, Profile{Kind: KindClient, Name: "u"}, time.Now())
	for name, server := range map[string]*tls.Config{
		"the cluster's CAs": must(OpenListener(ListenerConfig{RequireClientCert: true}, node)).Config(),
		"client_ca_file":    trusting(t, next, next.Certificate(), false),
	} {
		if srv, _ := shake(server, presenting(client.PrivateKey, client.Certificate[0], cross.Raw)); srv.err == nil {
			t.Errorf("%s: a client of the retired CA is accepted", name)
		}
	}
	peer := []*x509.Certificate{newIdentity(t, old, "n2").Leaf(), cross}
	_, err := verifyChain(peer, node.current.Load().roots, x509.ExtKeyUsageServerAuth)
	wantErr(t, err, ErrUntrusted, "fewer intermediate CAs")
}
