//go:build linux

package access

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
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestTenantRefusalsChangeNothing(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		token := n.NewAPIToken("park", "admin")
		n.CLI("tenant", "set", "acme", "--connections", "500", "--queue-bytes", "1GiB")
		n.CLI("retained", "set", "used/a", "x")
		n.CLI("history", "set", "recorded", "recorded/#")
		n.Connect(harness.Clean("d1")).Pub("recorded/a", 1, false, "x")
		state := func() string { return n.CLI("export") + n.CLI("tenant", "list") + n.ShowTenant("acme").Version }
		before := state()
		refuses := func(name string, body harness.Fields, want string) {
			t.Helper()
			harness.Says(t, fmt.Sprint(name, body, s.AskAs(token, "PUT", "tenants/"+name, body)), "status 4", want)
		}
		for _, name := range []string{"park", "Acme", "a_b", "a.b", "a%2Fb", "a%20b", "a%00", "$a", "+", "é", strings.Repeat("a", 33)} {
			refuses(name, harness.Fields{}, "tenant_name_invalid")
		}
		for code, prefixes := range map[string][]string{
			"tenant_prefix_invalid": {"a", "a/+/", "#/", "$a/", "a\x00/", strings.Repeat("a", 128) + "/", strings.Repeat("a/", 9)},
			"tenant_prefix_taken":   {"tenants/", "tenants/acme/", "tenants/acme/a/"},
			"tenant_prefix_in_use":  {"used/"},
			"force_required":        {"recorded/"},
		} {
			for _, prefix := range prefixes {
				refuses("new", harness.Fields{"prefix": prefix}, code)
			}
		}
		for _, quota := range []string{"connections", "sessions", "users", "retained_bytes", "queue_bytes", "message_rate", "byte_rate", "misspelt"} {
			for _, value := range []any{-1, 1.5, "many"} {
				refuses("acme", harness.Fields{"quotas": harness.Fields{quota: value}}, "status 400")
			}
		}
		refuses("acme", harness.Fields{"prefix": "other/", "quotas": harness.Fields{"users": 1}}, "tenant_prefix_fixed")
		refuses("acme", harness.Fields{"if_version": "0", "quotas": harness.Fields{"users": 1}}, "")
		refuses("new/suspension", nil, "tenant_not_found")
		harness.Says(t, s.AskAs(token, "DELETE", "tenants/acme", nil), "tenant_active")
		for _, args := range [][]string{
			{"tenant", "set", ""}, {"tenant", "set", "new", "--prefix", ""}, {"tenant", "set", "new", "--connections", "-1"},
			{"tenant", "set", "new", "--queue-bytes", "lots"}, {"tenant", "usage", "--month", "2027-13"},
			{"acl", "set", "--tenant", "", "role:a", "allow both #"}, {"acl", "set", "--tenant", "new", "role:a", "allow both #"},
			{"apply", "-f", s.File("overlap.yaml", "tenants: {one: {prefix: a/}, two: {prefix: a/b/}}")},
			{"apply", "-f", s.File("quota.yaml", "tenants: {one: {}, two: {quotas: {users: -1}}}")},
			{"apply", "--adopt", "-f", s.File("move.yaml", "tenants: {one: {users: {"+harness.User+": {}}}}")},
		} {
			n.RefusesCLI(args)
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
		s, n := harness.NewAPISite(t)
		n.AddTenants("acme", "borealis")
		token, o := n.TenantToken("acme", "it").Token, harness.Persistent("d1", 3600)
		o.Will = &rawmqtt.Will{Topic: "status", Payload: []byte("gone"), QoS: 1}
		device, neighbour, park := n.DeviceOf("acme").Must(t, o), n.DeviceOf("borealis").Must(t, o), n.Connect(harness.Clean("d1"))
		n.LeaveSubscribed("acme", n.DeviceOf("acme"), "away", "kept")
		device.Pub("kept", 1, true, "7")
		park.Sub(rawmqtt.Sub("tenants/+/status", 1))

		n.CLI("tenant", "suspend", "acme")
		if last, err := device.AwaitClose(harness.Patience); err != nil || len(last) != 1 || last[0].Reason != 0x87 {
			t.Errorf("the connection ended with %v, %v; want DISCONNECT 0x87", last, err)
		}
		n.AwaitDisconnected("acme", "d1")
		n.DeviceOf("acme").IsDeferred(t, o)
		n.DeviceOf("acme").IsDeferred(t, rawmqtt.Connect{Version: 4, ClientID: "old"})
		n.CLI("apply", "--adopt", "-f", s.File("acme.yaml", "tenants: {acme: {quotas: {users: 7}}}"))
		harness.Says(t, s.AskAs(token, "GET", "tenants/acme/summary", nil), "status 200", `"suspended"`)
		harness.Says(t, s.AskAs(token, "GET", "tenants/acme/usage", nil), "status 200")
		harness.Says(t, s.AskAs(token, "GET", "tenants/acme/users", nil), "status 403", "tenant_suspended")
		harness.Says(t, s.AskAs(token, "POST", "tenants/acme/publish", harness.Fields{"topic": "status"}), "status 403", "tenant_suspended")
		harness.Says(t, s.AskAs(token, "DELETE", "tenants/acme/suspension", nil), "status 403")

		n.CLI("tenant", "resume", "acme")
		if device = n.DeviceOf("acme").Must(t, o); !device.Present {
			t.Error("the session was lost")
		}
		device.Sub(rawmqtt.Sub("kept", 1))
		device.ReceivesNext("kept 7")
		n.DeviceOf("acme").Must(t, harness.Persistent("away", 3600)).ReceivesNext("kept 7")
		harness.Says(t, s.AskAs(token, "GET", "tenants/acme/users", nil), "status 200")
		neighbour.Pub("status", 1, false, "unaffected")
		park.ReceivesNext("tenants/borealis/status unaffected") // A will would have come first.
	})
}

func TestTenantUsageAndRemoval(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const messages, window, payload = 10_000, 50, "1234567"
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		n := c.Nodes[0]
		n.AddTenants("acme", "borealis")
		subscriber := n.DeviceOf("acme").Must(t, harness.Clean("subscriber"))
		subscriber.Sub(rawmqtt.Sub("#", 1))
		var publishers []*harness.Client
		for _, n := range c.Nodes {
			publishers = append(publishers, n.DeviceOf("acme").Must(t, harness.Clean(n.ID)))
		}
		for batch := range messages / window {
			p, qos := publishers[batch%3], byte(batch%2)
			for range window - 1 {
				c.Must(p.Publish(rawmqtt.Publish{Topic: "a", QoS: qos, ID: p.Next(), Payload: []byte(payload)}))
			}
			p.Pub("a", 2*qos, false, payload)
			subscriber.Messages(window, harness.Patience)
		}
		for _, n := range c.Nodes {
			n.Stop()
			n.Restart()
		}
		c.WaitWhole()
		size := int64(messages * len(payload))
		want := api.UsageRow{MessagesIn: messages, MessagesOut: messages, BytesIn: size, BytesOut: size, PeakConnections: 4}
		for _, n := range c.Nodes {
			if got, idle := n.UsageOf("acme"), n.UsageOf("borealis"); got != want || idle != (api.UsageRow{}) {
				t.Errorf("%s reports %+v, and %+v for the idle tenant; want %+v", n.ID, got, idle, want)
			}
		}
		harness.Says(t, n.CLI("tenant", "usage", "-o", "csv"), "tenant,period,messages_in", "\nacme,")
		checkTenantRemoval(n)
	})
}

func checkTenantRemoval(n *harness.Node) {
	t, c := n.T, n.Cluster
	n.CLI("setting", "set", "presence", "retained")
	removed, kept := newOwnedObjects(n, "acme", "removed"), newOwnedObjects(n, "borealis", "kept")
	removed.publish("$aws/shadow", true)
	n.LeaveSubscribed("acme", n.DeviceOf("acme"), "worker", "$share/g/jobs")
	removed.publish("jobs", false)
	var many api.UserImport // more than one step of the removal deletes
	for i := range 300 {
		many.Users = append(many.Users, api.UserEntry{Name: fmt.Sprint("acme.", i), NoPassword: true})
	}
	c.Succeeds(n.AdminOf("acme").ImportUsers(inprocess.Context(t), many))
	usage := n.UsageOf("acme")

	n.CLI("tenant", "suspend", "acme")
	n.CLI("tenant", "remove", "acme", "--yes")
	n.CLI("verify")
	if got := n.UsageOf("acme"); got != usage {
		t.Errorf("the removal changed the usage from %+v to %+v", usage, got)
	}
	certs, err := n.AdminOf("").ListCerts(inprocess.Context(t))
	c.Must(err)
	for serial, revoked := range map[string]bool{removed.serial: true, kept.serial: false} {
		if !slices.ContainsFunc(certs, func(c api.Cert) bool { return c.Serial == serial && c.Revoked == revoked }) {
			t.Errorf("certificate %s should have revoked=%t: %+v", serial, revoked, certs)
		}
	}
	for code, q := range map[string]api.TenantRequest{"tenant_removed": {Name: "acme"}, "tenant_prefix_taken": {Name: "new", Prefix: "tenants/acme/"}} {
		_, err := n.AdminOf("").SetTenant(inprocess.Context(t), q)
		harness.Says(t, harness.AsJSON(err), code)
	}
	n.DeviceOf("acme").Hears(t, 0x86)
	c.Must(kept.connection.Ping())
	n.As(kept.markedUser()).Must(t, harness.Persistent(kept.offline, 3600)).ReceivesNext("data/kept kept")

	// These are the kinds of the tenant's record, its usage, revoked certificates, audit records and streams. The bodies
	// of messages that no queue refers to are deleted in the background.
	const mayRemain = "\xe0\xe5kRJhg" + "m"
	n.Stop()
	found := recordsMentioning(n, "acme")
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
func recordsMentioning(n *harness.Node, text string) (found []string) {
	current, err := os.ReadFile(n.Path("state", "CURRENT"))
	n.Cluster.Must(err)
	db, err := pebble.Open(n.Path("state", string(current)), &pebble.Options{ReadOnly: true, Logger: harness.QuietPebble{}})
	n.Cluster.Must(err)
	it, err := db.NewIter(nil)
	n.Cluster.Must(err)
	for it.First(); it.Valid(); it.Next() {
		if bytes.Contains(it.Key(), []byte(text)) || bytes.Contains(it.Value(), []byte(text)) {
			found = append(found, string(it.Key()))
		}
	}
	n.Cluster.Must(errors.Join(it.Close(), db.Close()))
	return found
}

func TestTenantCommandsKnowTheBoundary(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.CLI("tenant", "set", "acme")
		n.CLI("user", "import", s.File("users.csv", "name\nacme.m1\n"), "--generate-passwords", "--dir", t.TempDir()+"/out", "--tenant", "acme")
		harness.Says(t, n.CLI("user", "list", "--tenant", "acme"), "acme.m1")
		n.CLI("cert", "issue", "acme.of-the-park", "--dir", t.TempDir())
		park, own := n.NewAPIToken("park", "admin"), n.TenantToken("acme", "it").Token
		harness.Says(t, s.AskAs(own, "PUT", "tenants/acme/users/acme.of-the-park", harness.Fields{"password_text": "secret"}), "status 409")
		harness.Says(t, s.AskAs(own, "POST", "tenants/acme/acl/explain", harness.Fields{"user": "acme.m1", "action": "subscribe", "topic": "$share/g/$park/#"}), `"allowed":false`)
		harness.Says(t, s.AskAs(park, "POST", "request", harness.Fields{"topic": "tenants/acme/a", "reply_topic": "b"}), "status 400", "must begin with")
		harness.Says(t, s.AskAs(own, "POST", "tenants/acme/request", harness.Fields{"topic": "a", "reply_topic": "$park/b"}), "status 400", "no device can reply")
		harness.Says(t, s.AskAs(own, "POST", "tenants/acme/request", harness.Fields{"topic": "a", "reply_topic": "$delayed/5/b"}), "status 400", "$delayed/5/b")
		harness.Says(t, s.AskAs(own, "POST", "tenants/acme/request", harness.Fields{"topic": "a", "reply_topic": "b", "wait_ms": 1}), "status 200", `"tenant_only"`)
		harness.Says(t, s.AskAs("", "GET", "openapi.json", nil), `"x-tenant-path":"/v1/tenants/{tenant}/users"`)
	})
}
