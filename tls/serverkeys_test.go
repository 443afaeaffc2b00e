package mtls

import (
	"crypto"
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// issueServer signs certificates for the keys and has the identity use them.
func issueServer(t testing.TB, ca *CA, i *Identity, keys []crypto.Signer) {
	t.Helper()
	var certs [][]byte
	for _, key := range keys {
		certs = append(certs, must(ca.Sign(must(NewNodeRequest(key)), Profile{Kind: KindNode, Name: i.ID(), ForClients: true}, time.Now())))
	}
	require.NoError(t, i.ReplaceServer(keys, certs))
}

// knowsOnlyRSA are the settings of a small device: one suite, for RSA. The name that
// it asks for is in no certificate, because it pins the key.
func knowsOnlyRSA() *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, ServerName: "broker.lan", MaxVersion: tls.VersionTLS12,
		CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256},
	}
}

// seen are the hashes of the keys that clients see: who knows ECDSA, and who does not.
func seen(t *testing.T, l *Listener) (out [2]string) {
	t.Helper()
	for i, client := range []*tls.Config{{InsecureSkipVerify: true}, knowsOnlyRSA()} {
		_, cli := mustShake(t, l.Config(), client)
		out[i] = PinOf(cli.state.PeerCertificates[0])
	}
	return out
}

// Devices pin the keys that a listener shows: they stay whatever is renewed.
func TestServerKeysStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, next := newCA(t, testCluster), newCA(t, testCluster)
		node := newIdentity(t, ca, "n1")
		l := must(OpenListener(ListenerConfig{}, node))
		_, cli := mustShake(t, l.Config(), &tls.Config{InsecureSkipVerify: true})
		before := PinOf(cli.state.PeerCertificates[0])

		issueServer(t, ca, node, must(node.ServerKeys(nil)))
		first := seen(t, l)
		if first[0] != before {
			t.Error("who has pinned the node's key before sees another one")
		}
		if first[0] == first[1] {
			t.Error("both clients see one key")
		}
		check := func(what string) {
			t.Helper()
			if now := seen(t, l); now != first {
				t.Errorf("%s: clients see %v, and saw %v", what, now, first)
			}
		}
		m := issueNode(t, ca, Profile{Kind: KindNode, Name: "n1"}, time.Now())
		require.NoError(t, node.Replace(m.Cert, m.Key, nil))
		check("the mesh has a new key")
		time.Sleep(20 * 24 * time.Hour)
		issueServer(t, ca, node, must(node.ServerKeys(nil)))
		check("renewed")

		both := append(ca.CertPEM(), next.CertPEM()...)
		require.NoError(t, node.Replace(nil, nil, both))
		issueServer(t, next, node, must(node.ServerKeys(nil)))
		m = issueNode(t, next, Profile{Kind: KindNode, Name: "n1"}, time.Now())
		require.NoError(t, node.Replace(m.Cert, m.Key, next.CertPEM()))
		check("of another CA")

		l = must(OpenListener(ListenerConfig{}, must(OpenIdentity(node.dir, testCluster))))
		check("restarted")

		issueServer(t, next, node, must(NewServerKeys()))
		if now := seen(t, must(OpenListener(ListenerConfig{}, node))); now[0] == first[0] || now[1] == first[1] {
			t.Error("new keys were asked for, and clients see an old one")
		}
	})
}

// What clients are shown opens nothing on the mesh, and its time is looked at.
func TestServerCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, testCluster)
		node, peer := newIdentity(t, ca, "n1"), newIdentity(t, ca, "n2")
		keys := must(node.ServerKeys(nil))
		issueServer(t, ca, node, keys)
		l := must(OpenListener(ListenerConfig{}, node))
		srv, _ := shake(peer.MeshServer("", "raft"), mallory(&node.current.Load().serverCerts[0], "raft"))
		wantErr(t, errors.New(Describe(srv.err)), nil, "not valid for this purpose")
		if err := CheckName(l.Leaf(), "localhost"); err != nil || l.Leaf().Equal(node.Leaf()) {
			t.Errorf("the listener shows %s: %v", displayName(l.Leaf()), err)
		}

		wrong := must(ca.Sign(must(NewNodeRequest(keys[0])), Profile{Kind: KindNode, Name: "n1", ForClients: true}, time.Now()))
		wantErr(t, node.ReplaceServer(keys, [][]byte{wrong, wrong}), ErrKeyMismatch)
		foreign := must(newCA(t, testCluster).Sign(must(NewNodeRequest(keys[0])), Profile{Kind: KindNode, Name: "n1", ForClients: true}, time.Now()))
		wantErr(t, node.ReplaceServer(keys[:1], [][]byte{foreign}), ErrUntrusted)

		// A node that was off for long: its own certificate serves until there are new ones.
		time.Sleep(31 * 24 * time.Hour)
		node = must(RenewExpired(node.dir, ca, time.Now()))
		if l = must(OpenListener(ListenerConfig{}, node)); !l.Leaf().Equal(node.Leaf()) {
			t.Error("an expired certificate is served")
		}
		if now := must(node.ServerKeys(nil)); !samePublicKey(now[0].Public(), keys[0].Public()) || !samePublicKey(now[1].Public(), keys[1].Public()) {
			t.Error("the keys are lost with their certificates' time")
		}
	})
}

func TestServerFileIsDamaged(t *testing.T) {
	ca := newCA(t, testCluster)
	node := newIdentity(t, ca, "n1")
	issueServer(t, ca, node, must(node.ServerKeys(nil)))
	path := filepath.Join(node.dir, fileServer)
	require.NoError(t, os.WriteFile(path, []byte("-----BEGIN"), 0o600))
	_, err := OpenIdentity(node.dir, testCluster)
	wantErr(t, err, nil, path, "remove it")
}
