//go:build linux

package access

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestSourceRefusesEverybody has each node serve one device, so no node can decide alone.
func TestSourceRefusesEverybody(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var gone, revoked atomic.Bool
		server := harness.StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q struct{ Username, Password string }
			_ = json.NewDecoder(r.Body).Decode(&q) // an empty one is refused
			if revoked.Load() && strings.HasPrefix(q.Username, "dev") || gone.Load() || q.Password != "pw-"+q.Username {
				http.NotFound(w, r)
			} else {
				w.WriteHeader(http.StatusNoContent)
			}
		}))
		c := harness.NewCluster(t, harness.Options{})
		c.SetSources(harness.Fields{"order": []string{"http"}, "remember": "1s", "timeout": "20s", "http": harness.Fields{"url": server.URL, "emqx": true}})
		n := c.Nodes[0]
		var devices []*harness.Client
		for i, node := range c.Nodes {
			devices = append(devices, node.As(fmt.Sprint("dev", i)).Must(t, harness.Clean("")))
		}
		awaitDown := func(want float64) {
			t.Helper()
			for _, node := range c.Nodes {
				harness.Await(t, harness.Patience, func() bool { return node.Metric("mqcluster_node_sources_down") == want }, func() string {
					return fmt.Sprintf("%s does not count %v backends as down", node.ID, want)
				})
			}
		}
		wantConnected := func() {
			t.Helper()
			for i, device := range devices {
				if err := device.Ping(); err != nil {
					t.Fatalf("dev%d was disconnected: %v", i, err)
				}
			}
		}

		gone.Store(true)
		awaitDown(1)
		harness.AwaitAlarm(t, n, "refuses all known users")
		wantConnected()
		n.As("dev1").Hears(t, 0) // with the cached password
		if _, ack, _ := n.As("new").Connect(t, harness.Clean("")); ack != nil {
			t.Errorf("a new user is answered %v during the outage", ack)
		}
		gone.Store(false)
		awaitDown(0)
		wantConnected()

		// Revoking everybody on purpose looks the same, until the backend accepts somebody.
		revoked.Store(true)
		awaitDown(1)
		n.RefusesCLI([]string{"source", "test"})
		harness.Says(t, n.CLI("source", "test", "anna", "--password-file", c.File("pw", "pw-anna")), "accept")
		for i, device := range devices {
			if _, err := device.AwaitClose(harness.Patience); err != nil {
				t.Errorf("dev%d stays connected: %v", i, err)
			}
		}
		awaitDown(0)
		n.As("dev1").Hears(t, harness.BadLogin)
	})
}
