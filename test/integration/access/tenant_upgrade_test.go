//go:build linux

package access

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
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
		single := harness.Options{Nodes: 1, Flags: harness.CheapHashes}
		c, v := harness.NewCluster(t, single), harness.NewVault(t)
		source := c.Nodes[0]
		c.File("acme.password", "pw-acme.device")
		source.CLI("apply", "-f", c.File("tenants.yaml", tenantsFile))
		source.LeaveSubscribed("acme", source.DeviceOf("acme"), "away", "meters/#")
		source.DeviceOf("acme").Must(t, harness.Clean("d1")).Pub("meters/kwh", 1, true, "7")
		source.CLI("retained", "set", "--tenant", "borealis", "open/door", "1")
		source.CLI("tenant", "suspend", "borealis")
		exported, usage, acme := source.CLI("export"), source.UsageOf("acme"), source.ShowTenant("acme")
		harness.Says(t, exported, "companies/a/", "500", "allow both meters/#", "allow both open/#")
		backup, _ := v.Take(source, "tenants.mqb")
		owners := map[string]string{harness.User: "", "acme.device": "acme", "unprefixed": "borealis"}
		checkCopy := func(n *harness.Node) {
			t.Helper()
			checkUserTenants(n, owners)
			if got, quotas := n.CLI("export"), n.ShowTenant("acme").Quotas; got != exported || quotas != acme.Quotas {
				t.Errorf("the copy has the quotas %+v, and exports\n%s\nwant\n%s", quotas, got, exported)
			}
		}
		checkRetained := func(n *harness.Node) {
			t.Helper()
			device := n.DeviceOf("acme").Must(t, harness.Clean("d1"))
			device.Sub(rawmqtt.Sub("meters/#", 1))
			device.ReceivesNext("meters/kwh 7")
			if used := n.ShowTenant("acme").Used; used.RetainedBytes != acme.Used.RetainedBytes || used.Users != 1 {
				t.Errorf("the copy uses %+v, and the original %+v", used, acme.Used)
			}
		}

		applied := harness.NewCluster(t, single).Nodes[0]
		applied.CLI("apply", "--adopt", "-f", c.File("exported.yaml", exported))
		checkCopy(applied)

		restored := v.Restore(backup, harness.CheapHashes...).Nodes[0]
		checkCopy(restored)
		if got, state := restored.UsageOf("acme"), restored.ShowTenant("borealis").State; got != usage || state != api.TenantSuspended {
			t.Errorf("after the restore, borealis is %s, and acme has used %+v instead of %+v", state, got, usage)
		}
		checkRetained(restored)
		restored.DeviceOf("acme").Must(t, harness.Persistent("away", 3600)).ReceivesNext("meters/kwh 7")

		// restore --only skips the objects of the tenant that is missing, and reports them.
		partial := harness.NewCluster(t, single).Nodes[0]
		partial.CLI("tenant", "set", "acme", "--prefix", acme.Prefix)
		_, err := partial.TryCLI("", "restore", backup, "--key-file", v.Key, "--only", "users,acls,retained")
		harness.Says(t, fmt.Sprint(err), "not restored", "borealis")
		delete(owners, "unprefixed")
		checkUserTenants(partial, owners)
		checkRetained(partial)
		if text := partial.CLI("export") + partial.CLI("retained", "list", "#"); strings.Contains(text, "open/") {
			t.Errorf("rules or messages of a missing tenant were restored:\n%s", text)
		}
	})
}

// checkUserTenants requires exactly these users, each with its tenant.
func checkUserTenants(n *harness.Node, want map[string]string) {
	n.T.Helper()
	users, err := n.AdminOf("").FindUsers(inprocess.Context(n.T), api.UserQuery{})
	n.Cluster.Must(err)
	got := map[string]string{}
	for _, u := range users {
		got[u.Name] = u.Tenant
	}
	if !maps.Equal(got, want) {
		n.T.Errorf("the users have the tenants %q, want %q", got, want)
	}
}
