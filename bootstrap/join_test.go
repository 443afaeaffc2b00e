package bootstrap

import (
	"crypto/tls"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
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

// A join is asked again only of a member that does not know the level, and then without it.
func TestJoinAsksAnOlderMemberAgain(t *testing.T) {
	const level = float64(fsm.Level)
	for _, tt := range []struct {
		name, refusal string // of a request with a level
		joins         bool
		levels        []any // of each request; nil: it has no such field
	}{
		{"of this version", "", true, []any{level}},
		{"released", `the request cannot be read: json: unknown field "level"`, true, []any{level, nil}},
		{"that refuses the token", "the token has expired", false, []any{level}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var mu sync.Mutex
			var levels []any
			address, token := member(t, func(w http.ResponseWriter, r *http.Request) {
				var req map[string]any
				if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				levels = append(levels, req["level"])
				if req["level"] != nil && tt.refusal != "" {
					w.WriteHeader(http.StatusBadRequest)
				}
				if err := json.NewEncoder(w).Encode(map[string]string{"error": tt.refusal}); err != nil {
					t.Error(err)
				}
			})
			_, err := sendJoin(t.Context(), address, token, membership.JoinRequest{Node: "b"})
			mu.Lock()
			defer mu.Unlock()
			if (err == nil) != tt.joins || !slices.Equal(levels, tt.levels) {
				t.Errorf("%v after requests with the levels %v, want %v", err, levels, tt.levels)
			}
		})
	}
}
