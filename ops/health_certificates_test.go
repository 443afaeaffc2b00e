package ops

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/config"
)

func TestWhichInvalidCertificateBlocksClients(t *testing.T) {
	now := time.Now()
	plain, secure := config.Listener{Kind: "tcp"}, config.Listener{Kind: "tls"}
	ownFile := secure
	ownFile.TLS.CertFile = "server.pem"
	type listeners = []config.Listener
	expired := now.Add(-time.Hour)
	for name, tt := range map[string]struct {
		cert      ca.InvalidCert
		listeners listeners
		want      bool
	}{
		"the mesh's, on this node":     {ca.InvalidCert{OthersValid: true}, listeners{plain}, true},
		"the mesh's, on all nodes":     {ca.InvalidCert{}, listeners{secure}, false},
		"no listener presents it":      {ca.InvalidCert{ForClients: true, NotAfter: expired, OthersValid: true}, listeners{plain, ownFile}, false},
		"one does, on this node":       {ca.InvalidCert{ForClients: true, NotAfter: expired, OthersValid: true}, listeners{plain, secure}, true},
		"one does, on all nodes":       {ca.InvalidCert{ForClients: true, NotAfter: expired}, listeners{plain, secure}, false},
		"all do, on all nodes":         {ca.InvalidCert{ForClients: true, NotAfter: expired}, listeners{secure}, true},
		"all clocks may be far behind": {ca.InvalidCert{ForClients: true, NotAfter: now.Add(time.Hour)}, listeners{secure}, false},
	} {
		if got := blocksClients(&tt.cert, tt.listeners, now); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
