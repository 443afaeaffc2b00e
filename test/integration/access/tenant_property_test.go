//go:build linux

package access

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestTenantDoesNotNoticeItsNeighbour runs the same random operations of acme and the park on two nodes, of which only
// one also has the tenant borealis and its operations. Every response and message that acme gets must be the same on
// both, apart from times and positions in the Raft log. So must acme's messages in a queue and a history of the park,
// which borealis floods. E2E_SEED repeats a run.
func TestTenantDoesNotNoticeItsNeighbour(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		seed := harness.ChaosSeed(t)
		t.Logf("E2E_SEED=%d", seed)
		random := rand.New(rand.NewPCG(seed, 0))
		alone, shared := newTenantWorld(t, "acme"), newTenantWorld(t, "borealis", "acme")
		var recent []string
		steps, messages := harness.Scaled(600), 0
		for i := range steps {
			step := randomTenantStep(random, i)
			if i == steps*9/10 { // Borealis is slow from then on.
				step.owner, step.action = "borealis", "flood"
			}
			recent = append(recent[max(0, len(recent)-30):], fmt.Sprintf("%+v", step))
			got := shared.run(step)
			if step.owner != "borealis" {
				if want := alone.run(step); step.owner == "acme" && got != want {
					t.Fatalf("acme got\n%s\nbut without a neighbour\n%s\nafter\n%s", got, want, strings.Join(recent, "\n"))
				}
			}
			// Retained and shared messages can arrive after a later broadcast, so a difference counts only if it stays.
			harness.Await(t, 5*time.Second, func() bool { return slices.Equal(shared.collect(), alone.collect()) }, func() string {
				return fmt.Sprintf("acme received %q, but without a neighbour %q, after\n%s", shared.received, alone.received, strings.Join(recent, "\n"))
			})
			messages += len(alone.received)
			alone.received, shared.received = nil, nil
		}
		if got, want := shared.keptByPark(), alone.keptByPark(); !slices.Equal(got, want) || len(want) == 0 {
			t.Errorf("the park has kept these messages of acme:\n%q\nbut without a neighbour\n%q", got, want)
		}
		neighbour := shared.UsageOf("borealis")
		t.Logf("%d steps; acme received %d messages; borealis sent %d and received %d", steps, messages, neighbour.MessagesIn, neighbour.MessagesOut)
		if messages == 0 || neighbour.MessagesIn == 0 || neighbour.MessagesOut == 0 {
			t.Error("the run had too little traffic to show anything")
		}
	})
}

// tenantStep is an operation with random arguments. All owners draw from the same few names, so that they collide.
type tenantStep struct {
	owner, action                                  string
	client, user, topic, response, filter, payload string
	number                                         int
	qos                                            byte
	flag                                           bool
}

func randomTenantStep(random *rand.Rand, number int) tenantStep {
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	topics := []string{"a", "a", "a/b", "a/b", "$aws/a", "$park/a", "tenants/acme/a", "tenants/borealis/a", "$tenant/acme/$aws/a"}
	s := tenantStep{
		owner: pick("acme", "acme", "borealis", "borealis", ""), client: pick("d1", "d2", "d3"), payload: fmt.Sprint(number), number: number,
		topic: pick(topics...), response: pick(topics...), qos: byte(random.IntN(3)), flag: random.IntN(2) == 0,
		filter: pick("#", "#", "a", "a/#", "+/b", "$aws/#", "$park/a", "tenants/#", "$tenant/#"),
		user:   pick("acme.u1", "acme.u2", "acme.u3", "borealis.u1", "borealis.u2"),
		action: pick("publish", "publish", "publish", "publish", "subscribe", "subscribe", "subscribe", "share", "unsubscribe", "disconnect",
			"API publish", "delay", "clear", "put user", "remove user", "rules", "kick", "end", "purge", "read", "read", "end identity", "restore"),
	}
	if s.owner == "" { // The park sees all tenants, and so could tell acme about its neighbour by taking a name.
		s.user = "park." + s.user
	}
	return s
}

// tenantWorld is a node with the clients and administrators of its tenants and of the park.
type tenantWorld struct {
	*harness.Node
	admins     map[string]*api.Client
	clients    map[string]map[string]*harness.Client // those that are connected, by owner and ID
	announcer  *harness.Client
	broadcasts int
	restore    []string // the command that restores borealis as it was at the start
	received   []string // by the clients of acme
}

const barrierTopic = "$park/barrier"

func newTenantWorld(t *testing.T, tenants ...string) *tenantWorld {
	s, n := harness.NewAPISite(t)
	w := &tenantWorld{Node: n, admins: map[string]*api.Client{"": n.AdminOf("")}, clients: map[string]map[string]*harness.Client{"": {}}}
	for _, tenant := range tenants {
		n.AddTenant(tenant, api.TenantQuotaChanges{Connections: new(int64(3)), Users: new(int64(3))})
		n.SetRules(tenant, "*", "allow both #", "allow both $aws/#", "allow both $park/#", "allow both $tenant/#")
		w.admins[tenant] = api.NewRemoteClient("https://"+s.Web[n], n.TenantToken(tenant, "it").Token, s.ClientTLS)
		w.admins[tenant].Tenant, w.clients[tenant] = tenant, map[string]*harness.Client{}
	}
	n.SetRules("", "*", "allow both #", "allow both $aws/#", "allow both $park/#", "allow both $tenant/#")
	n.CLI("history", "set", "all", "#", "--max-bytes", "4MiB")
	n.CLI("setting", "set", "queue.max_bytes", "4MiB")
	n.LeaveSubscribed("", n.DeviceOf(""), "billing", "tenants/#")
	w.restore = append(backUpForRestore(s, n), "--only", "users,acls", "--overwrite", "--tenant", "borealis")
	w.announcer = n.DeviceOf("").Must(t, harness.Clean("announcer"))
	return w
}

// collect reads the messages of acme's clients up to a new broadcast, and returns all that have not been compared yet.
func (w *tenantWorld) collect() []string {
	w.broadcasts++
	barrier := fmt.Sprint(w.broadcasts)
	w.announcer.Pub(barrierTopic, 1, false, barrier)
	for id, c := range w.clients["acme"] {
		for {
			p := c.Messages(1, harness.Patience)[0]
			if p.Topic != barrierTopic {
				w.received = append(w.received, fmt.Sprintf("%s: %s, QoS %d, retain %t", id, harness.MessageLine(p), p.QoS, p.Retain))
			} else if string(p.Payload) == barrier {
				break
			}
		}
		w.Cluster.Must(c.Ping()) // The node has now read the acknowledgements.
	}
	slices.Sort(w.received)
	return w.received
}

// run performs a step, and returns what its owner observes.
func (w *tenantWorld) run(s tenantStep) string {
	switch s.action {
	case "publish", "subscribe", "share", "unsubscribe":
		return w.runMQTT(s)
	case "disconnect":
		w.disconnect(s.owner, s.client, s.flag)
	case "end identity", "restore", "flood":
		if s.owner == "borealis" {
			w.disturbNeighbour(s)
		}
	case "read":
		return w.read(s)
	default:
		return w.change(s)
	}
	return ""
}

// disturbNeighbour ends and renews the identity of the devices of borealis, restores it, or lets it flood.
func (w *tenantWorld) disturbNeighbour(s tenantStep) {
	switch s.action {
	case "restore":
		w.CLI(w.restore...)
	case "flood":
		w.disconnect(s.owner, s.client, false) // to stay within the quota
		c := w.DeviceOf(s.owner).Must(w.T, harness.Clean("flood"))
		flood(c, "a", 16<<20)
		w.Cluster.Must(c.Close())
		time.Sleep(time.Minute) // Its last message is paid for.
	default:
		endings := [][]string{
			{"tenant suspend borealis", "tenant resume borealis"},
			{"user disable borealis.device", "user enable borealis.device"},
			{"user expire borealis.device 1s", "user expire borealis.device never"},
			{"ban add user borealis.device", "ban rm user borealis.device"},
			{"ban add client $tenant/borealis/" + s.client, "ban rm client $tenant/borealis/" + s.client},
			{"user rm borealis.device", strings.Join(w.restore, " ")},
			{"user add moved" + s.payload + " --no-password", "tenant move borealis --yes --user moved" + s.payload, "user rm moved" + s.payload},
		}
		w.CLI("tenant", "set", "borealis", "--users", "4") // room for a moved user
		for _, command := range endings[s.number%len(endings)] {
			w.CLI(strings.Fields(command)...)
			time.Sleep(2 * time.Second) // An expiry takes effect.
			for id := range w.clients[s.owner] {
				w.disconnect(s.owner, id, false)
			}
		}
	}
}

// keptByPark returns acme's messages in the park's queue, and those in its history.
func (w *tenantWorld) keptByPark() (kept []string) {
	w.announcer.Pub("tenants/end", 1, false, "")
	billing := w.DeviceOf("").Must(w.T, harness.Persistent("billing", 3600))
	for p := billing.Messages(1, harness.Patience)[0]; p.Topic != "tenants/end"; p = billing.Messages(1, harness.Patience)[0] {
		if strings.HasPrefix(p.Topic, "tenants/acme/") {
			kept = append(kept, harness.MessageLine(p))
		}
	}
	recorded, err := w.admins["acme"].RecordedMessages(inprocess.Context(w.T), api.RecordedQuery{Limit: 1000})
	w.Cluster.Must(err)
	for _, m := range recorded.Items {
		kept = append(kept, fmt.Sprintf("recorded %s %s", m.Topic, m.Payload))
	}
	slices.Sort(kept) // Clearing retained messages has no order.
	return kept
}

func (w *tenantWorld) disconnect(owner, id string, withoutWill bool) {
	if c := w.clients[owner][id]; c != nil {
		if withoutWill {
			w.Cluster.Must(c.Send(rawmqtt.DisconnectPacket(c.Version, 0)))
			w.Cluster.Succeeds(c.AwaitClose(harness.Patience))
		}
		w.Cluster.Must(c.Close())
		delete(w.clients[owner], id)
		w.AwaitDisconnected(owner, id)
	}
}

func (w *tenantWorld) runMQTT(s tenantStep) string {
	c := w.clients[s.owner][s.client]
	if c == nil {
		o := harness.Persistent(s.client, 3600)
		o.KeepAlive, o.CleanStart = 0, s.qos == 0
		o.Will = &rawmqtt.Will{Topic: "a/will", Payload: []byte(s.payload), QoS: 1, Retain: s.flag}
		if c = w.DeviceOf(s.owner).Must(w.T, o); s.owner == "acme" {
			c.Sub(rawmqtt.Sub(barrierTopic, 1))
		}
		w.clients[s.owner][s.client] = c
		return fmt.Sprint("session present: ", c.Present)
	}
	var ack *rawmqtt.Packet
	var err error
	switch s.action {
	case "publish":
		ack, err = c.PublishAcked(rawmqtt.Publish{
			Topic: s.topic, Payload: []byte(s.payload), QoS: s.qos, ID: c.Next(), Retain: s.flag && s.qos > 0, Properties: harness.WithResponseTopic(s.response),
		})
	case "subscribe":
		ack, err = c.Subscribe(c.Next(), rawmqtt.Sub(s.filter, min(s.qos, 1)))
	case "share": // With one member for each owner, the node has no choice of a recipient.
		ack, err = c.Subscribe(c.Next(), rawmqtt.Sub("$share/"+s.client+"/"+s.filter, 1))
	case "unsubscribe":
		ack, err = c.Unsubscribe(c.Next(), s.filter, "$share/"+s.client+"/"+s.filter)
	}
	w.Cluster.Must(errors.Join(err, c.Ping()))
	return ack.String()
}

func (w *tenantWorld) change(s tenantStep) string {
	ctx, admin := inprocess.Context(w.T), w.admins[s.owner]
	switch s.action {
	case "API publish":
		return observed(admin.Publish(ctx, api.Message{Topic: s.topic, Text: s.payload, QoS: 1, Retain: s.flag}))
	case "delay":
		return observed(admin.Publish(ctx, api.Message{Topic: "$delayed/86400/" + s.topic, Text: s.payload}))
	case "clear":
		return observed(admin.ClearRetained(ctx, s.filter))
	case "put user":
		return observed(admin.PutUser(ctx, api.UserSet{Name: s.user, Roles: &[]string{"all", "role" + s.payload}}))
	case "remove user":
		return observed(admin.RemoveUser(ctx, s.user))
	case "rules":
		return observed(admin.SetAcl(ctx, api.Acl{Subject: "role:all", Rules: []string{"deny publish " + s.topic}}))
	case "kick":
		defer w.disconnect(s.owner, s.client, false)
		return observed(admin.KickClient(ctx, s.client))
	case "end":
		defer w.disconnect(s.owner, s.client, false)
		return observed(admin.EndSession(ctx, s.client))
	}
	w.disconnect(s.owner, s.client, true) // The queue of a connected client depends on timing.
	return observed(admin.QueuedMessages(ctx, api.QueueQuery{Client: s.client, Limit: 1000})) + observed(admin.PurgeSession(ctx, s.client))
}

// read asks for short pages, whose totals and cursors would show a neighbour's objects that were removed too late.
func (w *tenantWorld) read(s tenantStep) string {
	if s.owner != "acme" {
		return ""
	}
	ctx, admin, limit := inprocess.Context(w.T), w.admins[s.owner], 1+int(s.qos)
	if s.flag {
		return observed(admin.FindUsers(ctx, api.UserQuery{})) + observed(admin.ShowUser(ctx, s.user)) +
			observed(admin.ListRoles(ctx)) + observed(admin.ListAcls(ctx)) + observed(admin.TenantSummary(ctx, s.owner)) +
			observed(admin.ExplainAcl(ctx, api.AclQuestion{User: s.user, Action: "publish", Topic: s.topic}))
	}
	return observed(admin.Retained(ctx, api.RetainedQuery{Filter: s.filter, Limit: limit})) +
		observed(admin.ListDelayed(ctx, api.DelayedQuery{Limit: limit})) +
		observed(admin.RecordedMessages(ctx, api.RecordedQuery{Filter: s.filter, Limit: limit})) +
		observed(admin.SessionPage(ctx, api.SessionQuery{Limit: limit})) + observed(admin.ShowSession(ctx, s.client)) +
		observed(admin.ListDevices(ctx, api.DeviceQuery{Limit: limit}))
}

var (
	// These values differ between any two nodes.
	nodeSpecific = regexp.MustCompile(`"(index|position|offset|version|next|follow|address|\w+_ms)":("[^"]+"|\d+)`)
	// These fields depend on when a node stores acknowledgements and measures queues.
	timingDependent = regexp.MustCompile(`,?"(queue\w*|peak_queue_bytes|waiting|inflight)":("[^"]*"|\w+)`)
)

// observed returns the part of a response that must not depend on a neighbour.
func observed(response any, err error) string {
	if err != nil {
		return err.Error() + harness.AsJSON(err) + "\n"
	}
	return withoutVolatileValues(harness.AsJSON(response)) + "\n"
}

func withoutVolatileValues(text string) string {
	text = nodeSpecific.ReplaceAllString(text, `"$1"`)
	return timestamps.ReplaceAllString(timingDependent.ReplaceAllString(text, ""), "")
}
