//go:build linux

package access

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

type loginQuestion struct{ Username, Password, ClientID string }

// platform is a service for EMQX whose answers a test can replace.
type platform struct {
	url    string
	decide atomic.Pointer[func(loginQuestion) harness.Fields] // A nil result denies, and the field status sets the status.
	asked  atomic.Int64                                       // without the probes
}

func startPlatform(c *harness.Cluster, decide func(loginQuestion) harness.Fields) *platform {
	p := new(platform)
	p.decide.Store(&decide)
	p.url = harness.StartHTTPServer(c.T, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q loginQuestion
		_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is denied.
		if q.ClientID != "mqcluster-probe" {
			p.asked.Add(1)
		}
		answer := (*p.decide.Load())(q)
		if status, set := answer["status"].(int); set {
			w.WriteHeader(status)
		} else if answer == nil {
			answer = harness.Fields{"result": "deny"}
		}
		_ = json.NewEncoder(w).Encode(answer) // The login fails if this does.
	})).URL
	c.Nodes[0].CLI("acl", "set", "*", "deny both #")
	return p
}

// use makes the platform the only backend of c, with more keys of auth.sources.http.
func (p *platform) use(c *harness.Cluster, remember string, more harness.Fields) {
	more["url"], more["emqx"] = p.url, true
	c.SetSources(harness.Fields{"order": []string{"http"}, "remember": remember, "http": more})
}

func perConnection() harness.Fields { return harness.Fields{"per_connection": true} }

// allowIf returns an answer that allows the filters, or a denial.
func allowIf(allowed bool, filters ...string) harness.Fields {
	if !allowed {
		return nil
	}
	return harness.Fields{"result": "allow", "acl": []harness.Fields{{"permission": "allow", "action": "all", "topics": append([]string{}, filters...)}}}
}

func plainLogin(n *harness.Node, user, password string) harness.Login {
	return harness.Login{Address: n.Plain, User: user, Pass: password}
}

func idle(o rawmqtt.Connect) rawmqtt.Connect {
	o.KeepAlive = 0
	return o
}

func TestDeviceWithAChangingUserName(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		p := startPlatform(c, func(q loginQuestion) harness.Fields {
			answer := allowIf(strings.HasPrefix(q.Username, q.ClientID+";") && q.Password == "signed "+q.Username, "cmd/${clientid}", "will/${clientid}")
			if answer != nil {
				answer["tenant"] = strings.Split(q.Username, ";")[1]
			}
			return answer
		})
		p.use(c, "1h", harness.Fields{"per_connection": true, "tenant_field": "tenant"})
		n, nonce := c.Nodes[0], 0
		n.AddTenants("acme")
		n.CLI("acl", "set", "user:"+harness.User, "allow both #")
		device := func(tenant string) *harness.Client {
			nonce++
			name := fmt.Sprint("d1;", tenant, ";", nonce)
			return plainLogin(c.Nodes[nonce%3], name, "signed "+name).Must(t, harness.WithWill("d1", 0, 3600))
		}
		backend, first := harness.WillSubscribers(n)[0], device("park")
		first.Sub(rawmqtt.Sub("cmd/d1", 1))

		second := device("park")
		if _, err := first.AwaitClose(harness.Patience); err != nil || !second.Present {
			t.Errorf("the old connection ends with %v, and the session is present: %t", err, second.Present)
		}
		backend.Wants("will/d1=gone") // Only the answer allows that topic.
		c.Must(second.Close())
		backend.Wants("will/d1=gone")
		backend.Pub("cmd/d1", 1, false, "open")
		other := device("acme")
		if other.Quiet(time.Second); other.Present {
			t.Error("a tenant's device has taken the park's session")
		}
		last := device("park")
		last.Wants("cmd/d1=open")
		last.Pub("$delayed/5/will/d1", 1, false, "later")
		backend.Wants("will/d1=later")
		c.Must(other.Ping())
		if users := n.CLI("user", "list"); strings.Contains(users, "d1;") || p.asked.Load() != int64(nonce) {
			t.Errorf("%d logins caused %d requests, and left these users:\n%s", nonce, p.asked.Load(), users)
		}

		// A service that does not see the ID has not decided about it.
		p.decide.Store(new(func(q loginQuestion) harness.Fields { return allowIf(q.Password == "right") }))
		p.use(c, "1h", harness.Fields{"per_connection": true, "fields": []string{"username=${username}", "password=${password}"}})
		if _, ack, err := plainLogin(n, "intruder", "right").Connect(t, harness.Clean("d1")); err != nil || ack.Reason != 0x85 {
			t.Errorf("another user with that ID gets %v, %v", ack, err)
		}
		c.Must(last.Ping())
	})
}

func TestIdleDevicesCauseNoRequest(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, count := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.Sized(100, 10_000)
		began := time.Now()
		p := startPlatform(c, func(q loginQuestion) harness.Fields {
			return allowIf(q.Password == "signed" && time.Since(began) < 5*time.Minute)
		})
		p.use(c, "0s", perConnection())
		devices := make([]*harness.Client, count)
		harness.InParallel(count, 8, func(i int) {
			var err error
			if devices[i], err = plainLogin(c.Nodes[0], fmt.Sprint("u", i), "signed").Insist(t, idle(harness.Clean(fmt.Sprint("d", i)))); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(12 * time.Minute) // The passwords expire, and every periodic task of the logins runs.
		if asked := p.asked.Load(); asked != int64(count) {
			t.Errorf("%d logins have caused %d requests", count, asked)
		}
		for _, device := range devices {
			c.Must(device.Ping())
		}
		plainLogin(c.Nodes[0], "u0", "signed").Hears(t, harness.BadLogin)
	})
}

func TestServiceDecidesAboutAnyCredentials(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		p := startPlatform(c, func(q loginQuestion) harness.Fields {
			if strings.HasPrefix(q.Username, "token") || q.Username == "$connect" || q.Username == harness.User {
				return allowIf(true, "up/#")
			}
			return harness.Fields{"status": http.StatusInternalServerError} // as it does for the probe
		})
		p.use(c, "1h", perConnection())
		n := c.Nodes[0]
		empty := harness.Clean("empty")
		empty.Password = new("")
		plainLogin(n, "token-a", "").Must(t, empty)
		plainLogin(n, "token-b", "").Must(t, harness.Clean("none"))
		plainLogin(n, "token"+strings.Repeat("x", 4000), "x").Must(t, harness.Clean("long")).MayPublish(map[string]bool{"up/1": true, "down/1": false})
		harness.Says(t, n.CLI("source", "test", "token-c", "--password-file", c.File("any", "x")), "accept", "up/#")
		explained, _ := harness.CommandBoth(t, "acl", "explain", "token-c", "publish", "up/1", "--data-dir", n.Dir) // It exits with 1.
		harness.Says(t, explained, "omits the rules that the HTTP backend gives")
		for _, user := range []string{"stranger", "$connect", harness.User} {
			plainLogin(n, user, "wrong").IsNotAdmitted(t, "other")
			plainLogin(n, user, "").IsNotAdmitted(t, "other")
		}
		time.Sleep(5 * time.Second) // The failed requests cause a probe.
		if down := n.Metric("mqcluster_node_sources_down"); down != 0 {
			t.Errorf("%v backends count as down", down)
		}
	})
}

func TestRemovedDevicesLockNobodyOut(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		startPlatform(c, func(q loginQuestion) harness.Fields { return allowIf(strings.HasPrefix(q.ClientID, "good")) }).use(c, "1h", perConnection())
		for round := range 30 {
			for i := range 10 { // Half of them sign a new password each time, and half have that of the good devices.
				password := []string{fmt.Sprint("signed", round), "product key"}[i%2]
				plainLogin(c.Nodes[(round+i)%3], "product", password).IsNotAdmitted(t, fmt.Sprint("removed", i))
			}
			plainLogin(c.Nodes[round%3], "product", "product key").Must(t, harness.Clean(fmt.Sprint("good", round)))
			time.Sleep(2 * time.Second) // The removed devices retry at this interval.
		}
	})
}

func TestOperatorControlsAConnectionsAnswer(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		p := startPlatform(c, func(q loginQuestion) harness.Fields { return allowIf(q.Password == "old", "old/#") })
		p.use(c, "10s", harness.Fields{})
		n := c.Nodes[0]
		before := plainLogin(n, "stored", "old").Must(t, idle(harness.Clean("before")))
		p.use(c, "10s", perConnection())
		p.decide.Store(new(func(q loginQuestion) harness.Fields { return allowIf(q.Password == "new", "new/#") }))
		plainLogin(n, "stored", "old").IsNotAdmitted(t, "before")
		connected := map[string]*harness.Client{}
		for _, user := range []string{"stored", "banned", "added", "last"} {
			connected[user] = plainLogin(n, user, "new").Must(t, idle(harness.Clean(user)))
		}
		time.Sleep(time.Minute) // With the cache, the first connection would be rechecked.
		before.MayPublish(map[string]bool{"old/x": true, "new/x": false})
		n.CLI("acl", "set", "user:stored", "deny publish new/secret")
		connected["stored"].MayPublish(map[string]bool{"old/x": false, "new/x": true, "new/secret": false})
		for _, step := range []struct {
			user string
			end  func()
		}{
			{"stored", func() { n.CLI("user", "disable", "stored") }},
			{"banned", func() { n.CLI("ban", "add", "user", "BANNED") }},
			{"added", func() { c.AddUser("added", "a-local-password") }},
			{"last", func() { c.SetSources(harness.Fields{}) }},
		} {
			c.Must(connected[step.user].Ping())
			step.end()
			if _, err := connected[step.user].AwaitClose(harness.Patience); err != nil {
				t.Errorf("the client %s stays: %v", step.user, err)
			}
			plainLogin(n, step.user, "new").IsNotAdmitted(t, step.user)
		}
	})
}

func TestSwitchingBackToTheCache(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		p := startPlatform(c, func(q loginQuestion) harness.Fields { return allowIf(q.Password == "right") })
		p.use(c, "1h", harness.Fields{})
		n := c.Nodes[0]
		c.Must(plainLogin(n, "removed", "right").Must(t, harness.Clean("removed")).Close())
		p.use(c, "1h", perConnection())
		p.decide.Store(new(func(q loginQuestion) harness.Fields { return allowIf(q.Username == "token" || q.Username == "signed") }))
		plainLogin(n, "token", "").Must(t, idle(harness.Clean("token")))
		plainLogin(n, "signed", "x").Must(t, idle(harness.Clean("signed")))
		time.Sleep(time.Minute) // The cached answer is older than the change, but within remember.
		n.Edit(func(file harness.Fields) {
			file["auth"].(harness.Fields)["sources"].(harness.Fields)["http"].(harness.Fields)["per_connection"] = false
		})
		applied, _ := harness.CommandBoth(t, "config", "apply", "--data-dir", n.Dir) // The text tells the result.
		harness.Says(t, applied, "they send no password", "their passwords may expire")
		plainLogin(n, "removed", "right").IsNotAdmitted(t, "removed")
	})
}

func TestFailedRechecksNeverWidenAccess(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		p := startPlatform(c, func(q loginQuestion) harness.Fields { return allowIf(q.Password == "right", "plant/#") })
		p.use(c, "0s", harness.Fields{})
		narrowed := func(field string, value any) harness.Fields {
			return harness.Fields{"result": "allow", "acl": []harness.Fields{{"permission": "allow", "action": "publish", "topic": "plant/report", field: value}}}
		}
		n, later := c.Nodes[0], map[string]harness.Fields{
			"retain": narrowed("retain", false), "ipaddr": narrowed("ipaddr", "10.0.0.0/8"), "topic": narrowed("topic", "a/#/b"),
			"mountpoint": {"result": "allow", "mountpoint": "acme/"}, "expire_at": {"result": "allow", "expire_at": 4102444800000},
			"larger": {"result": "allow", "padding": strings.Repeat(" ", 70_000)}, "500": {"status": http.StatusInternalServerError},
		}
		connected := map[string]*harness.Client{}
		for user := range later {
			c.Must(plainLogin(n, user, "right").Must(t, harness.Clean("returns "+user)).Close())
			connected[user] = plainLogin(n, user, "right").Must(t, idle(harness.Clean("stays "+user)))
		}
		p.decide.Store(new(func(q loginQuestion) harness.Fields { return later[q.Username] }))
		time.Sleep(time.Minute) // The connections are rechecked.
		for user, conn := range connected {
			usesCache := user == "500"
			if err := conn.Ping(); (err == nil) != usesCache {
				t.Errorf("after the answer %s, the connection's ping gets %v", user, err)
			}
			if _, ack, err := plainLogin(n, user, "right").Connect(t, harness.Clean("returns "+user)); err != nil || (ack.Reason == 0) != usesCache {
				t.Errorf("after the answer %s, a login gets %v, %v", user, ack, err)
			}
			for _, client := range []string{"stays " + user, "returns " + user} {
				var listed struct {
					Items []struct{ Reason, Detail string }
				}
				n.DecodeCLI(&listed, "problems", client)
				if all := listed.Items; len(all) != 1 || !strings.Contains(all[0].Detail, user) || (all[0].Reason == "recheck_failed") != usesCache {
					t.Errorf("the problems of %s are %+v", client, all)
				}
			}
		}
		if down := n.Metric("mqcluster_node_sources_down"); down != 0 {
			t.Errorf("%v backends count as down", down)
		}
	})
}

// All devices' passwords have expired, which looks like a service that refuses everybody.
func TestExpiredPasswordsAndTheCache(t *testing.T) {
	for remember, isFinal := range map[string]bool{"0s": true, "10s": false} {
		t.Run("remember "+remember, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
				p := startPlatform(c, func(q loginQuestion) harness.Fields { return allowIf(q.Password == "signed") })
				p.use(c, remember, harness.Fields{})
				n := c.Nodes[0]
				for i := range 5 {
					plainLogin(n, fmt.Sprint("meter", i), "signed").Must(t, idle(harness.Clean(fmt.Sprint("meter", i))))
				}
				p.decide.Store(new(func(loginQuestion) harness.Fields { return nil }))
				if isFinal {
					plainLogin(n, "meter0", "signed").IsNotAdmitted(t, "meter0")
					return
				}
				harness.AwaitAlarm(t, n, "set auth.sources.http.per_connection")
			})
		})
	}
}

func TestOldBrokerAfterAServiceForEachConnection(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old, c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes}), harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		answers := map[string]harness.Fields{
			"ignored": {"result": "ignore"}, "unusable": {"result": "allow", "mountpoint": "a/"}, "failed": {"status": http.StatusServiceUnavailable}, "denied": nil,
		}
		p := startPlatform(c, func(q loginQuestion) harness.Fields { return answers[q.Username] })
		c.SetSources(harness.Fields{
			"order": []string{"http", "broker"}, "http": harness.Fields{"url": p.url, "emqx": true, "per_connection": true},
			"broker": harness.Fields{"url": "tls://" + old.Nodes[0].TLS, "ca_file": c.File("old.pem", old.Nodes[0].CLI("cert", "ca"))},
		})
		for user := range answers {
			old.AddUser(user, "pw-"+user)
			for _, n := range c.Nodes {
				if _, ack, err := n.As(user).Connect(t, harness.Clean(user)); (err == nil && ack.Reason == 0) != (user == "ignored") {
					t.Errorf("the user %s gets %v, %v", user, ack, err)
				}
			}
		}
	})
}

func readEMQXGuide(t *testing.T, pattern string) []string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/migrate-emqx.md")
	found := regexp.MustCompile(pattern).FindStringSubmatch(string(page))
	if found == nil {
		t.Fatalf("the guide has no %s: %v", pattern, err)
	}
	return found[1:]
}

func TestEMQXPermissionsCoverDollarTopics(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		startPlatform(c, func(q loginQuestion) harness.Fields {
			return map[string]harness.Fields{
				"root": {"result": "allow", "is_superuser": true}, "thing": {"result": "allow"},
				"limited": {"result": "allow", "acl": harness.Fields{"pub": []string{"own"}}},
				"denied":  {"result": "allow", "acl": []harness.Fields{{"permission": "deny", "action": "all", "topic": "#"}}},
			}[q.Username]
		}).use(c, "1h", perConnection())
		n := c.Nodes[0]
		backend := plainLogin(n, "root", "x").Must(t, harness.Clean("backend"))
		backend.Sub(rawmqtt.Sub("$thing/up/#", 1))
		translation := readEMQXGuide(t, "`\\{allow, all\\}\\.` \\| `'(.*)'` \\|")[0]
		n.CLI(append([]string{"acl", "set"}, strings.Split(translation, "' '")...)...)
		plainLogin(n, "limited", "x").Must(t, harness.Clean("limited")).MayPublish(map[string]bool{"own": true, "other": false, "$thing/up/1": false})
		plainLogin(n, "denied", "x").Must(t, harness.Clean("denied")).MayPublish(map[string]bool{"other": false, "$thing/up/1": false})
		plainLogin(n, "thing", "x").Must(t, harness.Clean("device")).Pub("$thing/up/1", 1, false, "21")
		backend.Wants("$thing/up/1=21")
		backend.MayPublish(map[string]bool{"$ota/1": true, "$SYS/x": false})
	})
}

func TestEMQXWebhookRecipe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		type event struct {
			Event, Action, ClientID, Username, Peername, Reason, Node string
			Timestamp                                                 int64
		}
		var mu sync.Mutex
		var got []event
		receiver := harness.StartHTTPServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			var e event
			if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			got = append(got, e)
		}))
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n, recipe := c.Nodes[0], readEMQXGuide(t, "(name: client-events\n[^`]*url: )\\S+([^`]*)```")
		n.CLI("setting", "set", "compatibility.emqx", "on")
		n.CLI("connector", "set", c.File("client-events.yaml", recipe[0]+receiver.URL+recipe[1]))
		n.AddTenants("acme")
		forTenant := strings.NewReplacer("client-events", "acme-events", "$SYS", "$tenant/acme/$SYS").Replace(recipe[0])
		n.CLI("connector", "set", c.File("acme-events.yaml", forTenant+receiver.URL+recipe[1]))
		clients := []string{"d1", `a/"b"`, "0042", "电表"}
		logins := []harness.Login{n.DeviceOf("acme"), {Address: n.TLS, TLS: c.ClientTLS, User: harness.User, Pass: harness.Password}}
		for i, client := range clients {
			c.Must(logins[min(i, 1)].Must(t, harness.Clean(client)).Close())
			time.Sleep(time.Second) // The events of one client come before those of the next.
		}
		c.AwaitDrained("client-events")
		mu.Lock()
		defer mu.Unlock()
		if len(got) != 2*len(clients) {
			t.Fatalf("the receiver got %+v", got)
		}
		for i, e := range got {
			kind, reason := []string{"connected", "disconnected"}[i%2], []string{"", "tcp_closed"}[i%2]
			want := event{"client." + kind, "client_" + kind, clients[i/2], logins[min(i/2, 1)].User, e.Peername, reason, n.ID, e.Timestamp}
			if e != want || !regexp.MustCompile(`^[0-9.]+:0$`).MatchString(e.Peername) || time.Since(time.UnixMilli(e.Timestamp)).Abs() > time.Hour {
				t.Errorf("got %+v, want %+v", e, want)
			}
		}
	})
}
