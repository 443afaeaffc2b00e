//go:build linux

package messaging

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestEveryDropReasonIsDocumented keeps a new way of deleting queued messages from being left out of the guarantees.
func TestEveryDropReasonIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/guarantees.md")
	setup.Must(t, err)
	var counted []string
	for _, row := range regexp.MustCompile(`(?m)^\| D\d+ \|[^|]+\|[^|]+\|([^|]+)\|`).FindAllStringSubmatch(string(page), -1) {
		counted = append(counted, row[1])
	}
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		r, err := harness.HTTPClient(t, nil).Get("http://" + n.Health + "/metrics")
		setup.Must(t, err)
		defer r.Body.Close()
		metrics, err := io.ReadAll(r.Body)
		setup.Must(t, err)
		reasons := regexp.MustCompile(`mqcluster_queue_dropped_total\{reason="(\w+)"`).FindAllStringSubmatch(string(metrics), -1)
		if len(reasons) < 10 {
			t.Fatalf("the metric has only the reasons %q", reasons)
		}
		for _, reason := range reasons {
			if !strings.Contains(strings.Join(counted, " "), "`"+reason[1]+"`") {
				t.Errorf("the table of deletions lacks the reason %s", reason[1])
			}
		}
	})
}

// deletionSite is a node with the user "sensor", which may use every topic until revoke is called.
type deletionSite struct {
	*harness.Node
}

func (s deletionSite) connect(o rawmqtt.Connect) *harness.Client { return s.As("sensor").Must(s.T, o) }

func (s deletionSite) revoke() { s.CLI("acl", "set", "user:sensor", "deny both t") }

// publish sends QoS 1 messages of 40,000 bytes to the topic t.
func (s deletionSite) publish(count int, properties ...rawmqtt.Property) {
	p := s.connect(harness.Clean("publisher"))
	for range count {
		_, err := p.PublishAcked(rawmqtt.Publish{Topic: "t", QoS: 1, ID: p.Next(), Retain: true, Payload: make([]byte, 40_000), Properties: properties})
		setup.Must(s.T, err)
	}
}

func (s deletionSite) queueForOfflineSession(count int, properties ...rawmqtt.Property) {
	s.LeaveSubscribed("", s.As("sensor"), "reader", "t")
	s.publish(count, properties...)
}

// holdOne returns a subscriber that has received one message at qos, and has not acknowledged it.
func (s deletionSite) holdOne(filter string, qos byte) (*harness.Client, *rawmqtt.Packet) {
	c := s.connect(harness.Persistent("reader", 3600))
	c.AutoAck = false
	c.Sub(rawmqtt.Sub(filter, qos))
	s.connect(harness.Clean("publisher")).Pub("t", qos, false, "x")
	return c, c.Messages(1, harness.Patience)[0]
}

func (s deletionSite) exceed(setting, value string) {
	s.CLI("setting", "set", setting, value)
	s.queueForOfflineSession(3)
}

func (s deletionSite) exceedTenantQuota() {
	s.AddTenants("acme")
	s.CLI("tenant", "set", "acme", "--queue-bytes", "64KiB")
	s.LeaveSubscribed("acme", s.DeviceOf("acme"), "reader", "t")
	p := s.DeviceOf("acme").Must(s.T, harness.Clean("publisher"))
	p.PubMany(0, 3, func(int) (string, string) { return "t", strings.Repeat("x", 40_000) })
}

func (s deletionSite) expire() {
	s.queueForOfflineSession(2, rawmqtt.Int(rawmqtt.MessageExpiry, 2))
	time.Sleep(time.Minute) // The leader collects a few expired messages only after a minute.
}

func (s deletionSite) expireOverdue() {
	s.CLI("setting", "set", "delayed.max_late", "1s")
	_, err := s.connect(harness.Clean("publisher")).PublishAcked(rawmqtt.Publish{
		Topic: "$delayed/2/t", QoS: 1, ID: 1, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.MessageExpiry, 1)},
	})
	setup.Must(s.T, err)
	s.Kill()
	time.Sleep(10 * time.Second) // the outage
	s.Start()
	s.WaitReady(harness.Patience)
}

func (s deletionSite) unsubscribe() {
	c, _ := s.holdOne("t", 1)
	_, err := c.Unsubscribe(c.Next(), "t")
	setup.Must(s.T, err)
}

func (s deletionSite) exceedPacketSize() {
	o := harness.Persistent("reader", 3600)
	o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.MaximumPacketSize, 1000))
	s.connect(o).Sub(rawmqtt.Sub("t", 1))
	s.publish(2)
}

func (s deletionSite) endWorker() {
	s.holdOne("$share/g/t", 2)
	s.CLI("session", "end", "reader")
}

func (s deletionSite) refuseJob() {
	c, job := s.holdOne("$share/g/t", 1)
	setup.Must(s.T, c.Send([]byte{rawmqtt.PUBACK << 4, 3, byte(job.ID >> 8), byte(job.ID), 0x80}))
}

// denyBegunJob denies the topic t during a QoS 2 delivery. That ends a subscription to t, but not one to a wider filter.
func (s deletionSite) denyBegunJob(filter string) {
	c, _ := s.holdOne(filter, 2)
	setup.Must(s.T, c.Close())
	s.AwaitDisconnected("", "reader")
	s.revoke()
	s.connect(harness.Persistent("reader", 3600))
}

// leaveCleanSession ends a clean session that has one message in flight and two queued. The message that a persistent
// session has in flight at the same time is kept, and must not be counted.
func (s deletionSite) leaveCleanSession(qos byte) {
	var readers []*harness.Client
	for _, o := range []rawmqtt.Connect{harness.Persistent("kept", 3600), harness.Clean("reader")} {
		o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, 1))
		c := s.connect(o)
		c.AutoAck = false
		c.Sub(rawmqtt.Sub("t", qos))
		readers = append(readers, c)
	}
	p := s.connect(harness.Clean("publisher"))
	for range 3 {
		p.Pub("t", qos, false, "x")
	}
	for _, c := range readers {
		c.Messages(1, harness.Patience)
		setup.Must(s.T, c.Disconnect(0))
	}
}

func (s deletionSite) denyQueued() {
	s.queueForOfflineSession(2)
	s.revoke()
	s.connect(harness.Persistent("reader", 3600))
}

// denyBeforeQueued denies a whole subscription before its messages are published.
func (s deletionSite) denyBeforeQueued() {
	s.LeaveSubscribed("", s.As("sensor"), "reader", "t")
	s.CLI("acl", "set", "user:sensor", "deny subscribe t")
	time.Sleep(time.Second) // The messages must be newer than the change.
	s.publish(2)
	s.connect(harness.Persistent("reader", 3600))
}

func (s deletionSite) denyDelayed() {
	s.connect(harness.Clean("publisher")).Pub("$delayed/5/t", 1, false, "x")
	s.revoke()
}

func (s deletionSite) denyWill() {
	o := harness.Clean("publisher")
	o.Will = &rawmqtt.Will{Topic: "t"}
	c := s.connect(o)
	s.revoke()
	setup.Must(s.T, c.Close())
}

func (s deletionSite) publishWithMQTT3(topic string) {
	s.revoke()
	s.connect(rawmqtt.Connect{Version: 4, ClientID: "publisher", CleanStart: true}).Pub(topic, 1, false, "x")
}

// repeatQoS2 sends an unfinished QoS 2 message again: twice with the DUP flag, which is no loss, and then once without.
func (s deletionSite) repeatQoS2() {
	p := s.connect(harness.Persistent("publisher", 3600))
	p.AutoAck = false
	for _, isDup := range []bool{false, true, true, false} {
		setup.Must(s.T, p.Publish(rawmqtt.Publish{Topic: "t", QoS: 2, ID: 1, Dup: isDup, Payload: []byte("x")}))
	}
	time.Sleep(time.Second) // The count must not be read on its way to a higher one.
}

// TestDeletionsAreCountedAndReported covers those rows of the guarantees' table of deletions that need no other setup.
// A case without a command is reported only through its metric.
func TestDeletionsAreCountedAndReported(t *testing.T) {
	const queue, broker, refusals = "queue_dropped_total", "broker_dropped_messages_total", "broker_refusals_total"
	const problems, timeline = "problems -o json", "device show reader -o json"
	for _, tt := range []struct {
		metric, reason  string
		count           float64
		command, report string
		cause           func(deletionSite)
	}{
		{queue, "total_bytes", 2, problems, "queues_full", func(s deletionSite) { s.exceed("queue.total_bytes", "64KiB") }},
		{queue, "total_messages", 2, problems, "queues_full", func(s deletionSite) { s.exceed("queue.total_messages", "1") }},
		{queue, "tenant_bytes", 2, problems, "tenant_full", deletionSite.exceedTenantQuota},
		{queue, "messages", 2, problems, "queue_full", func(s deletionSite) { s.exceed("queue.max_messages", "1") }},
		{queue, "bytes", 2, problems, "queue_full", func(s deletionSite) { s.exceed("queue.max_bytes", "64KiB") }},
		{queue, "age", 3, problems, "queue_aged", func(s deletionSite) { s.exceed("queue.max_age", "2s") }},
		{queue, "age", 2, "", "", deletionSite.expire},
		{queue, "retained_expired", 1, "", "", deletionSite.expire},
		{queue, "delayed_late", 1, problems, "delayed_late", deletionSite.expireOverdue},
		{queue, "unsubscribed", 1, timeline, "unsubscribed", deletionSite.unsubscribe},
		{broker, "disconnected", 3, timeline, "disconnected", func(s deletionSite) { s.leaveCleanSession(1) }},
		{broker, "disconnected", 3, timeline, "disconnected", func(s deletionSite) { s.leaveCleanSession(2) }},
		{broker, "too_large", 2, problems, "too_large", deletionSite.exceedPacketSize},
		{queue, "share_ended", 1, problems, "share_ended", deletionSite.endWorker},
		{"", "refused job", 0, problems, "share_discarded", deletionSite.refuseJob},
		{queue, "share_ended", 1, problems, "share_ended", func(s deletionSite) { s.denyBegunJob("$share/g/t") }},
		{broker, "receive_denied", 1, problems, "share_discarded", func(s deletionSite) { s.denyBegunJob("$share/g/+") }},
		{"broker_retained_updates_total", "", 2, "", "", func(s deletionSite) { s.publish(2) }},
		{refusals, "qos2_repeated", 1, problems + " publisher", "qos2_repeated", deletionSite.repeatQoS2},
		{broker, "receive_denied", 2, problems, "subscribe_denied", deletionSite.denyQueued},
		{broker, "receive_denied", 2, problems, "queue_denied", deletionSite.denyQueued},
		{broker, "receive_denied", 2, problems, "queue_denied", deletionSite.denyBeforeQueued},
		{broker, "receive_denied", 1, problems, "queue_denied", func(s deletionSite) { s.denyBegunJob("+") }},
		{queue, "delayed_denied", 1, problems, "delayed_denied", deletionSite.denyDelayed},
		{queue, "will", 1, problems, "will", deletionSite.denyWill},
		{broker, "publish_denied", 1, problems, "publish_denied", func(s deletionSite) { s.publishWithMQTT3("t") }},
		{refusals, "delayed_invalid", 1, problems, "delayed_invalid", func(s deletionSite) { s.publishWithMQTT3("$delayed/x/t") }},
	} {
		t.Run(cmp.Or(tt.reason, tt.metric), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{Nodes: 1})
				n := c.Nodes[0]
				c.AddUser("sensor", "pw-sensor")
				tt.cause(deletionSite{n})
				metric := "mqcluster_" + tt.metric
				if tt.reason != "" {
					metric += fmt.Sprintf("{reason=%q}", tt.reason)
				}
				harness.Await(t, harness.Patience, func() bool { return tt.metric == "" || n.Metric(metric) == tt.count },
					func() string { return fmt.Sprintf("%s is %v, want %v", metric, n.Metric(metric), tt.count) })
				report := func() string { return n.CLI(strings.Fields(tt.command)...) }
				harness.Await(t, harness.Patience, func() bool { return tt.command == "" || strings.Contains(report(), `"`+tt.report+`"`) }, report)
			})
		})
	}
}

// TestOnlyLostAccessRaisesAnAlarm has two clients that subscribe to everything and may read a part. One of them loses some of
// that part while it is offline. Both return on a node that has restarted since.
func TestOnlyLostAccessRaisesAnAlarm(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 3})
		first, other := c.Nodes[0], c.Nodes[1]
		for _, user := range []string{"sensor", "steady", "narrowed"} {
			c.AddUser(user, "pw-"+user)
		}
		restrict := func(user, filter string) {
			first.CLI("acl", "set", "user:"+user, "allow request #", "allow receive "+filter, "deny receive #")
		}
		publish := func() {
			time.Sleep(time.Second) // The messages must be newer than the rules.
			p := first.As("sensor").Must(t, harness.Clean("publisher"))
			for _, topic := range []string{"secret", "plant/b", "plant/b", "plant/a"} {
				p.Pub(topic, 1, false, "x")
			}
		}
		// read connects a client, and disconnects it once it has the expected number of messages.
		read := func(n *harness.Node, user string, count int) {
			reader := n.As(user).Must(t, harness.Persistent(user, 3600))
			reader.Messages(count, harness.Patience)
			setup.Must(t, reader.Disconnect(0))
			n.AwaitDisconnected("", user)
		}
		restrict("steady", "plant/#")
		restrict("narrowed", "plant/#")
		online := first.As("steady").Must(t, harness.Persistent("online", 3600))
		online.Sub(rawmqtt.Sub("#", 1))
		first.LeaveSubscribed("", first.As("steady"), "steady", "#")
		first.LeaveSubscribed("", first.As("narrowed"), "narrowed", "#")
		publish()
		restrict("narrowed", "plant/a")
		c.AddUser("new", "pw-new")
		first.CLI("acl", "set", "role:new", "allow both new/#")
		first.CLI("acl", "add", "user:steady", "allow publish steady/#")
		publish()
		online.Messages(6, harness.Patience)
		other.Restart()
		c.WaitWhole()
		read(other, "steady", 6)
		read(other, "narrowed", 2)

		other.AwaitAlarmList("2 messages dropped for 1 device", true)
		var list struct {
			Items []struct {
				Reason, Client, Detail string
				Count                  int
			}
		}
		want := []string{"narrowed queue_denied 2 topic plant/b", "narrowed queue_unreadable 4 topic", "steady queue_unreadable 2 topic secret"}
		var got []string
		harness.Await(t, harness.Patience, func() bool {
			c.Ask(&list, "problems")
			got = nil
			for _, p := range list.Items {
				got = append(got, fmt.Sprintf("%s %s %d %s", p.Client, p.Reason, p.Count, p.Detail))
			}
			slices.Sort(got)
			return slices.EqualFunc(got, want, strings.HasPrefix)
		}, func() string { return fmt.Sprintf("got the problems %q, want %q", got, want) })
		if alarms := other.CLI("alarm", "list", "-o", "json"); strings.Contains(alarms, "queue_unreadable") {
			t.Errorf("a wide subscription raises an alarm: %s", alarms)
		}
		harness.Says(t, other.CLI("device", "show", "narrowed"), "deleted because the client may not read them: 6")
	})
}

// TestRemovalsAreCountedAndAudited covers the commands that delete messages together with what holds them.
func TestRemovalsAreCountedAndAudited(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		s := deletionSite{c.Nodes[0]}
		ended := func(want float64) {
			t.Helper()
			const metric = `mqcluster_queue_dropped_total{reason="session_ended"}`
			harness.Await(t, harness.Patience, func() bool { return s.Metric(metric) == want },
				func() string { return fmt.Sprintf("%s is %v, want %v", metric, s.Metric(metric), want) })
		}
		c.AddUser("sensor", "pw-sensor")
		s.AddTenants("acme")
		s.CLI("history", "set", "plant", "t")
		c.SetConnector("hook", "from: [t]\nwebhook: {url: '%s'}", harness.StartQueueHook(t).URL)
		s.CLI("connector", "pause", "hook")
		s.queueForOfflineSession(2)

		s.RefusesCLI([]string{"history", "trim", "plant", "--before", "0"}, "2 of its 2 messages")
		s.RefusesCLI([]string{"history", "remove", "plant"}, "2 of its 2 messages")
		s.CLI("history", "trim", "plant", "--before", "0", "--yes")
		harness.Says(t, s.CLI("history", "show", "plant"), "0 kept, 2 recorded")
		s.CLI("history", "remove", "plant")

		harness.Says(t, s.CLI("tenant", "move", "acme", "--user", "sensor", "--discard-queues", "--yes"), "with 2 queued messages")
		ended(2)

		s.LeaveSubscribed("acme", s.DeviceOf("acme"), "away", "u")
		s.DeviceOf("acme").Must(t, harness.Clean("source")).Pub("u", 1, false, "x")
		s.CLI("tenant", "suspend", "acme")
		s.CLI("tenant", "remove", "acme", "--yes")
		ended(3)

		s.RefusesCLI([]string{"connector", "remove", "hook"}, "2 undelivered and 0 refused messages")
		s.CLI("connector", "remove", "hook", "--force")
		harness.Says(t, s.CLI("audit", "list"), "history/trim", "history/remove", "tenant/move", "tenant/remove", "connector/remove")
		ended(5)
	})
}
