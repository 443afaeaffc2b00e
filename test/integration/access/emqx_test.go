//go:build linux

package access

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

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const emqxEvents = "$SYS/brokers/+/clients/+/+"

func TestEMQXBackendIsNamedAndThenServed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Leader()
		n.CLI("acl", "set", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#")
		workers := []*harness.Client{c.Followers()[0].Connect(harness.Clean("worker0")), c.Followers()[1].Connect(harness.Persistent("worker1", 60))}
		watcher := n.Connect(harness.Clean("watcher"))
		watcher.Sub(rawmqtt.Sub(emqxEvents, 0))
		if ack, err := workers[0].Subscribe(1, rawmqtt.Sub("$queue/up/#", 1)); err != nil || ack.Reasons[0] < 0x80 {
			t.Fatalf("without a rule for $queue: %v, %v", ack, err)
		}
		n.CLI("acl", "set", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#", "allow both $+/#")
		workers[1].Sub(rawmqtt.Sub("$queue/up/#", 1))
		for _, client := range []string{"watcher", "worker0", "worker1"} {
			harness.Says(t, n.CLI("problems", client), "setting set compatibility.emqx on")
		}

		n.CLI("acl", "set", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#")
		n.CLI("setting", "set", "compatibility.emqx", "on")
		harness.Says(t, n.CLI("acl", "explain", harness.User, "subscribe", "$queue/up/#"), "allowed")
		for _, w := range workers {
			w.Sub(rawmqtt.Sub("$queue/up/#", 1))
		}
		device := n.Connect(rawmqtt.Connect{Version: 4, ClientID: "device", CleanStart: true, KeepAlive: 600})
		topic, e := watcher.NextEMQXEvent()
		if topic != "$SYS/brokers/"+n.ID+"/clients/device/connected" || e.Username != harness.User || e.KeepAlive != 600 || e.SockPort == 0 ||
			e.IPAddress == "" || time.Since(time.UnixMilli(e.TS)).Abs() > time.Minute {
			t.Errorf("%s: %+v", topic, e)
		}
		seen := map[string]bool{}
		for i := range 10 {
			device.Pub("up/1", 1, false, fmt.Sprint(i))
		}
		for _, w := range workers {
			for _, m := range w.Messages(5, harness.Patience) {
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
		device.PubMany(0, 4, func(int) (string, string) { return "up/1", "x" })
		workers[0].Messages(4, harness.Patience)
		workers[1].Quiet(time.Second)
	})
}

// The backend is away while the leader dies. Half of the devices return before that node counts as down.
func TestEMQXEventsThroughANodeFailure(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		devices := harness.Sized(200, 10_000)
		c := harness.NewCluster(t, harness.Options{})
		dies, stays := c.Leader(), c.Followers()[0]
		stays.CLI("acl", "set", "user:"+harness.User, "allow subscribe $SYS/#")
		backend := dies.Connect(harness.Persistent("backend", 3600))
		stays.CLI("setting", "set", "compatibility.emqx", "on")
		backend.Sub(rawmqtt.Sub("$queue/"+emqxEvents, 1))
		backend.AutoAck = false
		connect := func(n *harness.Node, from, to int) {
			harness.InParallel(to-from, 32, func(i int) {
				o := rawmqtt.Connect{Version: 4, ClientID: fmt.Sprint("dev", from+i), CleanStart: i%2 == 0}
				if _, err := (harness.Login{Address: n.Plain}).Insist(t, o); err != nil {
					t.Error(err)
				}
			})
		}
		connect(dies, 0, devices)
		time.Sleep(time.Second) // The times of the events must differ.
		dies.Kill()
		connect(stays, 0, devices/2)
		time.Sleep(harness.Patience) // The node counts as down.
		connect(stays, devices/2, devices)

		backend = stays.Connect(harness.Persistent("backend", 3600))
		stories, last := map[string]string{}, map[string]int64{}
		for range 3*devices + 2 { // Two are about the backend itself.
			topic, e := backend.NextEMQXEvent()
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
		_, n := harness.NewAPISite(t)
		n.AddTenants("acme", "borealis")
		n.CLI("acl", "set", "user:"+harness.User, "allow both #", "allow subscribe $SYS/#")
		backends := map[string]*harness.Client{}
		for _, tenant := range []string{"acme", "borealis", ""} {
			if tenant != "" {
				n.SetRules(tenant, "role:all", "allow both #", "allow both $SYS/#")
			}
			backends[tenant] = n.DeviceOf(tenant).Must(t, harness.Clean("backend"))
		}
		n.CLI("setting", "set", "compatibility.emqx", "on")
		for _, backend := range backends {
			backend.Sub(rawmqtt.Sub(emqxEvents, 1), rawmqtt.Sub("$queue/up/#", 1))
		}
		for tenant, backend := range backends {
			device := n.DeviceOf(tenant).Must(t, harness.Clean("plc1"))
			const prefix = "$SYS/brokers/%s/clients/plc1/connected"
			if topic, e := backend.NextEMQXEvent(); topic != fmt.Sprintf(prefix, n.ID) || e.ClientID != "plc1" || e.Username != n.DeviceOf(tenant).User {
				t.Errorf("tenant %q got %s: %+v", tenant, topic, e)
			}
			if reason := device.PublishReason(rawmqtt.Publish{Topic: fmt.Sprintf(prefix, "forged")}); reason < 0x80 {
				t.Errorf("a device of tenant %q has published an event", tenant)
			}
			device.Pub("up/1", 1, false, "of "+tenant)
			if got := backend.Messages(1, harness.Patience)[0]; got.Topic != "up/1" || string(got.Payload) != "of "+tenant {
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
		n := harness.UserImport{Node: harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes}).Nodes[0], T: t}
		const salt = "\x01\x9f\xe0\x42"
		digest := func(salt string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(salt+"secret"))) }
		stored := base64.StdEncoding.EncodeToString([]byte(salt + digest(salt)))
		four := `{"version":"4.4","auth_mnesia":[{"login":"four","type":"username","password":"` + stored + `"}]}`
		n.Load(four, "1 users added")
		n.Load(four, "1 unchanged", "--hash-algorithm", "sha256", "--salt-position", "prefix")
		five := `[{"user_id":"five","password_hash":"` + digest("abcd") + `","salt":"abcd","is_superuser":false}]`
		n.Refuses(five, "--hash-algorithm")
		n.Load(five, "1 users added", "--hash-algorithm", "sha256", "--salt-position", "prefix")
		n.LogsIn("four", stored, false)
		n.LogsIn("five", digest("abcd"), false)
		n.LogsIn("four", "secret", true)
		n.LogsIn("five", "secret", true)
		n.Refuses("\x1f\x8b\x08\x00", "auth.sources.broker")
	})
}

// The service has its own header and field names, and admits the meter from two addresses, with different permissions.
func TestEMQXServiceDecidesByAddress(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const office, plant, outside = "127.0.0.11", "127.0.0.12", "127.0.0.13"
		var isDown atomic.Bool
		service := harness.StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q struct{ Account, Secret, IP string }
			_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is denied.
			switch {
			case isDown.Load() || r.Header.Get("X-Api-Key") != "key":
				w.WriteHeader(http.StatusServiceUnavailable)
			case q.Account == "meter" && q.Secret == "pw" && (q.IP == office || q.IP == plant):
				rule := harness.Fields{"permission": "allow", "action": "all", "topic": q.IP}
				_ = json.NewEncoder(w).Encode(harness.Fields{"result": "allow", "acl": []harness.Fields{rule}}) // The login fails if this does.
			default:
				w.WriteHeader(http.StatusForbidden)
			}
		}))
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		c.SetSources(harness.Fields{"order": []string{"http"}, "http": harness.Fields{
			"url": service.URL, "emqx": true, "headers_file": c.File("headers", "X-Api-Key: key\n"),
			"fields": []string{"account=${username}", "secret=${password}", "ip=${peerhost}"},
		}})
		c.Nodes[0].CLI("acl", "set", "*", "deny both #")
		logins := 0
		check := func(source string, isAdmitted bool) {
			t.Helper()
			logins++
			conn, err := harness.DialFrom(t, source, c.Nodes[logins%len(c.Nodes)].Plain)
			c.Must(err)
			defer conn.Close()
			meter, o := &harness.Client{Client: &rawmqtt.Client{Conn: conn, Version: 5}, T: t}, harness.Clean("m1")
			o.Version, o.Username, o.Password = 5, new("meter"), new("pw")
			// In an outage, a refusal would tell a device with a new address that its password is wrong.
			if ack, err := meter.Connect(o); (err == nil && ack.Reason == 0) != isAdmitted || !isAdmitted && isDown.Load() && err == nil {
				t.Fatalf("login %d from %s: %v, %v", logins, source, ack, err)
			}
			if isAdmitted {
				meter.MayPublish(map[string]bool{office: source == office, plant: source == plant})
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
		service := harness.StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q struct{ Username string }
			_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is ignored.
			result := cmp.Or(map[string]string{"denied": "deny", "allowed": "allow"}[q.Username], "ignore")
			if isRevoked.Load() {
				result = "deny"
			}
			if isDown.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(harness.Fields{"result": result}) // The login fails if this does.
		}))
		old, c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes}), harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		for _, name := range []string{"denied", "ignored", "late"} {
			old.AddUser(name, "pw-"+name)
		}
		c.SetSources(harness.Fields{
			"order": []string{"http", "broker"}, "remember": "0s",
			"http": harness.Fields{"url": service.URL, "emqx": true}, "broker": harness.Fields{"url": "tls://" + old.Nodes[0].TLS, "ca_file": c.File("old.pem", old.Nodes[0].CLI("cert", "ca"))},
		})
		n := c.Nodes[0]
		n.As("denied").IsNotAdmitted(t, "a")
		n.As("ignored").Must(t, harness.Clean("b"))
		n.As("allowed").Must(t, harness.Clean("c"))
		isRevoked.Store(true) // Without a cache, that holds for the very next login.
		n.As("allowed").IsNotAdmitted(t, "c")
		isDown.Store(true)
		n.As("late").IsNotAdmitted(t, "d")
	})
}
