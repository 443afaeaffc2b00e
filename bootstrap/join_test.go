package bootstrap

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// meshPort hides its TLS from net/http, which would refuse the mesh's protocol.
type meshPort struct {
	net.Listener
	config *tls.Config
}

func (l meshPort) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{tls.Server(conn, l.config)}, nil
}

// member answers joins with h, and returns its address and a token for it.
func member(t *testing.T, h http.HandlerFunc) (string, mtls.Token) {
	t.Helper()
	ca, err := mtls.NewCA("cluster", time.Now())
	must(t, err)
	config := config.Defaults()
	config.Node.ID = "a"
	id, err := createIdentity(datadir.Dir(t.TempDir()), ca, config)
	must(t, err)
	token, err := mtls.NewToken(id.Pin())
	must(t, err)
	s := httptest.NewUnstartedServer(h)
	s.Listener = meshPort{s.Listener, id.MeshServer(mesh.ProtoJoin)}
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), token
}
