//go:build linux

package access

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestTenantSeesWhyItsDeviceIsRefused(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.AddTenants("acme", "borealis")
		token := n.TenantToken("acme", "nightshift").Token
		for _, tenant := range []string{"acme", "borealis", ""} {
			wrong := n.DeviceOf(tenant)
			wrong.Pass = "factory"
			wrong.IsNotAdmitted(t, "plc1")
		}
		own := s.AskAs(token, "GET", "tenants/acme/problems", nil)
		if harness.Says(t, own, `"client":"plc1"`, "wrong_password", `"total":1`); strings.Contains(own, "borealis") {
			t.Errorf("acme sees a neighbour's problem: %s", own)
		}
		harness.Says(t, n.CLI("problems", "$tenant/acme/plc1"), "acme.device")
		harness.Says(t, n.CLI("problems", "--tenant", "borealis"), "borealis.device")

		harness.Says(t, s.AskAs(token, "POST", "tenants/acme/publish", harness.Fields{"topic": "cmd", "text": "open", "qos": 1, "retain": true}), "status 200")
		harness.Says(t, s.AskAs(token, "GET", "tenants/acme/retained?filter=cmd", nil), "$api/token nightshift")
	})
}

func TestTenantUsageAndDelayedMessages(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		_, n := harness.NewAPISite(t)
		n.AddTenants("acme", "borealis")
		n.CLI("setting", "set", "delayed.max_messages", "100")
		device, accepted := n.DeviceOf("acme").Must(t, harness.Clean("d")), int64(0)
		for i := range 20 {
			if device.PublishReason(rawmqtt.Publish{Topic: fmt.Sprint("$delayed/3600/", []string{"a", "b"}[i%2])}) < 0x80 {
				accepted++
			}
		}
		device.AutoAck = false
		for _, again := range []bool{false, true} {
			n.Cluster.Must(device.Publish(rawmqtt.Publish{Topic: "a", QoS: 2, ID: 99, Dup: again}))
			n.Cluster.Succeeds(device.Await(rawmqtt.PUBREC, 99))
		}
		if billed := n.UsageOf("acme").MessagesIn; accepted != 10 || billed != accepted+1 {
			t.Errorf("%d delayed messages and one of QoS 2 are billed as %d", accepted, billed)
		}

		if acme := n.ShowTenant("acme"); acme.Delayed != accepted || acme.DelayedLimit != accepted {
			t.Errorf("the tenant is %+v", acme)
		}
		n.DeviceOf("borealis").Must(t, harness.Clean("d")).Pub("$delayed/3600/a", 1, false, "stays")
		harness.Says(t, n.CLI("delayed", "clear", "a", "--tenant", "acme"), "cancelled: 5")
		harness.Says(t, n.CLI("delayed", "clear", "tenants/acme/#", "-o", "json"), `"cancelled": 5`)
		if left := n.CLI("delayed", "list"); strings.Contains(left, "acme") || !strings.Contains(left, "stays") {
			t.Errorf("these are left:\n%s", left)
		}
		n.RefusesCLI([]string{"delayed", "clear", ""})
	})
}

// A connector on # keeps to the park's Sparkplug topics, or a tenant could write rows for the park's devices.
func TestSparkplugInATenant(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.AddTenants("acme")
		n.CLI("setting", "set", "sparkplug.aware", "on")
		n.SetRules("acme", "role:all", "allow both #", "allow both $sparkplug/#")
		var mu sync.Mutex
		bodies := map[string]string{}
		sink := harness.StartHTTPServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // The rows are missing if this fails.
			mu.Lock()
			defer mu.Unlock()
			bodies[r.URL.Path] += string(body)
		}))
		for name, filter := range map[string]string{"park": "#', 'tenants/other/spBv1.0/#", "acme": "tenants/acme/spBv1.0/#"} {
			n.CLI("connector", "set", s.File("c.yaml", fmt.Sprintf("{name: %s, from: ['%s'], map: {sparkplug: true}, webhook: {url: '%s/%[1]s'}}", name, filter, sink.URL)))
		}
		// The birth gives the metric temp the alias 1, and the data has only that alias.
		const birth, data = "\x12\x0c\x0a\x04temp\x10\x01\x20\x03\x50\x07", "\x12\x04\x10\x01\x50\x08"
		for tenant, group := range map[string]string{"acme": "of-acme", "": "of-park"} {
			edge := n.DeviceOf(tenant).Must(t, harness.Clean("edge"))
			edge.Pub("spBv1.0/"+group+"/NBIRTH/e1", 0, false, birth)
			edge.Pub("spBv1.0/"+group+"/NDATA/e1", 0, false, data)
		}
		time.Sleep(10 * time.Second) // The connectors send their batches.
		mu.Lock()
		for path, body := range bodies {
			if strings.Count(body, `"temp"`) != 2 || strings.Count(body, `"group_id":"of-`+path[1:]) != 2 || len(bodies) != 2 {
				t.Errorf("%s got %s", path, body)
			}
		}
		if mu.Unlock(); len(bodies) == 0 {
			t.Error("no connector has written a row")
		}

		host := n.DeviceOf("acme").Must(t, harness.Clean("host"))
		host.Sub(rawmqtt.Sub("$sparkplug/certificates/#", 1))
		host.ReceivesNext("$sparkplug/certificates/spBv1.0/of-acme/NBIRTH/e1 " + birth)
		host.MayPublish(map[string]bool{"$sparkplug/certificates/spBv1.0/of-acme/NBIRTH/e1": false})
	})
}

// backUpForRestore makes a backup on n, and returns the command that restores it.
func backUpForRestore(s *harness.PeopleSite, n *harness.Node) []string {
	key, file := s.File("placeholder", "")+".key", s.File("b", "")+".mqb"
	recipient, err := harness.CommandBoth(n.T, "backup", "keygen", key)
	s.Must(err)
	n.CLI("backup", file, "--recipient", strings.Fields(recipient[strings.Index(recipient, "age1"):])[0])
	return []string{"restore", file, "--key-file", key}
}

func TestPartialRestoreSelectsAndNames(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.AddTenants("acme", "borealis")
		n.PutUser("", "dismissed")
		n.PutUser("", "meter")
		n.DeviceOf("acme").Must(t, harness.Clean("d")).Pub("meters/1", 1, true, "kept")
		restoreAll := backUpForRestore(s, n)
		for _, name := range []string{"acme.device", "borealis.device", "dismissed", "meter"} {
			n.CLI("user", "rm", name)
		}
		n.SetRules("acme", "role:all", "deny both #")
		n.SetRules("borealis", "role:all", "allow both public/#")
		restore := slices.Clip(append(restoreAll, "--only", "users,acls", "--overwrite"))
		before := n.CLI("export")
		harness.Says(t, n.CLI(append(restore, "--dry-run")...), "would be restored: user dismissed", "user borealis.device", "rules of borealis/role:all (changed)")
		if n.CLI("export") != before {
			t.Error("the dry run has changed the cluster")
		}

		harness.Says(t, n.CLI(append(restore, "--tenant", "acme")...), "restored: user acme.device (new)", "rules of acme/role:all")
		harness.Says(t, n.CLI(append(restore, "--tenant", "park", "--user", "meter")...), "restored: user meter")
		n.DeviceOf("acme").Must(t, harness.Clean("d")).Pub("x", 1, false, "")
		n.As("meter").Hears(t, 0)
		n.As("dismissed").Hears(t, harness.BadLogin)
		n.DeviceOf("borealis").Hears(t, harness.BadLogin)
		harness.Says(t, n.CLI("acl", "get", "role:all", "--tenant", "borealis"), "public/#")
		n.RefusesCLI(append(restore, "--tenant", ""), "--tenant")

		n.CLI("retained", "clear", "#")
		n.CLI(append(restoreAll, "--only", "retained", "--tenant", "acme", "--filter", "meters/#")...)
		harness.Says(t, n.CLI("retained", "get", "tenants/acme/meters/1"), "kept")
		n.CLI("tenant", "move", "acme", "--user", "meter", "--yes")
		n.CLI("user", "rm", "meter")
		n.RefusesCLI(append(restore, "--user", "meter"), "belongs to tenant acme")
	})
}

func TestApplyKeepsAPersonsOwnPassword(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const first, second, own, reset = "first-from-the-file", "second-from-the-file", "chosen-by-the-person", "reset-by-an-operator"
		s, n := harness.NewAPISite(t)
		file := s.File("park.yaml", "owner: park\nusers: {it: {password_file: initial, roles: [api-admin]}}\n")
		choose := func(old string) {
			t.Helper()
			harness.Says(t, s.AskAs("", "POST", "session/password", harness.Fields{"user": "it", "password": old, "new_password": own}), "status 2")
		}
		applyThenLogIn := func(inFile, want string) {
			t.Helper()
			s.File("initial", inFile)
			n.CLI("apply", "-f", file)
			s.LogIn("it", want, "admin")
		}
		resetPassword := func() { n.CLI("user", "passwd", "it", "--password-file", s.File("reset", reset)) }
		applyThenLogIn(first, first)
		choose(first)
		applyThenLogIn(first, own)
		resetPassword()
		choose(reset)
		applyThenLogIn(first, own)
		applyThenLogIn(second, second)
		choose(second)
		resetPassword()
		applyThenLogIn(second, second)
	})
}
