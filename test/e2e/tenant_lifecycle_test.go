//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestTenantRefusalsChangeNothing(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		token := n.newAPIToken("park", "admin")
		n.CLI("tenant", "set", "acme", "--connections", "500", "--queue-bytes", "1GiB")
		n.CLI("retained", "set", "used/a", "x")
		n.CLI("history", "set", "recorded", "recorded/#")
		n.Connect(clean("d1")).Pub("recorded/a", 1, false, "x")
		state := func() string { return n.CLI("export") + n.CLI("tenant", "list") + n.showTenant("acme").Version }
		before := state()
		refuses := func(name string, body keys, want string) {
			t.Helper()
			says(t, fmt.Sprint(name, body, s.askAs(token, "PUT", "tenants/"+name, body)), "status 4", want)
		}
		for _, name := range []string{"park", "Acme", "a_b", "a.b", "a%2Fb", "a%20b", "a%00", "$a", "+", "é", strings.Repeat("a", 33)} {
			refuses(name, keys{}, "tenant_name_invalid")
		}
		for code, prefixes := range map[string][]string{
			"tenant_prefix_invalid": {"a", "a/+/", "#/", "$a/", "a\x00/", strings.Repeat("a", 128) + "/", strings.Repeat("a/", 9)},
			"tenant_prefix_taken":   {"tenants/", "tenants/acme/", "tenants/acme/a/"},
			"tenant_prefix_in_use":  {"used/"},
			"force_required":        {"recorded/"},
		} {
			for _, prefix := range prefixes {
				refuses("new", keys{"prefix": prefix}, code)
			}
		}
		for _, quota := range []string{"connections", "sessions", "users", "retained_bytes", "queue_bytes", "message_rate", "byte_rate", "misspelt"} {
			for _, value := range []any{-1, 1.5, "many"} {
				refuses("acme", keys{"quotas": keys{quota: value}}, "status 400")
			}
		}
		refuses("acme", keys{"prefix": "other/", "quotas": keys{"users": 1}}, "tenant_prefix_fixed")
		refuses("acme", keys{"if_version": "0", "quotas": keys{"users": 1}}, "")
		refuses("new/suspension", nil, "tenant_not_found")
		says(t, s.askAs(token, "DELETE", "tenants/acme", nil), "tenant_active")
		for _, args := range [][]string{
			{"tenant", "set", ""}, {"tenant", "set", "new", "--prefix", ""}, {"tenant", "set", "new", "--connections", "-1"},
			{"tenant", "set", "new", "--queue-bytes", "lots"}, {"tenant", "usage", "--month", "2027-13"},
			{"acl", "set", "--tenant", "", "role:a", "allow both #"}, {"acl", "set", "--tenant", "new", "role:a", "allow both #"},
			{"apply", "-f", s.file("overlap.yaml", "tenants: {one: {prefix: a/}, two: {prefix: a/b/}}")},
			{"apply", "-f", s.file("quota.yaml", "tenants: {one: {}, two: {quotas: {users: -1}}}")},
			{"apply", "--adopt", "-f", s.file("move.yaml", "tenants: {one: {users: {"+user+": {}}}}")},
		} {
			n.refusesCLI(args)
		}
		if after := state(); after != before {
			t.Errorf("the state changed from\n%s\nto\n%s", before, after)
		}
		n.CLI("tenant", "set", strings.Repeat("a", 32), "--prefix", strings.Repeat(strings.Repeat("a", 15)+"/", 8))
		n.CLI("tenant", "set", "new", "--prefix", "recorded/", "--yes")
	})
}

func TestTenantSuspension(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.addTenants("acme", "borealis")
		token, o := n.tenantToken("acme", "it").Token, persistent("d1", 3600)
		o.Will = &rawmqtt.Will{Topic: "status", Payload: []byte("gone"), QoS: 1}
		device, neighbour, park := n.deviceOf("acme").must(t, o), n.deviceOf("borealis").must(t, o), n.Connect(clean("d1"))
		n.leaveSubscribed("acme", n.deviceOf("acme"), "away", "kept")
		device.Pub("kept", 1, true, "7")
		park.Sub(rawmqtt.Sub("tenants/+/status", 1))

		n.CLI("tenant", "suspend", "acme")
		if last, err := device.AwaitClose(patience); err != nil || len(last) != 1 || last[0].Reason != 0x87 {
			t.Errorf("the connection ended with %v, %v; want DISCONNECT 0x87", last, err)
		}
		n.awaitDisconnected("acme", "d1")
		n.deviceOf("acme").isDeferred(t, o)
		n.deviceOf("acme").isDeferred(t, rawmqtt.Connect{Version: 4, ClientID: "old"})
		n.CLI("apply", "--adopt", "-f", s.file("acme.yaml", "tenants: {acme: {quotas: {users: 7}}}"))
		says(t, s.askAs(token, "GET", "tenants/acme/summary", nil), "status 200", `"suspended"`)
		says(t, s.askAs(token, "GET", "tenants/acme/usage", nil), "status 200")
		says(t, s.askAs(token, "GET", "tenants/acme/users", nil), "status 403", "tenant_suspended")
		says(t, s.askAs(token, "POST", "tenants/acme/publish", keys{"topic": "status"}), "status 403", "tenant_suspended")
		says(t, s.askAs(token, "DELETE", "tenants/acme/suspension", nil), "status 403")

		n.CLI("tenant", "resume", "acme")
		if device = n.deviceOf("acme").must(t, o); !device.Present {
			t.Error("the session was lost")
		}
		device.Sub(rawmqtt.Sub("kept", 1))
		device.receivesNext("kept 7")
		n.deviceOf("acme").must(t, persistent("away", 3600)).receivesNext("kept 7")
		says(t, s.askAs(token, "GET", "tenants/acme/users", nil), "status 200")
		neighbour.Pub("status", 1, false, "unaffected")
		park.receivesNext("tenants/borealis/status unaffected") // A will would have come first.
	})
}

func TestTenantUsageAndRemoval(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const messages, window, payload = 10_000, 50, "1234567"
		c := NewCluster(t, Options{Flags: cheap})
		n := c.Nodes[0]
		n.addTenants("acme", "borealis")
		subscriber := n.deviceOf("acme").must(t, clean("subscriber"))
		subscriber.Sub(rawmqtt.Sub("#", 1))
		var publishers []*Client
		for _, n := range c.Nodes {
			publishers = append(publishers, n.deviceOf("acme").must(t, clean(n.ID)))
		}
		for batch := range messages / window {
			p, qos := publishers[batch%3], byte(batch%2)
			for range window - 1 {
				c.must(p.Publish(rawmqtt.Publish{Topic: "a", QoS: qos, ID: p.next(), Payload: []byte(payload)}))
			}
			p.Pub("a", 2*qos, false, payload)
			subscriber.Messages(window, patience)
		}
		for _, n := range c.Nodes {
			n.Stop()
			n.Restart()
		}
		c.WaitWhole()
		size := int64(messages * len(payload))
		want := api.UsageRow{MessagesIn: messages, MessagesOut: messages, BytesIn: size, BytesOut: size, PeakConnections: 4}
		for _, n := range c.Nodes {
			if got, idle := n.usageOf("acme"), n.usageOf("borealis"); got != want || idle != (api.UsageRow{}) {
				t.Errorf("%s reports %+v, and %+v for the idle tenant; want %+v", n.ID, got, idle, want)
			}
		}
		says(t, n.CLI("tenant", "usage", "-o", "csv"), "tenant,period,messages_in", "\nacme,")
		n.checkTenantRemoval()
	})
}

func (n *Node) checkTenantRemoval() {
	t, c := n.t, n.cluster
	n.CLI("setting", "set", "presence", "retained")
	removed, kept := newOwnedObjects(n, "acme", "removed"), newOwnedObjects(n, "borealis", "kept")
	removed.publish("$aws/shadow", true)
	n.leaveSubscribed("acme", n.deviceOf("acme"), "worker", "$share/g/jobs")
	removed.publish("jobs", false)
	var many api.UserImport // more than one step of the removal deletes
	for i := range 300 {
		many.Users = append(many.Users, api.UserEntry{Name: fmt.Sprint("acme.", i), NoPassword: true})
	}
	c.succeeds(n.adminOf("acme").ImportUsers(inprocess.Context(t), many))
	usage := n.usageOf("acme")

	n.CLI("tenant", "suspend", "acme")
	n.CLI("tenant", "remove", "acme", "--yes")
	n.CLI("verify")
	if got := n.usageOf("acme"); got != usage {
		t.Errorf("the removal changed the usage from %+v to %+v", usage, got)
	}
	certs, err := n.adminOf("").ListCerts(inprocess.Context(t))
	c.must(err)
	for serial, revoked := range map[string]bool{removed.serial: true, kept.serial: false} {
		if !slices.ContainsFunc(certs, func(c api.Cert) bool { return c.Serial == serial && c.Revoked == revoked }) {
			t.Errorf("certificate %s should have revoked=%t: %+v", serial, revoked, certs)
		}
	}
	for code, q := range map[string]api.TenantRequest{"tenant_removed": {Name: "acme"}, "tenant_prefix_taken": {Name: "new", Prefix: "tenants/acme/"}} {
		_, err := n.adminOf("").SetTenant(inprocess.Context(t), q)
		says(t, asJSON(err), code)
	}
	n.deviceOf("acme").hears(t, 0x86)
	c.must(kept.connection.Ping())
	n.as(kept.markedUser()).must(t, persistent(kept.offline, 3600)).receivesNext("data/kept kept")

	// These are the kinds of the tenant's record, its usage, revoked certificates, audit records and streams. The bodies
	// of messages that no queue refers to are deleted in the background.
	const mayRemain = "\xe0\xe5kRJhg" + "m"
	n.Stop()
	found := n.recordsMentioning("acme")
	for _, key := range found {
		if strings.IndexByte(mayRemain, key[0]) < 0 {
			t.Errorf("the record %q remains of the tenant", key)
		}
	}
	if !slices.Contains(found, "\xe0acme") {
		t.Errorf("the tenant's own record is not among %q", found)
	}
}

// recordsMentioning returns the keys of a stopped node's records that have the text in their key or value.
func (n *Node) recordsMentioning(text string) (found []string) {
	current, err := os.ReadFile(n.path("state", "CURRENT"))
	n.cluster.must(err)
	db, err := pebble.Open(n.path("state", string(current)), &pebble.Options{ReadOnly: true, Logger: quietPebble{}})
	n.cluster.must(err)
	it, err := db.NewIter(nil)
	n.cluster.must(err)
	for it.First(); it.Valid(); it.Next() {
		if bytes.Contains(it.Key(), []byte(text)) || bytes.Contains(it.Value(), []byte(text)) {
			found = append(found, string(it.Key()))
		}
	}
	n.cluster.must(errors.Join(it.Close(), db.Close()))
	return found
}

func TestTenantCommandsKnowTheBoundary(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.CLI("tenant", "set", "acme")
		n.CLI("user", "import", s.file("users.csv", "name\nacme.m1\n"), "--generate-passwords", "--dir", t.TempDir()+"/out", "--tenant", "acme")
		says(t, n.CLI("user", "list", "--tenant", "acme"), "acme.m1")
		n.CLI("cert", "issue", "acme.of-the-park", "--dir", t.TempDir())
		park, own := n.newAPIToken("park", "admin"), n.tenantToken("acme", "it").Token
		says(t, s.askAs(own, "PUT", "tenants/acme/users/acme.of-the-park", keys{"password_text": "secret"}), "status 409")
		says(t, s.askAs(own, "POST", "tenants/acme/acl/explain", keys{"user": "acme.m1", "action": "subscribe", "topic": "$share/g/$park/#"}), `"allowed":false`)
		says(t, s.askAs(park, "POST", "request", keys{"topic": "tenants/acme/a", "reply_topic": "b"}), "status 400", "must begin with")
		says(t, s.askAs(own, "POST", "tenants/acme/request", keys{"topic": "a", "reply_topic": "$park/b"}), "status 400", "no device can reply")
		says(t, s.askAs(own, "POST", "tenants/acme/request", keys{"topic": "a", "reply_topic": "$delayed/5/b"}), "status 400", "$delayed/5/b")
		says(t, s.askAs(own, "POST", "tenants/acme/request", keys{"topic": "a", "reply_topic": "b", "wait_ms": 1}), "status 200", `"tenant_only"`)
		says(t, s.askAs("", "GET", "openapi.json", nil), `"x-tenant-path":"/v1/tenants/{tenant}/users"`)
	})
}
