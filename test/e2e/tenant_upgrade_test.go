//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const tenantsFile = `
tenants:
  acme:
    prefix: companies/a/
    quotas: {connections: 500, sessions: 0, queue_bytes: 1GiB, message_rate: 1000}
    acls: {"role:meters": ["allow both meters/#"]}
    users: {acme.device: {password_file: acme.password, roles: [meters]}}
  borealis:
    acls: {"*": ["allow both open/#"]}
    users: {unprefixed: {password_file: acme.password, roles: [api-admin]}}
`

func TestTenantsInANewCluster(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		single := Options{Nodes: 1, Flags: cheap}
		c, v := NewCluster(t, single), newVault(t)
		source := c.Nodes[0]
		c.file("acme.password", "pw-acme.device")
		source.CLI("apply", "-f", c.file("tenants.yaml", tenantsFile))
		source.leaveSubscribed("acme", source.deviceOf("acme"), "away", "meters/#")
		source.deviceOf("acme").must(t, clean("d1")).Pub("meters/kwh", 1, true, "7")
		source.CLI("retained", "set", "--tenant", "borealis", "open/door", "1")
		source.CLI("tenant", "suspend", "borealis")
		exported, usage, acme := source.CLI("export"), source.usageOf("acme"), source.showTenant("acme")
		says(t, exported, "companies/a/", "500", "allow both meters/#", "allow both open/#")
		backup, _ := v.take(source, "tenants.mqb")
		owners := map[string]string{user: "", "acme.device": "acme", "unprefixed": "borealis"}
		checkCopy := func(n *Node) {
			t.Helper()
			n.checkUserTenants(owners)
			if got, quotas := n.CLI("export"), n.showTenant("acme").Quotas; got != exported || quotas != acme.Quotas {
				t.Errorf("the copy has the quotas %+v, and exports\n%s\nwant\n%s", quotas, got, exported)
			}
		}
		checkRetained := func(n *Node) {
			t.Helper()
			device := n.deviceOf("acme").must(t, clean("d1"))
			device.Sub(rawmqtt.Sub("meters/#", 1))
			device.receivesNext("meters/kwh 7")
			if used := n.showTenant("acme").Used; used.RetainedBytes != acme.Used.RetainedBytes || used.Users != 1 {
				t.Errorf("the copy uses %+v, and the original %+v", used, acme.Used)
			}
		}

		applied := NewCluster(t, single).Nodes[0]
		applied.CLI("apply", "--adopt", "-f", c.file("exported.yaml", exported))
		checkCopy(applied)

		restored := v.restore(backup, cheap...).Nodes[0]
		checkCopy(restored)
		if got, state := restored.usageOf("acme"), restored.showTenant("borealis").State; got != usage || state != api.TenantSuspended {
			t.Errorf("after the restore, borealis is %s, and acme has used %+v instead of %+v", state, got, usage)
		}
		checkRetained(restored)
		restored.deviceOf("acme").must(t, persistent("away", 3600)).receivesNext("meters/kwh 7")

		// restore --only skips the objects of the tenant that is missing, and reports them.
		partial := NewCluster(t, single).Nodes[0]
		partial.CLI("tenant", "set", "acme", "--prefix", acme.Prefix)
		_, err := partial.TryCLI("", "restore", backup, "--key-file", v.key, "--only", "users,acls,retained")
		says(t, fmt.Sprint(err), "not restored", "borealis")
		delete(owners, "unprefixed")
		partial.checkUserTenants(owners)
		checkRetained(partial)
		if text := partial.CLI("export") + partial.CLI("retained", "list", "#"); strings.Contains(text, "open/") {
			t.Errorf("rules or messages of a missing tenant were restored:\n%s", text)
		}
	})
}

// checkUserTenants requires exactly these users, each with its tenant.
func (n *Node) checkUserTenants(want map[string]string) {
	n.t.Helper()
	users, err := n.adminOf("").ListUsers(inprocess.Context(n.t), "")
	n.cluster.must(err)
	got := map[string]string{}
	for _, u := range users {
		got[u.Name] = u.Tenant
	}
	if !maps.Equal(got, want) {
		n.t.Errorf("the users have the tenants %q, want %q", got, want)
	}
}
