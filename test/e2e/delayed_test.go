//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

func (n *Node) delayedMessages(filter string) (all []api.DelayedMessage) {
	n.t.Helper()
	n.decodeCLI(&all, "delayed", "list", filter)
	return all
}

func TestDelayedMessagesSurviveTheLeader(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		run, leader, n := c.Record(t), c.Leader(), c.Followers()[0]
		s := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(leader), Name: "lamp", Expiry: 3600, Subscriptions: sub("lamp/#", 2)})

		// This message is not recorded, so the judge would report its arrival.
		n.Connect(clean("other")).Pub("$delayed/4/lamp/cancelled", 2, false, "cancelled")
		position := n.delayedMessages("lamp/cancelled")[0].Position
		n.CLI("delayed", "cancel", position)
		_, err := n.TryCLI("", "delayed", "cancel", position)
		says(t, fmt.Sprint(err), "no delayed message waits")

		run.Wait(run.Publish(transcript.PublisherConfig{
			Endpoint: c.Endpoint(n), Name: "timer", Topics: []string{"lamp/off"}, QoS: 2, Delay: 4, Count: 1000, Rate: 1000, Window: 100, Expiry: 3600,
		}), patience)
		waiting := n.delayedMessages("#")
		time.Sleep(time.Until(waiting[len(waiting)/2].Due)) // The leader must die while it releases them.
		run.KillNode(leader)
		await(t, patience, func() bool { return len(n.delayedMessages("#")) == 0 }, func() string { return "messages still wait" })
		run.Finish(s)
		run.Judge(judge.Options{MinAcked: 1000, MinOwed: 1000, MinDelayed: 1000})
	})
}

func TestDelayedMessagesAfterAnOutage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		token := n.newAPIToken("erp", "operator")
		n.CLI("setting", "set", "delayed.max_late", "2s")
		n.Connect(persistent("lamp", 3600)).Sub(rawmqtt.Sub("lamp", 1))
		says(t, s.askAs(token, "POST", "publish", keys{"topic": "$delayed/0/lamp"}), "status 400", "delay_invalid")
		says(t, s.askAs(token, "PUT", "retained/$delayed/5/lamp", keys{"text": "x"}), "status 400", "delay_unsupported")
		sent := time.Now()
		says(t, s.askAs(token, "POST", "publish", keys{"topic": "$delayed/13/lamp", "text": "later", "qos": 1}), "status 200", `"position"`)
		n.CLI("verify")
		n.Connect(clean("timer")).Pub("$delayed/2/lamp", 1, false, "overdue")
		n.Kill()
		time.Sleep(5 * time.Second) // the outage
		n.Start()
		n.WaitReady(patience)
		got := payloads(n.Connect(persistent("lamp", 3600)).Messages(1, patience))
		if after := time.Since(sent); got != "later" || after < 13*time.Second || after > 16*time.Second {
			t.Errorf("%q came after %v", got, after)
		}
		await(t, patience, func() bool { return strings.Contains(n.CLI("problems", "-o", "json"), "delayed_late") },
			func() string { return "the dropped message is not among the problems" })
	})
}
