//go:build linux

package access

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestTenantMoveSurvivesTheLeader(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const users = 100
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		leader, n := c.Leader(), c.Followers()[0]
		n.CLI("tenant", "set", "acme")
		meters, park := connectParkMeters(n, users), n.Connect(rawmqtt.Connect{ClientID: "service", CleanStart: true})
		park.Sub(rawmqtt.Sub("meters/+/status", 1), rawmqtt.Sub("tenants/acme/meters/+/status", 1))
		move := api.TenantMove{Name: "acme", Roles: []string{"old-meters"}, Retained: []string{"meters/#"}}
		command := []string{"tenant", "move", "acme", "--role", "old-meters", "--retained", "meters/#", "--yes"}

		n.LeaveSubscribed("", n.As("m0"), "away", "meters/m0/command")
		park.Pub("meters/m0/command", 1, false, "queued")
		state := func() string { return n.CLI("export") + harness.AsJSON(n.ShowTenant("acme").Used) }
		before := state()
		harness.Says(t, harness.AsJSON(n.AdminOf("").MoveToTenant(inprocess.Context(t), move, func(api.TenantMoveEvent) error { return nil })), "tenant_move_queued")
		harness.Says(t, n.CLI(append(command, "--dry-run")...), "100 users", "100 retained", "1 queued")
		if after := state(); after != before {
			t.Fatalf("a refused move or a dry run changed the state from\n%s\nto\n%s", before, after)
		}
		for _, meter := range meters {
			c.Must(meter.Ping())
		}

		steps := 0
		move.DiscardQueues = true
		err := leader.AdminOf("").MoveToTenant(inprocess.Context(t), move, func(api.TenantMoveEvent) error {
			if steps++; steps == 2 {
				leader.Kill()
			}
			return nil
		})
		if leader.Running() {
			t.Fatalf("the move ended after %d steps: %v", steps, err)
		}
		leader.Restart()
		c.WaitWhole()
		t.Logf("killed in step %d; the second run: %s", steps, n.CLI(append(command, "--discard-queues")...))
		for name, meter := range meters {
			c.Succeeds(meter.AwaitClose(harness.Patience))
			meters[name] = leader.As(name).Must(t, harness.Persistent(name, 3600))
			meters[name].Sub(rawmqtt.Sub("meters/"+name+"/kwh", 1))
			meters[name].ReceivesNext("meters/" + name + "/kwh " + name)
		}
		meters["m1"].MayPublish(map[string]bool{"meters/m2/kwh": false})
		meters["m1"].Pub("meters/m1/status", 1, false, "moved")
		park.ReceivesNext("tenants/acme/meters/m1/status moved") // A will would have come first.

		// A further run must not bring back an old value, or disconnect anybody.
		meters["m1"].Pub("meters/m1/kwh", 1, true, "newer")
		n.CLI(command...)
		for topic, want := range map[string]string{"meters/m1/kwh": "m1", "tenants/acme/meters/m1/kwh": "newer"} {
			if m, err := n.AdminOf("").RetainedAt(inprocess.Context(t), topic); err != nil || string(m.Payload) != want {
				t.Errorf("%s has %q, %v; want %q", topic, m.Payload, err, want)
			}
		}
		sessions, err := n.AdminOf("").SessionPage(inprocess.Context(t), api.SessionQuery{Limit: 1})
		c.Must(err)
		if used := n.ShowTenant("acme").Used; used.Users != users || used.Connections != users || *sessions.Total != users+1 {
			t.Errorf("the tenant uses %+v, and the cluster has %d sessions", used, *sessions.Total)
		}
		n.CLI("verify")
	})
}

// connectParkMeters creates users with the role old-meters. Each has a connection, a will and a retained message.
func connectParkMeters(n *harness.Node, count int) map[string]*harness.Client {
	n.SetRules("", "role:old-meters", "allow both meters/%u/#")
	batch := api.UserImport{Roles: &[]string{"old-meters"}}
	for i := range count {
		batch.Users = append(batch.Users, api.UserEntry{Name: fmt.Sprint("m", i), PasswordText: new(fmt.Sprint("pw-m", i))})
	}
	n.Cluster.Succeeds(n.AdminOf("").ImportUsers(inprocess.Context(n.T), batch))
	meters := map[string]*harness.Client{}
	for _, u := range batch.Users {
		o := harness.Persistent(u.Name, 3600)
		o.KeepAlive, o.Will = 0, &rawmqtt.Will{Topic: "meters/" + u.Name + "/status", Payload: []byte("gone"), QoS: 1}
		meters[u.Name] = n.As(u.Name).Must(n.T, o)
		meters[u.Name].Pub("meters/"+u.Name+"/kwh", 1, true, u.Name)
	}
	return meters
}

func TestTenantMoveReportsGainedPermissions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.CLI("apply", "-f", s.File("roles.yaml", `
acls: {"*": [], "role:shared": [allow both narrow], "role:copied": [allow both extra]}
users: {old: {roles: [shared, copied]}}
tenants:
  acme:
    acls: {"role:shared": [allow both wide/#]}
    users: {acme.e: {roles: [copied]}}
`))
		harness.Says(t, n.CLI("tenant", "move", "acme", "--user", "old", "--dry-run", "-o", "json"), "access to: wide/#", "same name: acme.e")
	})
}

func TestTenantMoveCarriesRestrictions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.SetRules("", "*", "deny join closed", "deny both #")
		n.SetRules("", "role:staff", "deny both lab/#", "allow both #")
		n.SetRules("", "role:lab", "allow both lab/#")
		n.PutUser("", "staff1", "staff")
		n.PutUser("", "lab1", "lab")
		n.CLI("ban", "add", "client", "stolen7")
		n.CLI("share", "set", "pool", "--strategy", "first")
		n.CLI("history", "set", "everything", "#")
		n.CLI("connector", "set", s.File("c.yaml", "{name: vendor, from: ['#'], webhook: {url: 'http://127.0.0.1:1/'}}"))
		n.LeaveSubscribed("", n.As("lab1"), "worker", "$share/pool/lab/jobs")
		created, err := harness.CommandBoth(t, "tenant", "set", "acme", "--yes", "--data-dir", n.Dir)
		s.Must(err)
		harness.Says(t, created, "role:staff (allow both #)", "vendor", "everything")

		move := []string{"tenant", "move", "acme", "--role", "lab", "--yes", "-o", "json"}
		n.CLI("apply", "-f", s.File("guests.yaml", "owner: git\nacls: {'role:guests': [deny both lab/door]}"))
		n.RefusesCLI(move, "role:guests", "deny both tenants/acme/lab/door")
		n.CLI("apply", "-f", s.File("guests.yaml", "owner: git\nacls: {'role:guests': [deny both lab/door, deny both tenants/acme/lab/door]}"))
		n.SetRules("", "user:wallboard", "allow subscribe lab/door")
		n.PutUser("", "wallboard")
		n.As("wallboard").Must(t, harness.Clean("wallboard")).Sub(rawmqtt.Sub("lab/door", 0))
		harness.Says(t, n.CLI(move...), "session wallboard", "role:staff (deny both tenants/acme/lab/#)", "stolen7", "pool (first)", "vendor")

		staff, lab := n.As("staff1").Must(t, harness.Clean("s")), n.As("lab1").Must(t, harness.Clean("worker"))
		staff.MayPublish(map[string]bool{"tenants/acme/lab/door": false, "tenants/acme/other": true})
		lab.MayPublish(map[string]bool{"lab/door": true})
		if lab.SubscribeReason("$share/closed/lab/jobs") < 0x80 || staff.SubscribeReason("$share/$acme:closed/tenants/acme/other") < 0x80 {
			t.Error("a group that was closed is open after the move")
		}
		n.As("lab1").IsNotAdmitted(t, "stolen7")
		harness.Says(t, n.CLI("export"), "$acme:pool")
	})
}
