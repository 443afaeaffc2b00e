//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestTenantSeesWhyItsDeviceIsRefused(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.addTenants("acme", "borealis")
		token := n.tenantToken("acme", "nightshift").Token
		for _, tenant := range []string{"acme", "borealis", ""} {
			wrong := n.deviceOf(tenant)
			wrong.pass = "factory"
			wrong.isNotAdmitted(t, "plc1")
		}
		own := s.askAs(token, "GET", "tenants/acme/problems", nil)
		if says(t, own, `"client":"plc1"`, "wrong_password", `"total":1`); strings.Contains(own, "borealis") {
			t.Errorf("acme sees a neighbour's problem: %s", own)
		}
		says(t, n.CLI("problems", "$tenant/acme/plc1"), "acme.device")
		says(t, n.CLI("problems", "--tenant", "borealis"), "borealis.device")

		says(t, s.askAs(token, "POST", "tenants/acme/publish", keys{"topic": "cmd", "text": "open", "qos": 1, "retain": true}), "status 200")
		says(t, s.askAs(token, "GET", "tenants/acme/retained?filter=cmd", nil), "$api/token nightshift")
	})
}

func TestTenantUsageAndDelayedMessages(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		_, n := newAPISite(t)
		n.addTenants("acme", "borealis")
		n.CLI("setting", "set", "delayed.max_messages", "100")
		device, accepted := n.deviceOf("acme").must(t, clean("d")), int64(0)
		for i := range 20 {
			if device.publishReason(rawmqtt.Publish{Topic: fmt.Sprint("$delayed/3600/", []string{"a", "b"}[i%2])}) < 0x80 {
				accepted++
			}
		}
		device.AutoAck = false
		for _, again := range []bool{false, true} {
			n.cluster.must(device.Publish(rawmqtt.Publish{Topic: "a", QoS: 2, ID: 99, Dup: again}))
			n.cluster.succeeds(device.Await(rawmqtt.PUBREC, 99))
		}
		if billed := n.usageOf("acme").MessagesIn; accepted != 10 || billed != accepted+1 {
			t.Errorf("%d delayed messages and one of QoS 2 are billed as %d", accepted, billed)
		}

		if acme := n.showTenant("acme"); acme.Delayed != accepted || acme.DelayedLimit != accepted {
			t.Errorf("the tenant is %+v", acme)
		}
		n.deviceOf("borealis").must(t, clean("d")).Pub("$delayed/3600/a", 1, false, "stays")
		says(t, n.CLI("delayed", "clear", "a", "--tenant", "acme"), "cancelled: 5")
		says(t, n.CLI("delayed", "clear", "tenants/acme/#", "-o", "json"), `"cancelled": 5`)
		if left := n.CLI("delayed", "list"); strings.Contains(left, "acme") || !strings.Contains(left, "stays") {
			t.Errorf("these are left:\n%s", left)
		}
		n.refusesCLI([]string{"delayed", "clear", ""})
	})
}

// A connector on # keeps to the park's Sparkplug topics, or a tenant could write rows for the park's devices.
func TestSparkplugInATenant(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.addTenants("acme")
		n.CLI("setting", "set", "sparkplug.aware", "on")
		n.setRules("acme", "role:all", "allow both #", "allow both $sparkplug/#")
		var mu sync.Mutex
		bodies := map[string]string{}
		sink := startHTTPServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // The rows are missing if this fails.
			mu.Lock()
			defer mu.Unlock()
			bodies[r.URL.Path] += string(body)
		}))
		for name, filter := range map[string]string{"park": "#', 'tenants/other/spBv1.0/#", "acme": "tenants/acme/spBv1.0/#"} {
			n.CLI("connector", "set", s.file("c.yaml", fmt.Sprintf("{name: %s, from: ['%s'], map: {sparkplug: true}, webhook: {url: '%s/%[1]s'}}", name, filter, sink.URL)))
		}
		// The birth gives the metric temp the alias 1, and the data has only that alias.
		const birth, data = "\x12\x0c\x0a\x04temp\x10\x01\x20\x03\x50\x07", "\x12\x04\x10\x01\x50\x08"
		for tenant, group := range map[string]string{"acme": "of-acme", "": "of-park"} {
			edge := n.deviceOf(tenant).must(t, clean("edge"))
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

		host := n.deviceOf("acme").must(t, clean("host"))
		host.Sub(rawmqtt.Sub("$sparkplug/certificates/#", 1))
		host.receivesNext("$sparkplug/certificates/spBv1.0/of-acme/NBIRTH/e1 " + birth)
		host.mayPublish(map[string]bool{"$sparkplug/certificates/spBv1.0/of-acme/NBIRTH/e1": false})
	})
}

// backUpForRestore makes a backup on n, and returns the command that restores it.
func (s *peopleSite) backUpForRestore(n *Node) []string {
	key, file := s.file("placeholder", "")+".key", s.file("b", "")+".mqb"
	recipient, err := commandBoth(n.t, "backup", "keygen", key)
	s.must(err)
	n.CLI("backup", file, "--recipient", strings.Fields(recipient[strings.Index(recipient, "age1"):])[0])
	return []string{"restore", file, "--key-file", key}
}

func TestPartialRestoreSelectsAndNames(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.addTenants("acme", "borealis")
		n.putUser("", "dismissed")
		n.putUser("", "meter")
		n.deviceOf("acme").must(t, clean("d")).Pub("meters/1", 1, true, "kept")
		restoreAll := s.backUpForRestore(n)
		for _, name := range []string{"acme.device", "borealis.device", "dismissed", "meter"} {
			n.CLI("user", "rm", name)
		}
		n.setRules("acme", "role:all", "deny both #")
		n.setRules("borealis", "role:all", "allow both public/#")
		restore := slices.Clip(append(restoreAll, "--only", "users,acls", "--overwrite"))
		before := n.CLI("export")
		says(t, n.CLI(append(restore, "--dry-run")...), "would be restored: user dismissed", "user borealis.device", "rules of borealis/role:all (changed)")
		if n.CLI("export") != before {
			t.Error("the dry run has changed the cluster")
		}

		says(t, n.CLI(append(restore, "--tenant", "acme")...), "restored: user acme.device (new)", "rules of acme/role:all")
		says(t, n.CLI(append(restore, "--tenant", "park", "--user", "meter")...), "restored: user meter")
		n.deviceOf("acme").must(t, clean("d")).Pub("x", 1, false, "")
		n.as("meter").hears(t, 0)
		n.as("dismissed").hears(t, badLogin)
		n.deviceOf("borealis").hears(t, badLogin)
		says(t, n.CLI("acl", "get", "role:all", "--tenant", "borealis"), "public/#")
		n.refusesCLI(append(restore, "--tenant", ""), "--tenant")

		n.CLI("retained", "clear", "#")
		n.CLI(append(restoreAll, "--only", "retained", "--tenant", "acme", "--filter", "meters/#")...)
		says(t, n.CLI("retained", "get", "tenants/acme/meters/1"), "kept")
		n.CLI("tenant", "move", "acme", "--user", "meter", "--yes")
		n.CLI("user", "rm", "meter")
		n.refusesCLI(append(restore, "--user", "meter"), "belongs to tenant acme")
	})
}

func TestApplyKeepsAPersonsOwnPassword(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const first, second, own, reset = "first-from-the-file", "second-from-the-file", "chosen-by-the-person", "reset-by-an-operator"
		s, n := newAPISite(t)
		file := s.file("park.yaml", "owner: park\nusers: {it: {password_file: initial, roles: [api-admin]}}\n")
		choose := func(old string) {
			t.Helper()
			says(t, s.askAs("", "POST", "session/password", keys{"user": "it", "password": old, "new_password": own}), "status 2")
		}
		applyThenLogIn := func(inFile, want string) {
			t.Helper()
			s.file("initial", inFile)
			n.CLI("apply", "-f", file)
			s.logIn("it", want, "admin")
		}
		resetPassword := func() { n.CLI("user", "passwd", "it", "--password-file", s.file("reset", reset)) }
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
