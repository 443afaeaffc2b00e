package ops

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestWhichInvalidCertificateBlocksClients(t *testing.T) {
	now := time.Now()
	plain, secure := config.Listener{Kind: "tcp"}, config.Listener{Kind: "tls"}
	ownFile := secure
	ownFile.TLS.CertFile = "server.pem"
	type listeners = []config.Listener
	expired := now.Add(-time.Hour)
	for name, tt := range map[string]struct {
		cert        alarm.InvalidCert
		othersValid bool
		listeners   listeners
		want        bool
	}{
		"the mesh's, on this node":     {alarm.InvalidCert{}, true, listeners{plain}, true},
		"the mesh's, on all nodes":     {alarm.InvalidCert{}, false, listeners{secure}, false},
		"no listener presents it":      {alarm.InvalidCert{ForClients: true, Until: expired}, true, listeners{plain, ownFile}, false},
		"one does, on this node":       {alarm.InvalidCert{ForClients: true, Until: expired}, true, listeners{plain, secure}, true},
		"one does, on all nodes":       {alarm.InvalidCert{ForClients: true, Until: expired}, false, listeners{plain, secure}, false},
		"all do, on all nodes":         {alarm.InvalidCert{ForClients: true, Until: expired}, false, listeners{secure}, true},
		"all clocks may be far behind": {alarm.InvalidCert{ForClients: true, Until: now.Add(time.Hour)}, false, listeners{secure}, false},
	} {
		tt.cert.Clock = now
		if got := blocksClients(tt.cert, tt.othersValid, tt.listeners); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestHasOtherValidNode(t *testing.T) {
	mesh := nodeStatus{Now: 1, Ready: true, InvalidCert: alarm.InvalidCert{Until: time.Now()}}
	listener := mesh
	listener.InvalidCert.ForClients = true
	ready, silent, expired := nodeStatus{Now: 1, Ready: true}, nodeStatus{}, nodeStatus{InvalidCert: alarm.InvalidCert{Refused: true}}
	up := &logpb.Member{Node: "b", Incarnation: 1}
	for name, tt := range map[string]struct {
		own, other nodeStatus
		member     *logpb.Member
		want       bool
	}{
		"nothing is wrong":         {ready, ready, up, false},
		"the other is ready":       {listener, ready, up, true},
		"it is a witness":          {listener, ready, &logpb.Member{Node: "b", Incarnation: 1, Witness: true}, false},
		"it has the same problem":  {listener, listener, up, false},
		"it does not answer":       {listener, silent, up, false},
		"it refuses this node":     {mesh, silent, up, true},
		"it is down":               {mesh, silent, &logpb.Member{Node: "b"}, false},
		"its own has expired, too": {mesh, expired, up, false},
	} {
		members := []*logpb.Member{{Node: "a", Incarnation: 1}, tt.member}
		if got := hasOtherValidNode("a", members, []nodeStatus{tt.own, tt.other}); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
