//go:build linux

package messaging

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

func delayedMessages(n *harness.Node, filter string) (all []api.DelayedMessage) {
	n.T.Helper()
	n.DecodeCLI(&all, "delayed", "list", filter)
	return all
}

func TestDelayedMessagesSurviveTheLeader(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		run, leader, n := c.Record(t), c.Leader(), c.Followers()[0]
		s := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(leader), Name: "lamp", Expiry: 3600, Subscriptions: harness.Subscriptions("lamp/#", 2)})

		// This message is not recorded, so the judge would report its arrival.
		n.Connect(harness.Clean("other")).Pub("$delayed/4/lamp/cancelled", 2, false, "cancelled")
		position := delayedMessages(n, "lamp/cancelled")[0].Position
		n.CLI("delayed", "cancel", position)
		_, err := n.TryCLI("", "delayed", "cancel", position)
		harness.Says(t, fmt.Sprint(err), "no delayed message waits")

		run.Wait(run.Publish(transcript.PublisherConfig{
			Endpoint: c.Endpoint(n), Name: "timer", Topics: []string{"lamp/off"}, QoS: 2, Delay: 4, Count: 1000, Rate: 1000, Window: 100, Expiry: 3600,
		}), harness.Patience)
		waiting := delayedMessages(n, "#")
		time.Sleep(time.Until(waiting[len(waiting)/2].Due)) // The leader must die while it releases them.
		run.KillNode(leader)
		harness.Await(t, harness.Patience, func() bool { return len(delayedMessages(n, "#")) == 0 }, func() string { return "messages still wait" })
		run.Finish(s)
		run.Judge(judge.Options{MinAcked: 1000, MinOwed: 1000, MinDelayed: 1000})
	})
}

func TestDelayedMessagesAfterAnOutage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		token := n.NewAPIToken("erp", "operator")
		n.CLI("setting", "set", "delayed.max_late", "2s")
		n.Connect(harness.Persistent("lamp", 3600)).Sub(rawmqtt.Sub("lamp", 1))
		harness.Says(t, s.AskAs(token, "POST", "publish", harness.Fields{"topic": "$delayed/0/lamp"}), "status 400", "delay_invalid")
		harness.Says(t, s.AskAs(token, "PUT", "retained/$delayed/5/lamp", harness.Fields{"text": "x"}), "status 400", "delay_unsupported")
		sent := time.Now()
		harness.Says(t, s.AskAs(token, "POST", "publish", harness.Fields{"topic": "$delayed/13/lamp", "text": "later", "qos": 1}), "status 200", `"position"`)
		n.CLI("verify")
		timer := n.Connect(harness.Clean("timer"))
		timer.Pub("$delayed/2/lamp", 1, false, "overdue")
		timer.Pub("$delayed/2/door", 1, false, "unwanted")
		timer.Pub("$delayed/9999/door", 1, false, "not due")
		n.Kill()
		time.Sleep(5 * time.Second) // the outage
		n.Start()
		n.WaitReady(harness.Patience)
		lamp := n.Connect(harness.Persistent("lamp", 3600))
		got := harness.Payloads(lamp.Messages(1, harness.Patience))
		if after := time.Since(sent); got != "later" || after < 13*time.Second || after > 16*time.Second {
			t.Errorf("%q came after %v", got, after)
		}
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.CLI("problems", "-o", "json"), "delayed_overdue") },
			func() string { return "the overdue message is not among the problems" })

		if all := delayedMessages(n, "#"); len(all) != 3 || !all[0].Overdue || !all[1].Overdue || all[2].Overdue {
			t.Fatalf("these wait: %+v", all)
		}
		n.CLI("verify")
		harness.Says(t, n.CLI("delayed", "clear", "door", "--overdue"), "cancelled: 1")
		harness.Says(t, n.CLI("delayed", "publish", "#"), "published: 1")
		harness.Says(t, n.CLI("delayed", "publish", "#"), "published: 0")
		if got := harness.Payloads(lamp.Messages(1, harness.Patience)); got != "overdue" || len(delayedMessages(n, "#")) != 1 {
			t.Errorf("%q came, and these wait: %+v", got, delayedMessages(n, "#"))
		}
		harness.Says(t, n.CLI("audit", "list"), "delayed/clear-overdue", "messages: 1")
		for reason, want := range map[string]float64{"delayed_late": 0, "delayed_cancelled": 1} {
			if got := n.Metric(`mqcluster_queue_dropped_total{reason="` + reason + `"}`); got != want {
				t.Errorf("%v messages are counted as %s", got, reason)
			}
		}
	})
}
