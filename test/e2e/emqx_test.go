//go:build linux

package e2e

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const emqxEvents = "$SYS/brokers/+/clients/+/+"

// emqxEvent is a client event as a program for EMQX reads it.
type emqxEvent struct {
	ClientID, Username, Reason, IPAddress string
	TS                                    int64
	SockPort, KeepAlive                   int32
}

func (c *Client) nextEMQXEvent() (topic string, e emqxEvent) {
	c.t.Helper()
	m := c.Messages(1, 2*patience)[0]
	if err := json.Unmarshal(m.Payload, &e); err != nil {
		c.t.Fatalf("%s: %v", m.Payload, err)
	}
	return m.Topic, e
}

func TestEMQXBackendIsNamedAndThenServed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		n := c.Leader()
		n.CLI("acl", "set", "user:"+user, "allow both #", "allow subscribe $SYS/#")
		workers := []*Client{c.Followers()[0].Connect(clean("worker0")), c.Followers()[1].Connect(persistent("worker1", 60))}
		watcher := n.Connect(clean("watcher"))
		watcher.Sub(rawmqtt.Sub(emqxEvents, 0))
		if ack, err := workers[0].Subscribe(1, rawmqtt.Sub("$queue/up/#", 1)); err != nil || ack.Reasons[0] < 0x80 {
			t.Fatalf("without a rule for $queue: %v, %v", ack, err)
		}
		n.CLI("acl", "set", "user:"+user, "allow both #", "allow subscribe $SYS/#", "allow both $+/#")
		workers[1].Sub(rawmqtt.Sub("$queue/up/#", 1))
		for _, client := range []string{"watcher", "worker0", "worker1"} {
			says(t, n.CLI("problems", client), "setting set compatibility.emqx on")
		}

		n.CLI("acl", "set", "user:"+user, "allow both #", "allow subscribe $SYS/#")
		n.CLI("setting", "set", "compatibility.emqx", "on")
		says(t, n.CLI("acl", "explain", user, "subscribe", "$queue/up/#"), "allowed")
		for _, w := range workers {
			w.Sub(rawmqtt.Sub("$queue/up/#", 1))
		}
		device := n.Connect(rawmqtt.Connect{Version: 4, ClientID: "device", CleanStart: true, KeepAlive: 600})
		topic, e := watcher.nextEMQXEvent()
		if topic != "$SYS/brokers/"+n.ID+"/clients/device/connected" || e.Username != user || e.KeepAlive != 600 || e.SockPort == 0 ||
			e.IPAddress == "" || time.Since(time.UnixMilli(e.TS)).Abs() > time.Minute {
			t.Errorf("%s: %+v", topic, e)
		}
		seen := map[string]bool{}
		for i := range 10 {
			device.Pub("up/1", 1, false, fmt.Sprint(i))
		}
		for _, w := range workers {
			for _, m := range w.Messages(5, patience) {
				seen[m.Topic+string(m.Payload)] = true
			}
			w.Quiet(time.Second)
		}
		if len(seen) != 10 || !seen["up/10"] {
			t.Errorf("the workers got %v", seen)
		}

		n.CLI("setting", "set", "compatibility.emqx", "off")
		if ack, err := workers[1].Unsubscribe(9, "$queue/up/#"); err != nil || ack.Reasons[0] != 0 {
			t.Fatalf("unsubscribing after the change: %v, %v", ack, err)
		}
		device.pubMany(0, 4, func(int) (string, string) { return "up/1", "x" })
		workers[0].Messages(4, patience)
		workers[1].Quiet(time.Second)
	})
}

// The backend is away while the leader dies. Half of the devices return before that node counts as down.
func TestEMQXEventsThroughANodeFailure(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		devices := whole(200, 10_000)
		c := NewCluster(t, Options{})
		dies, stays := c.Leader(), c.Followers()[0]
		stays.CLI("acl", "set", "user:"+user, "allow subscribe $SYS/#")
		backend := dies.Connect(persistent("backend", 3600))
		stays.CLI("setting", "set", "compatibility.emqx", "on")
		backend.Sub(rawmqtt.Sub("$queue/"+emqxEvents, 1))
		backend.AutoAck = false
		connect := func(n *Node, from, to int) {
			inParallel(to-from, 32, func(i int) {
				o := rawmqtt.Connect{Version: 4, ClientID: fmt.Sprint("dev", from+i), CleanStart: i%2 == 0}
				if _, err := (login{address: n.Plain}).insist(t, o); err != nil {
					t.Error(err)
				}
			})
		}
		connect(dies, 0, devices)
		time.Sleep(time.Second) // The times of the events must differ.
		dies.Kill()
		connect(stays, 0, devices/2)
		time.Sleep(patience) // The node counts as down.
		connect(stays, devices/2, devices)

		backend = stays.Connect(persistent("backend", 3600))
		stories, last := map[string]string{}, map[string]int64{}
		for range 3*devices + 2 { // Two are about the backend itself.
			topic, e := backend.nextEMQXEvent()
			if e.TS <= last[e.ClientID] {
				t.Errorf("%s at %d follows an event at %d", topic, e.TS, last[e.ClientID])
			}
			stories[e.ClientID], last[e.ClientID] = stories[e.ClientID]+topic+" ", e.TS
		}
		backend.Quiet(time.Second)
		for i := range devices {
			id := fmt.Sprint("dev", i)
			old, next := "$SYS/brokers/"+dies.ID+"/clients/"+id, "$SYS/brokers/"+stays.ID+"/clients/"+id
			if want := old + "/connected " + old + "/disconnected " + next + "/connected "; stories[id] != want {
				t.Fatalf("got %s, want %s", stories[id], want)
			}
		}
	})
}

func TestEMQXEventsAndQueuesStayInTheirTenant(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		_, n := newAPISite(t)
		n.addTenants("acme", "borealis")
		n.CLI("acl", "set", "user:"+user, "allow both #", "allow subscribe $SYS/#")
		backends := map[string]*Client{}
		for _, tenant := range []string{"acme", "borealis", ""} {
			if tenant != "" {
				n.setRules(tenant, "role:all", "allow both #", "allow both $SYS/#")
			}
			backends[tenant] = n.deviceOf(tenant).must(t, clean("backend"))
		}
		n.CLI("setting", "set", "compatibility.emqx", "on")
		for _, backend := range backends {
			backend.Sub(rawmqtt.Sub(emqxEvents, 1), rawmqtt.Sub("$queue/up/#", 1))
		}
		for tenant, backend := range backends {
			device := n.deviceOf(tenant).must(t, clean("plc1"))
			const prefix = "$SYS/brokers/%s/clients/plc1/connected"
			if topic, e := backend.nextEMQXEvent(); topic != fmt.Sprintf(prefix, n.ID) || e.ClientID != "plc1" || e.Username != n.deviceOf(tenant).user {
				t.Errorf("tenant %q got %s: %+v", tenant, topic, e)
			}
			if reason := device.publishReason(rawmqtt.Publish{Topic: fmt.Sprintf(prefix, "forged")}); reason < 0x80 {
				t.Errorf("a device of tenant %q has published an event", tenant)
			}
			device.Pub("up/1", 1, false, "of "+tenant)
			if got := backend.Messages(1, patience)[0]; got.Topic != "up/1" || string(got.Payload) != "of "+tenant {
				t.Errorf("tenant %q got %v", tenant, got)
			}
		}
		for _, backend := range backends {
			backend.Quiet(time.Second)
		}
	})
}

func TestEMQXUsersLogInAfterTheImport(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := importing{NewCluster(t, Options{Nodes: 1, Flags: cheap}).Nodes[0], t}
		const salt = "\x01\x9f\xe0\x42"
		digest := func(salt string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(salt+"secret"))) }
		stored := base64.StdEncoding.EncodeToString([]byte(salt + digest(salt)))
		four := `{"version":"4.4","auth_mnesia":[{"login":"four","type":"username","password":"` + stored + `"}]}`
		n.load(four, "1 users added")
		n.load(four, "1 unchanged", "--hash-algorithm", "sha256", "--salt-position", "prefix")
		five := `[{"user_id":"five","password_hash":"` + digest("abcd") + `","salt":"abcd","is_superuser":false}]`
		n.refuses(five, "--hash-algorithm")
		n.load(five, "1 users added", "--hash-algorithm", "sha256", "--salt-position", "prefix")
		n.logsIn("four", stored, false)
		n.logsIn("five", digest("abcd"), false)
		n.logsIn("four", "secret", true)
		n.logsIn("five", "secret", true)
		n.refuses("\x1f\x8b\x08\x00", "auth.sources.broker")
	})
}

// The service has its own header and field names, and admits the meter from two addresses, with different permissions.
func TestEMQXServiceDecidesByAddress(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const office, plant, outside = "127.0.0.11", "127.0.0.12", "127.0.0.13"
		var isDown atomic.Bool
		service := startHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q struct{ Account, Secret, IP string }
			_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is denied.
			switch {
			case isDown.Load() || r.Header.Get("X-Api-Key") != "key":
				w.WriteHeader(http.StatusServiceUnavailable)
			case q.Account == "meter" && q.Secret == "pw" && (q.IP == office || q.IP == plant):
				rule := keys{"permission": "allow", "action": "all", "topic": q.IP}
				_ = json.NewEncoder(w).Encode(keys{"result": "allow", "acl": []keys{rule}}) // The login fails if this does.
			default:
				w.WriteHeader(http.StatusForbidden)
			}
		}))
		c := NewCluster(t, Options{Flags: cheap})
		c.setSources(keys{"order": []string{"http"}, "http": keys{
			"url": service.URL, "emqx": true, "headers_file": c.file("headers", "X-Api-Key: key\n"),
			"fields": []string{"account=${username}", "secret=${password}", "ip=${peerhost}"},
		}})
		c.Nodes[0].CLI("acl", "set", "*", "deny both #")
		logins := 0
		check := func(source string, isAdmitted bool) {
			t.Helper()
			logins++
			conn, err := dialFrom(t, source, c.Nodes[logins%len(c.Nodes)].Plain)
			c.must(err)
			defer conn.Close()
			meter, o := &Client{Client: &rawmqtt.Client{Conn: conn, Version: 5}, t: t}, clean("m1")
			o.Version, o.Username, o.Password = 5, new("meter"), new("pw")
			// In an outage, a refusal would tell a device with a new address that its password is wrong.
			if ack, err := meter.Connect(o); (err == nil && ack.Reason == 0) != isAdmitted || !isAdmitted && isDown.Load() && err == nil {
				t.Fatalf("login %d from %s: %v, %v", logins, source, ack, err)
			}
			if isAdmitted {
				meter.mayPublish(map[string]bool{office: source == office, plant: source == plant})
			}
		}
		for _, source := range []string{outside, office, outside, outside, office, plant, office} {
			check(source, source != outside)
		}
		answer, err := c.Nodes[0].TryCLI("pw", "source", "test", "meter", "--password-file", "-", "--client-address", plant)
		if err != nil || !strings.Contains(answer, plant) {
			t.Errorf("source test: %s, %v", answer, err)
		}
		isDown.Store(true)
		for range c.Nodes {
			check(office, true)
		}
		check(outside, false)
		check(plant, false)
	})
}

// The old broker knows every user, and what it accepts is never checked at the service again.
func TestEMQXServiceIsNotOverruledByTheOldBroker(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var isDown, isRevoked atomic.Bool
		service := startHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q struct{ Username string }
			_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is ignored.
			result := cmp.Or(map[string]string{"denied": "deny", "allowed": "allow"}[q.Username], "ignore")
			if isRevoked.Load() {
				result = "deny"
			}
			if isDown.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(keys{"result": result}) // The login fails if this does.
		}))
		old, c := NewCluster(t, Options{Nodes: 1, Flags: cheap}), NewCluster(t, Options{Nodes: 1, Flags: cheap})
		for _, name := range []string{"denied", "ignored", "late"} {
			old.addUser(name, "pw-"+name)
		}
		c.setSources(keys{
			"order": []string{"http", "broker"}, "remember": "0s",
			"http": keys{"url": service.URL, "emqx": true}, "broker": keys{"url": "tls://" + old.Nodes[0].TLS, "ca_file": c.file("old.pem", old.Nodes[0].CLI("cert", "ca"))},
		})
		n := c.Nodes[0]
		n.as("denied").isNotAdmitted(t, "a")
		n.as("ignored").must(t, clean("b"))
		n.as("allowed").must(t, clean("c"))
		isRevoked.Store(true) // Without a cache, that holds for the very next login.
		n.as("allowed").isNotAdmitted(t, "c")
		isDown.Store(true)
		n.as("late").isNotAdmitted(t, "d")
	})
}
