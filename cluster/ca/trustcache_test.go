package ca

import (
	"log/slog"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/test/support/require"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// trustNode is the Authority of a node without a leader, and the state that it reads.
type trustNode struct {
	State
	authority *Authority
	ca        *mtls.CA
	dir       string
	setting   string
	changes   int // calls of OnTrustChange
}

type leaderlessLog struct{ cluster.Log }

func (leaderlessLog) Leader() (string, bool) { return "", false }

func newTrustNode(t *testing.T) *trustNode {
	t.Helper()
	n := &trustNode{ca: testCA(t), dir: t.TempDir()}
	key, err := mtls.NewNodeKey()
	require.NoError(t, err)
	csr, err := mtls.NewNodeRequest(key)
	require.NoError(t, err)
	m := mtls.Material{CA: n.ca.CertPEM()}
	m.Cert, err = n.ca.Sign(csr, mtls.Profile{Kind: mtls.KindNode, Name: "a"}, time.Now())
	require.NoError(t, err)
	m.Key, err = mtls.MarshalKey(key)
	require.NoError(t, err)
	identity, err := mtls.CreateIdentity(n.dir, n.ca.ClusterID(), m)
	require.NoError(t, err)
	n.authority = &Authority{
		cluster: cluster.New("a", leaderlessLog{}, nil, nil), consensus: new(consensus.Consensus), store: n, identity: identity,
		onTrustChange: func() { n.changes++ }, log: slog.New(slog.DiscardHandler),
	}
	n.store(NewTrustConfig(n.ca))
	return n
}

func (n *trustNode) Setting(key string) (string, bool) { return n.setting, key == settingCA }

func (n *trustNode) store(r TrustConfig) { n.setting = r.Command().GetSettingPut().GetValue() }

// rotate stores a TrustConfig with a second CA and a cross-certificate.
func (n *trustNode) rotate(t *testing.T) {
	t.Helper()
	r := n.authority.TrustConfig()
	_, err := r.addCA(testCA(t), true, time.Now())
	require.NoError(t, err)
	n.store(r)
}

func TestChangedTrustIsAppliedAndRetried(t *testing.T) {
	n := newTrustNode(t)
	expect := func(when string, cas, changes int) {
		t.Helper()
		n.authority.applyTrustConfig(t.Context())
		if got := len(n.authority.identity.CAs()); got != cas || n.changes != changes {
			t.Fatalf("%s, the node trusts %d CAs after %d changes; want %d after %d", when, got, n.changes, cas, changes)
		}
	}
	expect("at first", 1, 0)
	n.rotate(t)
	require.NoError(t, os.RemoveAll(n.dir))
	require.NoError(t, os.WriteFile(n.dir, nil, 0o600))
	expect("while it cannot write its files", 1, 0)
	require.NoError(t, os.Remove(n.dir))
	require.NoError(t, os.Mkdir(n.dir, 0o700))
	expect("once it can", 2, 1)
	expect("later", 2, 1)
	n.store(NewTrustConfig(n.ca))
	expect("after another change", 1, 2)
}

// Parsing a single certificate takes more allocations than this test allows.
func TestUnchangedTrustIsNotParsedAgain(t *testing.T) {
	n := newTrustNode(t)
	for _, when := range []string{"with one CA", "during a rotation"} {
		allocations := testing.AllocsPerRun(20, func() {
			n.authority.applyTrustConfig(t.Context())
			n.authority.TrustConfig().stage()
		})
		if allocations > 25 {
			t.Errorf("%s, a check makes %v allocations", when, allocations)
		}
		n.rotate(t)
	}
}

func TestCachedCrossCertificateExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTrustNode(t)
		n.rotate(t)
		cross := n.authority.TrustConfig().crossCertificate(time.Now())
		if cross == nil {
			t.Fatal("there is no cross-certificate")
		}
		time.Sleep(time.Until(cross.NotAfter) + time.Second)
		if n.authority.TrustConfig().crossCertificate(time.Now()) != nil {
			t.Error("the cross-certificate is still used after it has expired")
		}
	})
}

func TestEditedTrustConfigLeavesTheCacheAlone(t *testing.T) {
	n := newTrustNode(t)
	n.rotate(t)
	r := n.authority.TrustConfig()
	want := r.pins()
	slices.Reverse(r.certs())
	r.Trusted, r.Cross = n.ca.CertPEM(), nil
	if got := r.pins(); !slices.Equal(got, []string{n.ca.Pin()}) || r.crossCertificate(time.Now()) != nil {
		t.Errorf("the edited copy has the CAs %v, or still has a cross-certificate", got)
	}
	if got := n.authority.TrustConfig().pins(); !slices.Equal(got, want) {
		t.Errorf("the stored CAs are now %v, want %v", got, want)
	}
}
