package mtls

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// A node that renews its own certificate gets back into the mesh, unless the last one from the leader is revoked.
func TestSelfRenewalKeepsARevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, testCluster)
		peer, node := newIdentity(t, ca, "n1"), newIdentity(t, ca, "n2")
		recorded := Serial(node.Leaf())
		connect := func() error {
			srv, _ := shake(peer.MeshServer("join", "raft"), node.MeshClient("n1", "raft"))
			return srv.err
		}
		for _, renew := range []func(){
			func() { require.NoError(t, node.RenewExpired(ca, time.Now())) },
			func() { node = must(RenewExpired(node.dir, ca, time.Now())) },
		} {
			time.Sleep(DefaultNodeLifetime + day)
			require.NoError(t, peer.RenewExpired(ca, time.Now()))
			peer.SetAllowed(nil)
			wantErr(t, connect(), ErrExpired)
			if renew(); !node.IsSelfRenewed() {
				t.Error("the certificate does not say that the node has signed it")
			}
			require.NoError(t, connect())
			peer.SetAllowed(func(_, serial string) error {
				if serial == recorded {
					return errors.New("revoked")
				}
				return nil
			})
			wantErr(t, connect(), ErrRevoked)
		}
	})
}
