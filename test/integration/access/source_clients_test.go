//go:build linux

package access

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// useRegistry makes a DeviceRegistry the cluster's backend, and denies whatever that does not allow.
func useRegistry(c *harness.Cluster, remember, tenantField string) *harness.DeviceRegistry {
	s := new(harness.DeviceRegistry)
	service := harness.Fields{"url": harness.StartHTTPServer(c.T, s).URL, "emqx": true, "tenant_field": tenantField}
	c.SetSources(harness.Fields{"order": []string{"http"}, "remember": remember, "http": service})
	c.Nodes[0].CLI("acl", "set", "*", "deny both #")
	return s
}

func asMeter(n *harness.Node) harness.Login {
	return harness.Login{Address: n.Plain, User: "meters", Pass: "product-key"}
}

func TestSourceAnswersForEachClient(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, count := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes}), harness.Sized(30, 10_000)
		s, n := useRegistry(c, "1h", ""), c.Followers()[0]
		checkMeters := func() {
			t.Helper()
			running := c.Running()
			harness.InParallel(count, 30, func(i int) {
				meter, err := asMeter(running[i%len(running)]).Insist(t, harness.Clean(fmt.Sprint("m", i)))
				if err != nil {
					t.Error(err)
					return
				}
				meter.MayPublish(map[string]bool{fmt.Sprintf("dev/m%d/x", i): true, fmt.Sprintf("dev/m%d/x", i+1): false})
				_ = meter.Close() // The next round replaces the session.
			})
			asMeter(n).IsNotAdmitted(t, "stranger")
		}
		checkMeters()
		door := func(id string) harness.Login {
			return harness.Login{Address: n.Plain, User: "doors", Pass: "secret-" + id}
		}
		first := door("d1").Must(t, harness.Clean("d1"))
		door("d2").Must(t, harness.Clean("d2")).MayPublish(map[string]bool{"dev/d2/x": true, "dev/d1/x": false})
		first.MayPublish(map[string]bool{"dev/d1/x": true, "dev/d2/x": false})
		door("d1").IsNotAdmitted(t, "d2")
		door("d1").IsNotAdmitted(t, "d3")
		locks := map[string]*harness.Client{}
		for _, key := range []string{"k1", "k2", "k3"} {
			locks[key] = harness.Login{Address: n.Plain, User: "locks", Pass: key}.Must(t, harness.Clean(""))
		}
		for key, lock := range locks {
			lock.MayPublish(map[string]bool{"dev/k1/x": key == "k1", "dev/k2/x": key == "k2", "dev/k3/x": key == "k3"})
		}
		if u, err := n.AdminOf("").ShowUser(inprocess.Context(t), "doors"); err != nil || !u.HasPassword {
			t.Errorf("the user is shown as %+v, %v", u, err)
		}

		s.Down.Store(true)
		c.Leader().Kill()
		time.Sleep(2 * time.Minute) // The survivors elect a leader.
		checkMeters()
		door("d1").IsNotAdmitted(t, "d2")
	})
}

func TestSourceForgetsOldClients(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		s, n := useRegistry(c, "1m", ""), c.Nodes[0]
		n.Edit(func(file harness.Fields) { file["auth"].(harness.Fields)["sources"].(harness.Fields)["max_age"] = "2m" })
		n.Apply()
		c.Must(asMeter(n).Must(t, harness.Clean("once")).Close())
		stays := harness.Persistent("stays", 60)
		stays.KeepAlive = 0
		meter := asMeter(n).Must(t, stays)
		time.Sleep(11 * time.Minute) // The leader deletes old logins every ten minutes.
		meter.MayPublish(map[string]bool{"dev/stays/x": true, "dev/once/x": false})

		n.Edit(func(file harness.Fields) { file["auth"].(harness.Fields)["sources"].(harness.Fields)["max_age"] = "1h" })
		n.Apply()
		s.Down.Store(true)
		asMeter(n).IsNotAdmitted(t, "once")
		asMeter(n).Must(t, stays)
	})
}

// The backend takes two of its three seconds, and is due for a probe too.
func TestSlowRefusalStands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		s, n := useRegistry(c, "1s", ""), c.Nodes[0]
		c.Must(asMeter(n).Must(t, harness.Clean("left")).Close())
		s.Revoked.Store("left", true)
		s.Delay.Store(int64(2 * time.Second))
		time.Sleep(2 * time.Minute) // The answer and the last probe become old.
		if _, ack, err := asMeter(n).Connect(t, harness.Clean("left")); err != nil || ack.Reason != harness.BadLogin {
			t.Errorf("the revoked meter gets %v, %v", ack, err)
		}
	})
}

func TestSourceRespectsTenants(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		useRegistry(c, "1h", "tenant")
		n, key := c.Nodes[0], c.File("key", "product-key")
		n.AddTenant("acme", api.TenantQuotaChanges{Users: new(int64(2))})
		harness.Says(t, n.CLI("source", "test", "acme.meters", "--password-file", key), "accept")
		n.RefusesCLI([]string{"source", "test", "acmee.meters", "--password-file", key})

		harness.Login{Address: n.Plain, User: "acme.meters", Pass: "product-key"}.Must(t, harness.Clean("m1"))
		for range 5 {
			harness.Login{Address: n.Plain, User: "acme.surplus-meters", Pass: "product-key"}.IsNotAdmitted(t, "m2")
		}
		if records := n.CLI("audit", "list", "--operation", "user/learn"); strings.Contains(records, "surplus") || !strings.Contains(records, "acme.meters") {
			t.Errorf("a user beyond the quota was proposed:\n%s", records)
		}
	})
}

func TestSourceCannotGiveARemovedDeviceToThePark(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		useRegistry(c, "1h", "tenant")
		n := c.Nodes[0]
		n.CLI("tenant", "set", "acme", "--yes")
		meter := harness.Login{Address: n.Plain, User: "park.meters", Pass: "product-key"} // The registry names the park.
		meter.Must(t, harness.Clean("m1"))
		n.CLI("tenant", "move", "acme", "--user", meter.User, "--yes")
		n.CLI("user", "rm", meter.User)
		meter.IsNotAdmitted(t, "m1")
		n.RefusesCLI([]string{"source", "test", meter.User, "--password-file", c.File("key", meter.Pass)})

		c.Succeeds(n.AdminOf("").AddUser(inprocess.Context(t), api.UserAdd{Name: meter.User}))
		n.CLI("user", "rm", meter.User)
		meter.Must(t, harness.Clean("m2"))
	})
}
