//go:build linux

package messaging

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestShareCommands sets strategies and watches a pool as an operator would, across a change of leader.
func TestShareCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const filter = "$share/billing/meters/#"
		c := harness.NewCluster(t, harness.Options{})
		leader, a, b := c.Leader(), c.Followers()[0], c.Followers()[1]
		// prints waits until the output has all the texts, however its columns are aligned.
		prints := func(n *harness.Node, command string, texts ...string) {
			t.Helper()
			var out string
			harness.Await(t, harness.Patience, func() bool {
				out = n.CLI(strings.Fields(command)...)
				for _, text := range texts {
					if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
						return false
					}
				}
				return true
			}, func() string { return fmt.Sprintf("%s does not print %q:\n%s", command, texts, out) })
			t.Logf("%s\n%s", command, out)
		}
		for want, args := range map[string][]string{
			"--strategy is required":         {"set", "billing"},
			"is not a strategy":              {"set", "billing", "--strategy", "sticky"},
			"is not the name":                {"set", "", "--strategy", "topic"},
			"use only the name of its group": {"show", filter},
			"no members and no strategy":     {"show", "billing"},
		} {
			a.RefusesCLI(append([]string{"share"}, args...), want)
		}
		prints(a, "share set billing --strategy first -o json", "no member has joined")
		prints(b, "share list", "billing first 0 0 0 0 0")
		a.CLI("share", "set", "\x1b[2J\nx", "--strategy", "topic")
		if out := b.CLI("share", "list") + b.CLI("share", "show", "\x1b[2J\nx"); strings.Contains(out, "\x1b") || strings.Contains(out, "\nx") {
			t.Errorf("a name is not escaped: %q", out)
		}

		join := func(n *harness.Node, id string) *harness.Client {
			o := harness.Persistent(id, 3600)
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, 2))
			worker := n.Connect(o)
			worker.AutoAck = false
			worker.Sub(rawmqtt.Sub(filter, 1))
			return worker
		}
		publish := func(n *harness.Node, count int) {
			p := n.Connect(harness.Clean("publisher"))
			for i := range count {
				p.Pub(fmt.Sprint("meters/", i), 1, false, "reading")
			}
			p.Disconnect(0)
		}
		first := join(a, "worker1")
		join(b, "worker2")
		trace := trace(a, "meters/#")
		publish(a, 9)
		var report struct {
			Recipients []struct{ Client, Shared, State string }
		}
		harness.CallSocket(t, b, "POST", "publish/report", map[string]any{"topic": "meters/9", "qos": 1, "text": "reading"}, &report)
		if r := report.Recipients; len(r) != 1 || r[0].Shared != filter || r[0].State != "queued" {
			t.Errorf("the recipients of a message that waits are %+v", r)
		}
		first.Messages(2, harness.Patience)
		trace.step(nil, "waits", filter)
		prints(b, "share show billing", "8 waiting, 2 held by members, oldest queued for",
			"worker1 active "+a.ID+" 1 2 2", "worker2 standby "+b.ID+" 1 0 2")
		if got := b.Metric(`mqcluster_share_backlog_messages{group="billing"}`); got != 10 {
			t.Errorf("the metric reports a backlog of %v", got)
		}

		leader.Kill()
		c.Leader()
		leader.Start() // Otherwise changes report that it has not applied them.
		c.WaitWhole()
		prints(leader, "share list", "billing first 1 2")
		prints(b, "export", "billing: strategy: first")
		// A node that is without a leader for long disconnects its clients, so both workers connect again.
		first, second := join(a, "worker1"), join(b, "worker2")
		prints(a, "share list", "billing first 1 2 2 10 8")
		prints(b, "share set billing --strategy spread", "has the strategy spread")
		first.Messages(2, harness.Patience)
		second.Messages(2, harness.Patience)
		prints(a, "share show billing", "6 waiting, 4 held", "worker1 online", "worker2 online")

		a.CLI("setting", "set", "queue.max_messages", "4")
		prints(a, "problems --kind queue", "backlog of a share group full", filter)
		prints(b, "share list", "billing spread 1 2 2 8 4", "full")
		prints(b, "share set billing --strategy topic", "has the strategy topic")
		prints(a, "share show billing", "strategy topic", "4 waiting, 4 held")
		prints(a, "audit list", "share/set", "strategy: first -> spread")
	})
}
