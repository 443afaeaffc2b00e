//go:build linux

package operations

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// publishedAlarms publishes a test alarm, and returns what a subscriber has got before it.
func publishedAlarms(n *harness.Node, pager *harness.Client) (events []harness.AlarmEvent) {
	n.T.Helper()
	n.CLI("alarm", "test")
	for {
		p := pager.Messages(1, harness.Patience)[0]
		var e harness.AlarmEvent
		if err := json.Unmarshal(p.Payload, &e); err != nil || p.QoS != 1 || !strings.HasPrefix(p.Topic, "$alarms/") {
			n.T.Fatalf("%s with QoS %d: %s: %v", p.Topic, p.QoS, p.Payload, err)
		}
		if e.Event == "test" {
			return events
		}
		events = append(events, e)
	}
}

// TestOneAlarmForOneDeadNode kills the leader, so that a new one has to notice.
func TestOneAlarmForOneDeadNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, hook, setURL := harness.NewAlarmCluster(t, harness.Options{})
		victim, others := c.Leader(), c.Followers()
		n, key := others[0], "node_down/"+victim.ID

		outsider := n.Connect(harness.Clean("outsider"))
		if ack, err := outsider.Subscribe(1, rawmqtt.Sub("$alarms/#", 1)); err != nil || ack.Reasons[0] < 0x80 {
			t.Errorf("a rule for # allows $alarms/#: %v, %v", ack, err)
		}
		n.CLI("acl", "set", "*", "allow both $alarms/#")
		forger := n.Connect(harness.Clean("forger"))
		if ack, err := forger.PublishAcked(rawmqtt.Publish{Topic: "$alarms/critical/node_down", QoS: 1, ID: 1, Payload: []byte("{}")}); err != nil || ack.Reason < 0x80 {
			t.Errorf("a client published an alarm: %v, %v", ack, err)
		}
		forger.Disconnect(0) // A client that stays would raise an alarm, because its message was dropped.
		pager := n.Connect(harness.Persistent("pager", 3600))
		pager.Sub(rawmqtt.Sub("$alarms/#", 1))
		pager.Disconnect(0)

		victim.Kill()
		start := hook.Await("started", key)
		if start.Direct || start.TitleZH != "节点 "+victim.ID+" 无法访问" || !strings.HasSuffix(start.Runbook, "/runbook.md#node_down") {
			t.Errorf("the start is %+v", start)
		}
		n.CLI("alarm", "ack", start.ID, "--note", "rebooting it")
		harness.Says(t, others[1].CLI("alarm", "list"), "Node "+victim.ID+" is unreachable", "acknowledged by "+harness.SocketActor(t), "rebooting it", start.Runbook)
		harness.Says(t, others[1].CLI("status"), "Runbook: "+start.Runbook)
		harness.Says(t, others[1].CLI("audit", "list"), "alarm/ack")

		victim.Restart()
		if end := hook.Await("ended", key); end.ID != start.ID || end.Ended == "" || end.Acknowledged.Note != "rebooting it" {
			t.Errorf("the end is %+v", end)
		}
		want := []string{"started " + key, "ended " + key}
		if got := harness.AlarmLines(publishedAlarms(n, victim.Connect(harness.Persistent("pager", 3600)))); !slices.Equal(got, want) {
			t.Errorf("published %q, want %q", got, want)
		}
		if got := harness.AlarmLines(hook.All()); !slices.Equal(got, want) {
			t.Errorf("the webhook got %q, want %q", got, want)
		}
		for _, node := range c.Nodes {
			hook.Await("test", "test/"+node.ID)
		}
		harness.Says(t, victim.CLI("alarm", "history", "--language", "zh"), "node_down", "无法访问")
		harness.Says(t, victim.CLI("history", "read", "$alarms/#"), "$alarms/critical/node_down")

		setURL("/wrong-" + harness.AlarmSecret)
		out, err := harness.CommandBoth(t, "alarm", "test", "--data-dir", n.Dir)
		if err == nil || strings.Count(out, "404 Not Found") != 3 || strings.Contains(out+n.Log(), harness.AlarmSecret) {
			t.Errorf("the test of a wrong URL must fail on every node, and not reveal it: %s, %v", out, err)
		}
	})
}

func TestAlarmWebhookWithoutQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, hook, _ := harness.NewAlarmCluster(t, harness.Options{})
		survivor, victims := c.Followers()[0], []*harness.Node{c.Leader(), c.Followers()[1]}
		key := "no_leader/" + survivor.ID
		survivor.CLI("acl", "set", "*", "allow subscribe $alarms/#")
		pager := survivor.Connect(harness.Persistent("pager", 3600))
		pager.Sub(rawmqtt.Sub("$alarms/#", 1))
		pager.Disconnect(0)

		for _, n := range victims {
			n.Kill()
		}
		start := hook.Await("started", key)
		if _, unreachable, _ := strings.Cut(start.Text, "it cannot reach "); !start.Direct || !strings.Contains(unreachable, victims[0].ID) || !strings.Contains(unreachable, victims[1].ID) {
			t.Errorf("the start is %+v", start)
		}
		for _, n := range victims {
			n.Start()
		}
		c.WaitWhole()
		hook.Await("ended", key)

		// The nodes may have returned far enough apart for an alarm about one of them.
		want := []string{"started " + key, "ended " + key}
		for where, events := range map[string][]harness.AlarmEvent{"the webhook": hook.All(), "a subscriber": publishedAlarms(survivor, survivor.Connect(harness.Persistent("pager", 3600)))} {
			if got := slices.DeleteFunc(harness.AlarmLines(events), func(line string) bool { return !strings.Contains(line, " no_leader/") }); !slices.Equal(got, want) {
				t.Errorf("%s got %q, want %q", where, got, want)
			}
		}
	})
}
