//go:build linux

package e2e

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const badLogin = 0x86

func TestSourceLDAP(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{})
	n, d := c.Nodes[0], startSlapd(t, c)
	n.CLI("acl", "set", "*", "allow both open/#")
	n.CLI("acl", "set", "role:site4", "allow publish site4/#")
	ldap := keys{
		"url": "ldaps://" + d.secure, "bind_dn": "cn=mqcluster," + ldapSuffix, "password_file": c.file("ldap.password", "secret\r\n"),
		"base_dn": ldapPeople, "group_base_dn": ldapGroups,
	}
	sources := keys{"ldap": ldap}
	c.setSources(sources)
	text, err := commandBoth(t, "source", "test", "--data-dir", n.Dir)
	says(t, fmt.Sprint(text, err), "exit status 1", "certificate")

	ldap["ca_file"] = d.ca
	c.setSources(sources)
	pw := c.file("pw", "pw-user4711")
	says(t, n.CLI("source", "test", "user4711", "--password-file", pw), `["team47" "site4" "staff" "everybody"]`)
	text, _ = commandBoth(t, "doctor", "--connect", n.TLS, "--cafile", d.ca, "-u", "user4711", "--password-file", pw, "--data-dir", n.Dir)
	says(t, text, "would accept")
	n.as("user4711").hears(t, badLogin)

	sources["order"] = []string{"ldap"}
	c.setSources(sources)
	for _, wrong := range [][2]string{{"user1", "pw-user2"}, {"user1", ""}, {"user1@other.example", "pw-user1"}, {"user9999*", "pw-user9999"}} {
		login{n.TLS, c.ClientTLS, wrong[0], wrong[1]}.hears(t, badLogin)
	}
	n.as("user4711").must(t, clean("a")).mayPublish(map[string]bool{"site4/a": true, "site5/a": false})
	says(t, n.CLI("user", "show", "user4711"), "ldap", "site4")
	says(t, n.CLI("acl", "explain", "user4711", "publish", "site4/a"), "ldap", "site4")
	says(t, n.CLI("audit", "list", "-o", "wide"), "source ldap", "user4711")

	// StartTLS, and no account. Every login from here on is due to be asked about.
	ldap["url"], ldap["bind_dn"], ldap["password_file"], sources["remember"] = "ldap://"+d.plain, "uid=%u,"+ldapPeople, "", "1ms"
	c.setSources(sources)
	n.as("user4000").must(t, clean("b")).mayPublish(map[string]bool{"site4/a": true})
	c.timeUsers("up")
	for i, fault := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		_ = d.cmd.Process.Signal(fault)
		awaitStopped(t, d.cmd.Process.Pid)
		unknown := n.as(fmt.Sprint("user", i))
		var refused sync.WaitGroup
		refused.Go(func() {
			began := time.Now()
			if _, ack, err := unknown.connect(t, clean("")); !errors.Is(err, io.EOF) {
				t.Errorf("an unknown user is answered %v, %v; want the end that makes it try again", ack, err)
			}
			t.Logf("%v: an unknown user is refused after %v", fault, time.Since(began))
		})
		c.timeUsers(fault.String())
		refused.Wait()
		await(t, patience, func() bool { return strings.Contains(n.alarms(t), "Authentication backend ldap") }, func() string { return "no alarm" })
		says(t, n.CLI("problems", "-o", "json"), "authentication backend ldap")
		d.kill()
		d.start()
		await(t, patience, func() bool { return !strings.Contains(n.alarms(t), "Authentication backend ldap") }, func() string { return "the alarm stays" })
		if _, err := unknown.insist(t, clean("")); err != nil {
			t.Error(err)
		}
	}
}

// timeUsers has a known user log in at all nodes while messages flow, and tells how long both take.
func (c *Cluster) timeUsers(source string) {
	c.t.Helper()
	from, to := speaker(c.t, c.Nodes[1].Plain), listen(c.t, c.Nodes[2].Plain, "open/t")
	defer to.Close()
	var logins, messages []time.Duration
	for i := range whole(3, 150) {
		logins = append(logins, c.Nodes[i%3].as("user4711").hears(c.t, 0))
		for range 20 {
			began := time.Now()
			from.Pub("open/t", 1, false, "x")
			to.Messages(1, patience)
			messages = append(messages, time.Since(began))
		}
	}
	slices.Sort(logins)
	slices.Sort(messages)
	c.t.Logf("source %s: logins p50 %v, longest %v; messages p99 %v", source, logins[len(logins)/2], logins[len(logins)-1], messages[len(messages)*99/100])
}

// userService answers as docs/guides/http-auth.md asks at /login, and as one of mosquitto-go-auth elsewhere.
type userService struct {
	asked, open, most atomic.Int32
	changed           sync.Map // passwords by user
}

func (s *userService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := struct{ Username, Password string }{r.FormValue("username"), r.FormValue("password")}
	_ = json.NewDecoder(r.Body).Decode(&q) // unless it was a form
	if !strings.HasPrefix(q.Username, "mqcluster-probe-") {
		if open := s.open.Add(1); open > s.most.Load() {
			s.most.Store(open)
		}
		defer s.open.Add(-1)
		s.asked.Add(1)
		time.Sleep(20 * time.Millisecond) // so that requests overlap
	}
	right, _ := s.changed.LoadOrStore(q.Username, "pw-"+q.Username)
	yes := map[string]bool{
		"/login": q.Password == right, "/user": q.Password == right, "/superuser": q.Username == "root",
		"/acl": strings.HasPrefix(r.FormValue("topic"), "home/"+q.Username+"/") || r.FormValue("acc") != "2",
	}
	if !yes[r.URL.Path] || r.Header.Get("Authorization") != "Bearer sesame" {
		w.WriteHeader(http.StatusForbidden)
	} else if r.URL.Path == "/login" {
		_ = json.NewEncoder(w).Encode(keys{"user": q.Username, "roles": []string{"staff"}, "rules": []string{"allow publish home/%u/#"}})
	}
}

func TestSourceHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const requests = 4
		c, s, users := NewCluster(t, Options{}), &userService{}, whole(20, 2000)
		n, server := c.Nodes[0], inprocess.NewServer(t, s)
		server.StartTLS()
		defer server.Close()
		n.CLI("acl", "set", "*", "allow both open/#")
		service := keys{
			"url": server.URL + "/login", "token_file": c.file("token", "sesame\n"),
			"ca_file": c.file("ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))),
		}
		sources := keys{"order": []string{"http"}, "requests": requests, "http": service}
		c.setSources(sources)

		// All come at once, and ten of them with two more clients at other nodes.
		began := time.Now()
		inParallel(users+20, users+20, func(i int) {
			at, name := c.Nodes[i%3], fmt.Sprint("user", max(i-20, i/3))
			if _, err := (login{at.Plain, nil, name, "pw-" + name}).insist(t, clean("")); err != nil {
				t.Error(err)
			}
		})
		took := time.Since(began)
		n.as("user1").must(t, clean("")).mayPublish(map[string]bool{"home/user1/a": true, "home/user2/a": false})
		n.as(user).hears(t, badLogin) // the cluster's own, whom the service would accept
		t.Logf("%d users are in after %v: %d requests, %d at a time", users, took, s.asked.Load(), s.most.Load())
		if int(s.asked.Load()) > users || s.most.Load() > 3*requests {
			t.Error("the service was asked too much")
		}

		s.changed.Store("user2", "new")
		login{n.TLS, c.ClientTLS, "user2", "new"}.hears(t, 0)
		n.as("user2").hears(t, 0) // a yes to the new password does not withdraw the old one
		s.changed.Store("user3", "gone")
		stays := n.as("user3").must(t, clean(""))
		sources["remember"] = "1ms"
		c.setSources(sources)
		_, _, _ = n.as("user3").connect(t, clean("")) // it is refused, or sent away when the answer is there
		if _, err := stays.AwaitClose(patience); err != nil {
			t.Errorf("a user whom the service no longer knows stays: %v", err)
		}
		n.as("user3").hears(t, badLogin)
		n.as("user2").hears(t, badLogin) // now that the service is asked again
		login{n.TLS, c.ClientTLS, "user2", "new"}.hears(t, 0)

		service["url"], service["superuser_url"], service["acl_url"] = server.URL+"/user", server.URL+"/superuser", server.URL+"/acl"
		service["go_auth"], service["form"], service["acl_filters"] = "status", true, []string{"home/%u/#", "news/#"}
		c.setSources(sources)
		anna := n.as("anna").must(t, clean(""))
		anna.mayPublish(map[string]bool{"home/anna/a": true, "home/root/a": false, "news/a": false})
		anna.Sub(rawmqtt.Sub("news/#", 1))
		n.as("root").must(t, clean("")).Pub("news/a", 1, false, "hello")
		anna.wants("news/a=hello")
		c.setSources(keys{})
		n.as("anna").hears(t, badLogin)
	})
}
