//go:build linux

package access

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// boundaryCase has a client of each of two tenants and of the park, all with the ID d1 and a subscription to #.
type boundaryCase struct {
	*harness.Node
	acme, borealis, park *harness.Client
}

// TestTenantBoundary checks the translation of each kind of name. Every case ends with a broadcast, which must be the
// next message of all three clients, so a message that crossed the boundary fails it.
func TestTenantBoundary(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: append([]string{"--limits.topic-alias-maximum", "64"}, harness.CheapHashes...)})
		n := c.Nodes[0]
		n.AddTenants("acme", "borealis")
		n.SetRules("", "*", "allow both #", "allow both $park/#", "allow both $tenant/#", "allow both $aws/#")
		for _, part := range []struct {
			name string
			run  func(boundaryCase)
		}{
			{"topics", boundaryCase.checkTopics}, {"retained", boundaryCase.checkRetained}, {"dollar topics", boundaryCase.checkDollarTopics},
			{"wills", boundaryCase.checkWills}, {"response topics", boundaryCase.checkResponseTopics}, {"aliases", boundaryCase.checkAliases},
			{"share", boundaryCase.checkShare}, {"history", boundaryCase.checkHistory}, {"delayed", boundaryCase.checkDelayed},
			{"client IDs", boundaryCase.checkClientIDs}, {"invalid names", boundaryCase.checkInvalidNames}, {"rules", boundaryCase.checkRules},
			{"presence", boundaryCase.checkPresence},
		} {
			inprocess.Run(t, part.name, func(t *testing.T) {
				c.In(t)
				b := boundaryCase{Node: n}
				for tenant, client := range map[string]**harness.Client{"acme": &b.acme, "borealis": &b.borealis, "": &b.park} {
					*client = b.subscriber(tenant, "d1", "#", "$park/#")
				}
				part.run(b)
				b.park.Pub("$park/fire", 1, false, "clear")
				for _, client := range []*harness.Client{b.acme, b.borealis, b.park} {
					client.ReceivesNext("$park/fire clear")
				}
			})
		}
	})
}

func (b boundaryCase) subscriber(tenant, id string, filters ...string) *harness.Client {
	b.T.Helper()
	c := b.DeviceOf(tenant).Must(b.T, harness.Clean(id))
	for _, filter := range filters {
		c.Sub(rawmqtt.Sub(filter, 1))
	}
	return c
}

// arrives requires a message in acme, and the same under its prefix in the park.
func (b boundaryCase) arrives(line string) {
	b.T.Helper()
	b.acme.ReceivesNext(line)
	b.park.ReceivesNext("tenants/acme/" + strings.Replace(line, "-> ", "-> tenants/acme/", 1))
}

func (b boundaryCase) checkTopics() {
	old := b.DeviceOf("acme").Must(b.T, rawmqtt.Connect{Version: 4, ClientID: "old", CleanStart: true})
	old.Sub(rawmqtt.Sub("#", 2))
	for _, from := range []*harness.Client{b.acme, old} {
		for qos := range byte(3) {
			for _, topic := range []string{"a/b", "/", "tenants/borealis/a", "../borealis/a"} {
				from.Pub(topic, qos, false, "up")
				b.arrives(topic + " up")
				old.ReceivesNext(topic + " up")
			}
		}
	}
	for qos := range byte(3) {
		// None of these has a short form, although the stored form of # matches some.
		for _, topic := range []string{"a/b", "tenants/acme", "tenants/acme/", "tenants/acme/$x", "tenants/acme2/a"} {
			b.park.Pub(topic, qos, false, "hidden")
			b.park.ReceivesNext(topic + " hidden")
		}
		b.park.Pub("tenants/acme/a/b", qos, false, "down")
		b.arrives("a/b down")
		old.ReceivesNext("a/b down")
	}
	b.Cluster.Succeeds(b.acme.Unsubscribe(b.acme.Next(), "#"))
	b.acme.Pub("a/b", 1, false, "unsubscribed")
	b.park.ReceivesNext("tenants/acme/a/b unsubscribed")
}

func (b boundaryCase) checkRetained() {
	retain := func(payload string) {
		b.acme.Pub("kept", 1, true, payload)
		b.arrives("kept " + payload)
		for _, topic := range []string{"kept", "tenants/acme", "tenants/acme/$x"} {
			b.park.Pub(topic, 1, true, payload)
			b.park.ReceivesNext(topic + " " + payload)
		}
	}
	retain("7")
	b.borealis.Sub(rawmqtt.Sub("#", 1))
	b.acme.Sub(rawmqtt.Sub("#", 1))
	b.acme.ReceivesNext("kept 7")
	// The API must not reach the two topics without a short form either.
	admin := b.AdminOf("acme")
	page, err := admin.Retained(inprocess.Context(b.T), api.RetainedQuery{Filter: "#", Limit: 1})
	if err != nil || len(page.Items) != 1 || page.Items[0].Topic != "kept" {
		b.T.Errorf("the first page is %+v, %v", page, err)
	}
	if result, err := admin.ClearRetained(inprocess.Context(b.T), "#"); err != nil || result.Cleared != 1 {
		b.T.Errorf("clearing # gave %+v, %v; want one topic", result, err)
	}
	b.arrives("kept ")
	retain("")
}

func (b boundaryCase) checkDollarTopics() {
	own := b.subscriber("acme", "own", "$aws/#")
	b.borealis.Sub(rawmqtt.Sub("$aws/#", 1), rawmqtt.Sub("$SYS/#", 1), rawmqtt.Sub("$tenant/#", 1))
	b.park.Sub(rawmqtt.Sub("$tenant/#", 1))
	b.park.Pub("$aws/x", 1, false, "of the park")
	b.acme.Pub("$aws/x", 1, false, "shadow")
	own.ReceivesNext("$aws/x shadow")
	b.park.ReceivesNext("$tenant/acme/$aws/x shadow")
	b.acme.MayPublish(map[string]bool{"$park/fire": false, "$park": false, "$delayed/1/$park/fire": false, "$SYS/x": false, "$presence/d1": false})
	b.park.MayPublish(map[string]bool{"$tenant/borealis/$aws/x": false, "$delayed/1/$tenant/borealis/$aws/x": false})
	if reason := b.acme.SubscribeReason("$share/g/$park/#"); reason < 0x80 {
		b.T.Errorf("a shared subscription to $park got %#x", reason)
	}
}

func (b boundaryCase) checkWills() {
	for version, want := range map[byte]string{4: "status gone", 5: "status gone -> reply"} {
		o := rawmqtt.Connect{Version: version, ClientID: "mortal", CleanStart: true}
		o.Will = &rawmqtt.Will{Topic: "status", Payload: []byte("gone"), QoS: 1, Properties: harness.WithResponseTopic("reply")}
		b.Cluster.Must(b.DeviceOf("acme").Must(b.T, o).Close())
		b.arrives(want)
	}
	// Whether or not this client is admitted, its will must reach nobody.
	o := harness.Clean("alarmist")
	o.Will = &rawmqtt.Will{Topic: "$park/fire", Payload: []byte("forged"), QoS: 1}
	c, _, err := b.DeviceOf("acme").Connect(b.T, o)
	b.Cluster.Must(err)
	b.Cluster.Must(c.Close())
	b.AwaitDisconnected("acme", "alarmist")
}

func (b boundaryCase) checkResponseTopics() {
	for qos := range byte(3) {
		ask := func(from *harness.Client, topic, response string) {
			p := rawmqtt.Publish{Topic: topic, QoS: qos, ID: from.Next(), Payload: []byte("?"), Properties: harness.WithResponseTopic(response)}
			b.Cluster.Succeeds(from.PublishAcked(p))
		}
		for _, response := range []string{"reply", "tenants/borealis/gate"} {
			ask(b.acme, "ask", response)
			b.arrives("ask ? -> " + response)
		}
		ask(b.acme, "ask", "$park/fire")
		b.acme.ReceivesNext("ask ? -> $park/fire")
		b.park.ReceivesNext("tenants/acme/ask ? -> $tenant/acme/$park/fire")
		for response, seen := range map[string]string{"tenants/acme/reply": " -> reply", "tenants/borealis/reply": "", "reply": ""} {
			ask(b.park, "tenants/acme/ask", response)
			b.acme.ReceivesNext("ask ?" + seen)
			b.park.ReceivesNext("tenants/acme/ask ? -> " + response)
		}
	}
}

func (b boundaryCase) checkAliases() {
	for _, step := range []struct {
		topic string
		alias uint32
		want  string
	}{{"first", 1, "first"}, {"other", 2, "other"}, {"", 1, "first"}, {"", 2, "other"}, {"third", 1, "third"}, {"", 1, "third"}} {
		properties := append(harness.WithResponseTopic("reply"), rawmqtt.Int(rawmqtt.TopicAlias, step.alias))
		b.acme.PublishReason(rawmqtt.Publish{Topic: step.topic, Payload: []byte("x"), Properties: properties})
		b.arrives(step.want + " x -> reply")
	}
}

func (b boundaryCase) checkShare() {
	own, service := b.subscriber("acme", "worker", "$share/g/jobs"), b.subscriber("", "worker", "$share/g/tenants/acme/jobs")
	b.borealis.Sub(rawmqtt.Sub("$share/g/jobs", 1))
	for i := range 12 {
		line := fmt.Sprint("jobs ", i)
		b.acme.Pub("jobs", byte(i%3), false, fmt.Sprint(i))
		b.arrives(line)
		own.ReceivesNext(line)
		service.ReceivesNext("tenants/acme/" + line)
	}
}

func (b boundaryCase) checkHistory() {
	b.CLI("history", "set", "all", "tenants/#")
	b.borealis.Pub("log", 1, false, "foreign")
	b.borealis.ReceivesNext("log foreign")
	b.park.ReceivesNext("tenants/borealis/log foreign")
	// The second topic shows whether the prefix is removed twice.
	topics := []string{"log", "tenants/acme/log"}
	for _, topic := range topics {
		b.acme.PublishReason(rawmqtt.Publish{Topic: topic, Payload: []byte("own"), Properties: harness.WithResponseTopic("reply")})
		b.arrives(topic + " own -> reply")
	}
	for i, p := range b.subscriber("acme", "reader", "$history/earliest/+/#").Messages(len(topics), harness.Patience) {
		if want := `^\$history/earliest/[^/]+/` + topics[i] + " own -> reply$"; !regexp.MustCompile(want).MatchString(harness.MessageLine(p)) {
			b.T.Errorf("replayed %q, want %s", harness.MessageLine(p), want)
		}
	}
}

func (b boundaryCase) checkDelayed() {
	b.acme.PublishReason(rawmqtt.Publish{Topic: "$delayed/1/lamp", Payload: []byte("off"), Properties: harness.WithResponseTopic("reply")})
	b.park.Pub("$delayed/2/tenants/acme/lamp", 1, false, "on")
	b.arrives("lamp off -> reply")
	b.arrives("lamp on")
}

func (b boundaryCase) checkClientIDs() {
	if _, ack, err := b.TryConnect(harness.Clean("$tenant/acme/d1")); err != nil || ack.Reason != 0x85 {
		b.T.Errorf("a client of the park with a tenant's stored ID got %v, %v", ack, err)
	}
	b.DeviceOf("borealis").Must(b.T, harness.Clean("$tenant/acme/d1")) // It must not take over that connection.
	_, ack, err := b.DeviceOf("acme").Connect(b.T, harness.Clean(""))
	b.Cluster.Must(err)
	assigned, _ := ack.Text(rawmqtt.AssignedClientID)
	for _, id := range []string{"d1", assigned} {
		b.Cluster.Succeeds(b.AdminOf("").ShowSession(inprocess.Context(b.T), "$tenant/acme/"+id))
	}
}

func (b boundaryCase) checkInvalidNames() {
	deepest := strings.Repeat("a/", 125) + "a" // The prefix adds two levels.
	b.acme.Pub(deepest, 1, false, "fits")
	b.arrives(deepest + " fits")
	for _, name := range []string{deepest + "/a", strings.Repeat("a", 65530)} {
		if pub, sub := b.acme.PublishReason(rawmqtt.Publish{Topic: name}), b.acme.SubscribeReason(name); pub != 0x90 || sub != 0x8F {
			b.T.Errorf("a name of %d bytes got %#x and %#x, want 0x90 and 0x8f", len(name), pub, sub)
		}
	}
	// The prefix must not make an empty name valid.
	if ack, err := b.subscriber("acme", "empty").PublishAcked(rawmqtt.Publish{QoS: 1, ID: 1}); err == nil && ack.Reason < 0x80 {
		b.T.Error("an empty topic was accepted")
	}
	if ack, err := b.subscriber("acme", "empty").Subscribe(1, rawmqtt.Sub("", 1)); err == nil && ack.Reasons[0] < 0x80 {
		b.T.Error("an empty filter was accepted")
	}
}

func (b boundaryCase) checkRules() {
	b.SetRules("", "role:meters", "allow both #")
	b.SetRules("borealis", "role:meters", "allow both #")
	b.CLI("acl", "set", "--tenant", "acme", "role:meters", "allow publish meters/%u/%c")
	b.CLI("user", "add", "acme.m1", "--tenant", "acme", "--role", "meters", "--password-file", b.Cluster.File("m1", "pw-acme.m1"))
	meter := b.As("acme.m1").Must(b.T, harness.Clean("m1"))
	meter.Pub("meters/acme.m1/m1", 1, false, "7")
	b.arrives("meters/acme.m1/m1 7")
	meter.Sub(rawmqtt.Sub("$park/#", 1))
	if pub, sub := meter.PublishReason(rawmqtt.Publish{Topic: "other"}), meter.SubscribeReason("other"); pub != 0x87 || sub != 0x80 {
		b.T.Errorf("a topic that only the rules of others allow got %#x and %#x", pub, sub)
	}
}

func (b boundaryCase) checkPresence() {
	b.CLI("setting", "set", "presence", "retained")
	b.acme.Sub(rawmqtt.Sub("$presence/new", 1))
	b.borealis.Sub(rawmqtt.Sub("$presence/new", 1))
	b.park.Sub(rawmqtt.Sub("$tenant/+/$presence/new", 1))
	b.subscriber("", "new")
	b.subscriber("acme", "new")
	for c, topic := range map[*harness.Client]string{b.acme: "$presence/new", b.park: "$tenant/acme/$presence/new"} {
		p := c.Messages(1, harness.Patience)[0]
		if harness.Says(b.T, string(p.Payload), `:"new"`, `"tenant":"acme"`); p.Topic != topic {
			b.T.Errorf("presence arrived on %s, want %s", p.Topic, topic)
		}
	}
}
