//go:build linux

package e2e

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// reportCase is a command, with | between its arguments, and a part of what it must print to either stream.
type reportCase struct {
	command string
	fails   bool
	want    string
}

func (n *Node) checkReports(t *testing.T, cases []reportCase) {
	t.Helper()
	for _, tt := range cases {
		out, err := commandBoth(t, append(strings.Split(tt.command, "|"), "--data-dir", n.Dir)...)
		if (err != nil) != tt.fails || strings.Count(out, tt.want) != 1 {
			t.Errorf("%s: want failure %v and %q once, got %v:\n%s", tt.command, tt.fails, tt.want, err, out)
		}
	}
}

// Commands do not report an effect on a target that is missing or misspelt.
func TestMissingTargets(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.CLI("user", "add", "pump", "--no-password", "--role", "pumps", "--expires", "2020-01-01")
		n.CLI("acl", "set", "role:pumps", "allow publish a")
		n.checkReports(t, []reportCase{
			{"device|forget|nobody", false, "nothing to do"},
			{"device|forget|nobody|-o|json", false, `"not_found": true`},
			{"user|rm|Pump", false, "nothing to do"},
			{"user|rm|Pump|-o|json", false, `"not_found": true`},
			{"session|kick|nobody|-o|json", false, `"not_found": true`},
			{"history|remove|nope", false, "nothing to do"},
			{"connector|remove|nope", false, "nothing to do"},
			{"connector|resume|nope", true, "there is no connector"},
			{"acl|set|role:Pumps|--clear", false, "nothing to do"},
			{"acl|set|user:pumps|deny both #", false, `did you mean "role:pumps"`},
			{"acl|set|role:valves|deny both #", false, "no user has the role"},
			{"acl|explain|Pump|publish|a", false, `did you mean "user:pump"`},
			{"acl|rollback|1|--subject|pumps", true, "invalid subject"},
			{"acl|rollback|1|--subject|role:Pumps", false, "check the spelling"},
			{"user|enable|pump", false, "has expired"},
			{"user|roles|pump|Pumps", false, `did you mean "pumps"`},
			{"user|add|pump |--no-password", false, "is a new user"},
			{"ban|add|user|Pump", false, `did you mean "user:pump"`},
			{"ban|add|client|valve ", false, "knows no client"},
			{"ban|add|user|pump", false, "banned"},
			{"ban|remove|user|pump", false, "still cannot log in"},
			{"ban|add|address|192.0.2.0/24", false, "banned"},
			{"ban|remove|address|192.0.2.7", true, "still banned as part of 192.0.2.0/24"},
			{"backup|report|nope|--forget", false, "nothing to do"},
			{"user|show|", true, "is empty"},
			{"setting|get|", true, "is empty"},
			{"problems|--kind|logins", true, "use one of"},
			{"leave|nope", false, "nothing to do"},
			{"leave|nope|--compromised", true, "no keys were replaced"},
			{"drain|--off", false, "is serving clients"},
		})
		await(t, patience, func() bool { return strings.Contains(n.CLI("audit", "list"), `there is no record of device "nobody"`) },
			func() string { return "the audit log does not say that there was no device to forget" })
	})
}

// Without a quorum, a read warns once, and a change does not claim that there is nothing to do.
func TestAnswersWithoutQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 2})
		n, other := c.Nodes[0], c.Nodes[1]
		client := n.Connect(clean("valve"))
		n.awaitDevices([]string{"valve"}, "--state", "online")
		if out, err := commandBoth(t, "device", "list", "--data-dir", n.Dir); err != nil || strings.Contains(out, "warning") {
			t.Errorf("with a quorum: %v\n%s", err, out)
		}
		other.Kill()
		n.WaitReadyz(503, patience)
		_, err := client.AwaitClose(patience)
		setup.Must(t, err)
		const stale, unchecked = "warning: this answer may be out of date", "found nothing to change, but"
		cases := []reportCase{
			{"device|show|valve", false, "its node has not confirmed the connection"},
			{"user|show|nobody", true, stale},
			{"connector|remove|nope", true, stale},
			{"export", false, "warning: "},
			{"user|rm|nobody", true, unchecked},
			{"device|forget|nobody", true, unchecked},
			{"session|kick|valve", true, unchecked},
			{"retained|clear|#", true, unchecked},
			{"drain|--off", false, "is not ready"},
		}
		for _, read := range []string{"device|list", "device|show|valve", "user|list", "acl|get", "session|list", "cert|list", "ban|list", "retained|get|#", "alarm|list"} {
			cases = append(cases, reportCase{read, false, stale})
		}
		n.checkReports(t, cases)
		var devices []struct{ Client string }
		if n.decodeCLI(&devices, "device", "list"); len(devices) != 1 {
			t.Errorf("the JSON output has %v", devices)
		}
	})
}

// join does not trust a data directory when the cluster contradicts it.
func TestJoinWithAnOldDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, foreign := NewCluster(t, Options{Nodes: 2}), NewCluster(t, Options{Nodes: 1}).Nodes[0]
		member, n := c.Nodes[0], c.Nodes[1]
		n.checkReports(t, []reportCase{
			{"join|" + member.Advertise, false, "Start it"},
			{"join|" + foreign.Advertise, true, "belongs to cluster"},
		})
		n.CLI("leave")
		n.AwaitExit(patience)
		n.checkReports(t, []reportCase{{"join|" + member.Advertise, true, "was removed"}})
		member.Kill()
		n.checkReports(t, []reportCase{{"join|" + member.Advertise, false, "only the data directory shows"}})
	})
}
