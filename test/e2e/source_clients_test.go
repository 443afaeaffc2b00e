//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// deviceRegistry is a service for EMQX that decides by the client ID. The meters share one password, and each door has
// its own. It allows each device the topics under its ID, or a lock those under its password.
type deviceRegistry struct {
	down    atomic.Bool
	delay   atomic.Int64
	revoked sync.Map // client IDs
}

func (s *deviceRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Username, Password, ClientID string }
	_ = json.NewDecoder(r.Body).Decode(&q)    // An empty request is denied.
	time.Sleep(time.Duration(s.delay.Load())) // The service is slow.
	_, revoked := s.revoked.Load(q.ClientID)
	isMeter := strings.HasSuffix(q.Username, "meters") && q.Password == "product-key" && q.ClientID != "stranger"
	switch {
	case s.down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	case !revoked && (isMeter || q.Username == "locks" || q.Username == "doors" && q.Password == "secret-"+q.ClientID):
		rule := keys{"permission": "allow", "action": "all", "topic": "dev/" + q.ClientID + "/#"}
		if q.Username == "locks" {
			rule["topic"] = "dev/" + q.Password + "/#"
		}
		tenant, _, _ := strings.Cut(q.Username, ".")
		_ = json.NewEncoder(w).Encode(keys{"result": "allow", "acl": []keys{rule}, "tenant": tenant}) // The login fails if this does.
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

// useRegistry makes a deviceRegistry the cluster's backend, and denies whatever that does not allow.
func (c *Cluster) useRegistry(remember, tenantField string) *deviceRegistry {
	s := new(deviceRegistry)
	service := keys{"url": startHTTPServer(c.t, s).URL, "emqx": true, "tenant_field": tenantField}
	c.setSources(keys{"order": []string{"http"}, "remember": remember, "http": service})
	c.Nodes[0].CLI("acl", "set", "*", "deny both #")
	return s
}

func (n *Node) asMeter() login { return login{address: n.Plain, user: "meters", pass: "product-key"} }

// isNotAdmitted accepts a refusal and a close without CONNACK.
func (l login) isNotAdmitted(t *testing.T, client string) {
	t.Helper()
	if _, ack, err := l.connect(t, clean(client)); err == nil && ack.Reason == 0 {
		t.Errorf("%s is admitted as %s", client, l.user)
	}
}

func TestSourceAnswersForEachClient(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, count := NewCluster(t, Options{Flags: cheap}), whole(30, 10_000)
		s, n := c.useRegistry("1h", ""), c.Followers()[0]
		checkMeters := func() {
			t.Helper()
			running := c.Running()
			inParallel(count, 30, func(i int) {
				meter, err := running[i%len(running)].asMeter().insist(t, clean(fmt.Sprint("m", i)))
				if err != nil {
					t.Error(err)
					return
				}
				meter.mayPublish(map[string]bool{fmt.Sprintf("dev/m%d/x", i): true, fmt.Sprintf("dev/m%d/x", i+1): false})
				_ = meter.Close() // The next round replaces the session.
			})
			n.asMeter().isNotAdmitted(t, "stranger")
		}
		checkMeters()
		door := func(id string) login { return login{address: n.Plain, user: "doors", pass: "secret-" + id} }
		first := door("d1").must(t, clean("d1"))
		door("d2").must(t, clean("d2")).mayPublish(map[string]bool{"dev/d2/x": true, "dev/d1/x": false})
		first.mayPublish(map[string]bool{"dev/d1/x": true, "dev/d2/x": false})
		door("d1").isNotAdmitted(t, "d2")
		door("d1").isNotAdmitted(t, "d3")
		locks := map[string]*Client{}
		for _, key := range []string{"k1", "k2", "k3"} {
			locks[key] = login{address: n.Plain, user: "locks", pass: key}.must(t, clean(""))
		}
		for key, lock := range locks {
			lock.mayPublish(map[string]bool{"dev/k1/x": key == "k1", "dev/k2/x": key == "k2", "dev/k3/x": key == "k3"})
		}
		if u, err := n.adminOf("").ShowUser(inprocess.Context(t), "doors"); err != nil || !u.HasPassword {
			t.Errorf("the user is shown as %+v, %v", u, err)
		}

		s.down.Store(true)
		c.Leader().Kill()
		time.Sleep(2 * time.Minute) // The survivors elect a leader.
		checkMeters()
		door("d1").isNotAdmitted(t, "d2")
	})
}

func TestSourceForgetsOldClients(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
		s, n := c.useRegistry("1m", ""), c.Nodes[0]
		n.edit(func(file keys) { file["auth"].(keys)["sources"].(keys)["max_age"] = "2m" })
		n.apply()
		c.must(n.asMeter().must(t, clean("once")).Close())
		stays := persistent("stays", 60)
		stays.KeepAlive = 0
		meter := n.asMeter().must(t, stays)
		time.Sleep(11 * time.Minute) // The leader deletes old logins every ten minutes.
		meter.mayPublish(map[string]bool{"dev/stays/x": true, "dev/once/x": false})

		n.edit(func(file keys) { file["auth"].(keys)["sources"].(keys)["max_age"] = "1h" })
		n.apply()
		s.down.Store(true)
		n.asMeter().isNotAdmitted(t, "once")
		n.asMeter().must(t, stays)
	})
}

// The backend takes two of its three seconds, and is due for a probe too.
func TestSlowRefusalStands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
		s, n := c.useRegistry("1s", ""), c.Nodes[0]
		c.must(n.asMeter().must(t, clean("left")).Close())
		s.revoked.Store("left", true)
		s.delay.Store(int64(2 * time.Second))
		time.Sleep(2 * time.Minute) // The answer and the last probe become old.
		if _, ack, err := n.asMeter().connect(t, clean("left")); err != nil || ack.Reason != badLogin {
			t.Errorf("the revoked meter gets %v, %v", ack, err)
		}
	})
}

func TestSourceRespectsTenants(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1, Flags: cheap})
		c.useRegistry("1h", "tenant")
		n, key := c.Nodes[0], c.file("key", "product-key")
		n.addTenant("acme", api.TenantQuotaChanges{Users: new(int64(2))})
		says(t, n.CLI("source", "test", "acme.meters", "--password-file", key), "accept")
		n.refusesCLI([]string{"source", "test", "acmee.meters", "--password-file", key})

		login{address: n.Plain, user: "acme.meters", pass: "product-key"}.must(t, clean("m1"))
		for range 5 {
			login{address: n.Plain, user: "acme.surplus-meters", pass: "product-key"}.isNotAdmitted(t, "m2")
		}
		if records := n.CLI("audit", "list", "--operation", "user/learn"); strings.Contains(records, "surplus") || !strings.Contains(records, "acme.meters") {
			t.Errorf("a user beyond the quota was proposed:\n%s", records)
		}
	})
}
