//go:build linux

package messaging

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestConnectorQueueCommands: skip, pause, a limit, an expiry and --clear each show in their count, which
// outlasts a restart and a restore.
func TestConnectorQueueCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.StartQueueHook(t)
		n := c.Nodes[0]
		c.SetConnector("hook", "from: [plant/#]\nqueue: {max_messages: 10}\nwebhook: {url: '%s'}", h.URL)
		p := harness.ConnectPublisher(t, n.Plain)
		for _, payload := range []string{"a", "poison", "b"} {
			p.Pub("plant/x", 1, false, payload)
		}
		c.WantQueueCounts("hook", harness.QueueCounts{Delivered: 1, Waiting: 2})
		harness.Says(t, n.CLI("connector", "skip", "hook"), "1 message of connector hook set aside")
		c.WantQueueCounts("hook", harness.QueueCounts{Delivered: 2, Rejected: 1})
		harness.Says(t, n.CLI("connector", "refused", "hook"), "set aside by an operator")
		harness.Says(t, n.CLI("connector", "skip", "hook", "--all"), "0 messages")
		h.Wants(t, "a", "b")

		n.CLI("connector", "pause", "hook")
		p.PubMany(0, 30, harness.QueueNumbers("plant/x"))
		kept := c.AwaitQueueCounts("hook", "at most 10 that wait", func(q harness.QueueCounts) bool { return q.Sum() == 33 && q.Waiting <= 10 }).Waiting
		harness.Says(t, n.CLI("status"), "Connector hook is paused", "has reached a queue limit")
		n.Stop()
		n.Restart()
		c.EditQueueConnector("hook", "from: [plant/+]\nwebhook: {url: '%s'}", h.URL)
		harness.ConnectPublisher(t, n.Plain).PubQueueExpiring("plant/x", "late")
		time.Sleep(harness.QueueLifetime)
		harness.Says(t, n.CLI("connector", "show", "hook"), "paused", fmt.Sprintf("2 delivered, %d waiting, 1 rejected, 0 expired, %d dropped", kept+1, 30-kept))
		h.Wants(t)
		n.CLI("connector", "resume", "hook")
		want := harness.QueueCounts{Delivered: 2 + kept, Rejected: 1, Expired: 1, Dropped: 30 - kept}
		c.WantQueueCounts("hook", want)
		h.Wants(t, strings.Fields("20 21 22 23 24 25 26 27 28 29")[10-kept:]...)

		h.Cured.Store(true)
		n.CLI("connector", "refused", "hook", "--retry")
		want.Delivered, want.Rejected = want.Delivered+1, 0
		c.WantQueueCounts("hook", want)
		h.Wants(t, "poison")
		h.Cured.Store(false)
		harness.ConnectPublisher(t, n.Plain).Pub("plant/x", 1, false, "bad")
		c.AwaitQueueCounts("hook", "a rejected one", func(q harness.QueueCounts) bool { return q.Rejected == 1 })
		n.CLI("connector", "refused", "hook", "--clear")
		harness.Says(t, n.CLI("audit", "list"), "session/purge", "messages: 1")
		want.Dropped++
		if c.WantQueueCounts("hook", want); n.Metric(`mqcluster_connector_outcome_messages{connector="hook",outcome="dropped"}`) != float64(want.Dropped) {
			t.Error("the metric differs")
		}
		for _, args := range [][]string{{"pause", "none"}, {"skip", "none"}, {"refused", "none", "--retry"}, {"skip", "hook", "--count", "0"}, {"refused", "hook", "--retry", "--clear"}} {
			n.RefusesCLI(append([]string{"connector"}, args...))
		}

		c.EditQueueConnector("hook", "from: [plant/+]\nmap: {when: 'topic != \"plant/noise\"'}\nwebhook: {url: '%s'}", h.URL)
		harness.ConnectPublisher(t, n.Plain).PubMany(0, 3, harness.QueueNumbers("plant/noise"))
		want.Delivered += 3
		c.WantQueueCounts("hook", want)
		n.CLI("connector", "pause", "hook")
		v := harness.NewVault(t)
		path, _ := v.Take(n, "counts.mqb", "--ca-key")
		n.Kill()
		c = v.Restore(path)
		c.WantQueueCounts("hook", want)
		harness.Says(t, c.Nodes[0].CLI("connector", "show", "hook"), "paused", "3 of the delivered")
	})
}

func TestConnectorQueueCommandsKeepToTheLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.StartQueueHook(t)
		n, p := c.Nodes[0], harness.ConnectPublisher(t, c.Nodes[0].Plain)
		const file = "from: [plant/#]\nqueue: {max_messages: %d}\nwebhook: {url: '%s'}"
		c.SetConnector("hook", file, 10, h.URL)
		n.CLI("connector", "pause", "hook")
		p.PubMany(0, 8, harness.QueueNumbers("plant/x"))
		n.CLI("connector", "skip", "hook", "--all")
		p.PubMany(0, 8, harness.QueueNumbers("plant/x"))
		lower := "name: hook\n" + fmt.Sprintf(file, 5, h.URL)
		for _, tt := range [][2]string{
			{"refused hook --retry", "7 messages still rejected"}, {"skip hook --all", "6 messages still waiting"},
			{"set - --dry-run", "oldest of 6 waiting"}, {"set -", "oldest of 10 rejected"},
		} {
			out, err := n.TryCLI(lower, strings.Fields("connector "+tt[0])...)
			if err == nil {
				t.Errorf("%s succeeds", tt[0])
			}
			harness.Says(t, fmt.Sprint(out, err), tt[1], "queue.max_messages")
		}
		c.WantQueueCounts("hook", harness.QueueCounts{Waiting: 6, Rejected: 10})
		if out, err := n.TryCLI(lower, "connector", "set", "-", "--force"); err != nil {
			t.Fatal(out, err)
		}
		c.AwaitQueueCounts("hook", "the forced loss", func(q harness.QueueCounts) bool { return q.Dropped > 0 })
	})
}

// TestConnectorQueueSparesOtherSessions: at the cluster's limit a connector whose target is down drops the QoS 0
// messages that it has no room for, and the commands that wait for a valve stay.
func TestConnectorQueueSparesOtherSessions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.total_messages", "2000")
		c.EditQueueConnector("h", "from: [plant/#]\nwebhook: {url: 'http://%s'}", harness.FreeAddress(t))
		valve, p := n.Connect(harness.Persistent("valve", 3600)), harness.ConnectPublisher(t, n.Plain)
		valve.Sub(rawmqtt.Sub("cmd/valve", 1))
		valve.AutoAck = false
		p.PubMany(0, 5, harness.QueueNumbers("cmd/valve"))
		valve.Close()
		for i := range 3000 {
			if i == 1900 {
				awaitRefusing(n, 1)
			}
			p.Pub("plant/a", 0, false, strconv.Itoa(i))
		}
		c.AwaitQueueCounts("h", "3000, of which 2000 wait at most", func(q harness.QueueCounts) bool { return q.Sum() == 3000 && q.Waiting <= 2000 && q.Waiting > 1800 })
		n.Connect(harness.Persistent("valve", 3600)).Messages(5, harness.Patience)
	})
}
