//go:build linux

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// serviceWithManyRules gives the users app… 600 rules, and the user meter one. With ownRule, one of the 600 names the client.
func serviceWithManyRules(ownRule bool) http.HandlerFunc {
	var rules bytes.Buffer
	for i := range 599 {
		fmt.Fprintf(&rules, `{"permission":"allow","action":"subscribe","topic":"building/3/meters/water-%05d/#"},`, i)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		var q struct{ Username, Password, ClientID string }
		_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is denied.
		many, topic := rules.Bytes(), "up"
		if q.Username == "meter" {
			many = nil
		} else if ownRule {
			topic = q.ClientID
		}
		if q.Password != "right" {
			w.WriteHeader(http.StatusForbidden)
		}
		_, _ = fmt.Fprintf(w, `{"result":"allow","acl":[%s{"permission":"allow","action":"publish","topic":%q}]}`, many, topic) // The login fails if this does.
	}
}

// TestRandomClientIDs has a program log in with a new client ID each time, at a node with the least memory.
func TestRandomClientIDs(t *testing.T) {
	const memory = 128 << 20
	// Different answers reach their limit within 200 logins, so more of them add nothing.
	for name, load := range map[string]struct {
		perConnection, ownRule, ownUser bool
		logins                          int
	}{
		"cache":             {logins: harness.Sized(1000, 100_000)},
		"different answers": {ownRule: true, logins: harness.Sized(500, 10_000)},
		"different users":   {ownRule: true, ownUser: true, logins: harness.Sized(500, 10_000)},
		"per connection":    {perConnection: true, ownRule: true, ownUser: true, logins: harness.Sized(1000, 100_000)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			service := httptest.NewServer(serviceWithManyRules(load.ownRule))
			defer service.Close()
			c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: append([]string{"--limits.memory", "128MiB"}, harness.CheapHashes...)})
			c.SetSources(harness.Fields{
				"order": []string{"http"}, "timeout": "1m", "http": harness.Fields{"url": service.URL, "emqx": true, "per_connection": load.perConnection},
			})
			n, meter := c.Nodes[0], harness.Login{Address: c.Nodes[0].Plain, User: "meter", Pass: "right"}
			c.Must(meter.Must(t, harness.Clean("sleeper")).Close())
			stays := harness.Clean("stays")
			stays.KeepAlive = 0
			connected := harness.Login{Address: n.Plain, User: "app", Pass: "right"}.Must(t, stays)

			var refused atomic.Int64
			harness.InParallel(load.logins, 4, func(int) {
				id, user := "mqttjs_"+rand.Text()[:8], "app"
				if load.ownUser {
					user += id
				}
				if !logsInOnce(t, n.Plain, user, id) {
					refused.Add(1)
				}
			})
			meter.Must(t, harness.Clean("new")).MayPublish(map[string]bool{"up": true})
			c.Must(connected.Ping())
			used, state := n.Metric("mqcluster_node_memory_used_bytes"), harness.AllocatedBytes(n.Path("state"))
			t.Logf("%d logins, %d refused: memory %.0f MiB, state %d MiB, data directory %d MiB",
				load.logins, refused.Load(), used/(1<<20), state>>20, harness.AllocatedBytes(n.Dir)>>20)
			// Each login that was stored whole would add 25 KB.
			if refused.Load() > 0 || used > memory*3/4 || state == 0 || state > memory {
				t.Error("the logins have filled the node")
			}
			if load.perConnection {
				return
			}
			if listed := n.CLI("problems"); strings.Contains(listed, "cached answers") != (load.ownRule || harness.Long()) {
				t.Errorf("these problems are listed:\n%s", listed)
			}
			service.Close()
			meter.Must(t, harness.Clean("sleeper")) // Its cached answer has not been displaced.
		})
	}
}

// logsInOnce is Login.Connect for a test with so many logins that it cannot keep their connections until its end.
func logsInOnce(t *testing.T, address, user, client string) bool {
	raw, err := rawmqtt.Dial(t.Context(), address, nil, 5)
	if err != nil {
		return false
	}
	defer raw.Close()
	o := harness.Clean(client)
	o.Username, o.Password = &user, new("right")
	ack, err := raw.Connect(o)
	return err == nil && ack.Reason == 0
}
