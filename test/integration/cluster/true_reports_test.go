//go:build linux

package cluster

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Commands do not report an effect on a target that is missing or misspelt.
func TestMissingTargets(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		n.CLI("user", "add", "pump", "--no-password", "--role", "pumps", "--expires", "2020-01-01")
		n.CLI("acl", "set", "role:pumps", "allow publish a")
		n.CheckReports(t, []harness.ReportCase{
			{Command: "device|forget|nobody", Fails: false, Want: "nothing to do"},
			{Command: "device|forget|nobody|-o|json", Fails: false, Want: `"not_found": true`},
			{Command: "user|rm|Pump", Fails: false, Want: "nothing to do"},
			{Command: "user|rm|Pump|-o|json", Fails: false, Want: `"not_found": true`},
			{Command: "session|kick|nobody|-o|json", Fails: false, Want: `"not_found": true`},
			{Command: "history|remove|nope", Fails: false, Want: "nothing to do"},
			{Command: "connector|remove|nope", Fails: false, Want: "nothing to do"},
			{Command: "connector|resume|nope", Fails: true, Want: "there is no connector"},
			{Command: "acl|set|role:Pumps|--clear", Fails: false, Want: "nothing to do"},
			{Command: "acl|set|user:pumps|deny both #", Fails: false, Want: `did you mean "role:pumps"`},
			{Command: "acl|set|role:valves|deny both #", Fails: false, Want: "no user has the role"},
			{Command: "acl|explain|Pump|publish|a", Fails: false, Want: `did you mean "user:pump"`},
			{Command: "acl|rollback|1|--subject|pumps", Fails: true, Want: "invalid subject"},
			{Command: "acl|rollback|1|--subject|role:Pumps", Fails: false, Want: "check the spelling"},
			{Command: "user|enable|pump", Fails: false, Want: "has expired"},
			{Command: "user|roles|pump|Pumps", Fails: false, Want: `did you mean "pumps"`},
			{Command: "user|add|pump |--no-password", Fails: false, Want: "is a new user"},
			{Command: "ban|add|user|Pump", Fails: false, Want: `did you mean "user:pump"`},
			{Command: "ban|add|client|valve ", Fails: false, Want: "knows no client"},
			{Command: "ban|add|user|pump", Fails: false, Want: "banned"},
			{Command: "ban|remove|user|pump", Fails: false, Want: "still cannot log in"},
			{Command: "ban|add|address|192.0.2.0/24", Fails: false, Want: "banned"},
			{Command: "ban|remove|address|192.0.2.7", Fails: true, Want: "still banned as part of 192.0.2.0/24"},
			{Command: "backup|report|nope|--forget", Fails: false, Want: "nothing to do"},
			{Command: "user|show|", Fails: true, Want: "is empty"},
			{Command: "setting|get|", Fails: true, Want: "is empty"},
			{Command: "problems|--kind|logins", Fails: true, Want: "use one of"},
			{Command: "leave|nope", Fails: false, Want: "nothing to do"},
			{Command: "leave|nope|--compromised", Fails: true, Want: "no keys were replaced"},
			{Command: "drain|--off", Fails: false, Want: "is serving clients"},
		})
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.CLI("audit", "list"), `there is no record of device "nobody"`) },
			func() string { return "the audit log does not say that there was no device to forget" })
	})
}

// Without a quorum, a read warns once, and a change does not claim that there is nothing to do.
func TestAnswersWithoutQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		n, other := c.Nodes[0], c.Nodes[1]
		client := n.Connect(harness.Clean("valve"))
		n.AwaitDevices([]string{"valve"}, "--state", "online")
		if out, err := harness.CommandBoth(t, "device", "list", "--data-dir", n.Dir); err != nil || strings.Contains(out, "warning") {
			t.Errorf("with a quorum: %v\n%s", err, out)
		}
		other.Kill()
		n.WaitReadyz(503, harness.Patience)
		_, err := client.AwaitClose(harness.Patience)
		setup.Must(t, err)
		const stale, unchecked = "warning: this answer may be out of date", "found nothing to change, but"
		cases := []harness.ReportCase{
			{Command: "device|show|valve", Fails: false, Want: "its node has not confirmed the connection"},
			{Command: "user|show|nobody", Fails: true, Want: stale},
			{Command: "connector|remove|nope", Fails: true, Want: stale},
			{Command: "export", Fails: false, Want: "warning: "},
			{Command: "user|rm|nobody", Fails: true, Want: unchecked},
			{Command: "device|forget|nobody", Fails: true, Want: unchecked},
			{Command: "session|kick|valve", Fails: true, Want: unchecked},
			{Command: "retained|clear|#", Fails: true, Want: unchecked},
			{Command: "drain|--off", Fails: false, Want: "is not ready"},
		}
		for _, read := range []string{"device|list", "device|show|valve", "user|list", "acl|get", "session|list", "cert|list", "ban|list", "retained|get|#", "alarm|list"} {
			cases = append(cases, harness.ReportCase{Command: read, Fails: false, Want: stale})
		}
		n.CheckReports(t, cases)
		var devices []struct{ Client string }
		if n.DecodeCLI(&devices, "device", "list"); len(devices) != 1 {
			t.Errorf("the JSON output has %v", devices)
		}
	})
}

// join does not trust a data directory when the cluster contradicts it.
func TestJoinWithAnOldDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, foreign := harness.NewCluster(t, harness.Options{Nodes: 2}), harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		member, n := c.Nodes[0], c.Nodes[1]
		n.CheckReports(t, []harness.ReportCase{
			{Command: "join|" + member.Advertise, Fails: false, Want: "Start it"},
			{Command: "join|" + foreign.Advertise, Fails: true, Want: "belongs to cluster"},
		})
		n.CLI("leave")
		n.AwaitExit(harness.Patience)
		n.CheckReports(t, []harness.ReportCase{{Command: "join|" + member.Advertise, Fails: true, Want: "was removed"}})
		member.Kill()
		n.CheckReports(t, []harness.ReportCase{{Command: "join|" + member.Advertise, Fails: false, Want: "only the data directory shows"}})
	})
}
