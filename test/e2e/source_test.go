//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

func TestSourceLDAP(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	n, d := c.Nodes[0], startSlapd(t, c)
	n.CLI("acl", "set", "*", "allow both open/#")
	n.CLI("acl", "set", "role:site4", "allow publish site4/#")
	ldap := harness.Fields{
		"url": "ldaps://" + d.secure, "bind_dn": "cn=mqcluster," + harness.LDAPSuffix, "password_file": c.File("ldap.password", "secret\r\n"),
		"base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups,
	}
	sources := harness.Fields{"ldap": ldap}
	c.SetSources(sources)
	text, err := harness.CommandBoth(t, "source", "test", "--data-dir", n.Dir)
	harness.Says(t, fmt.Sprint(text, err), "exit status 1", "certificate")

	ldap["ca_file"] = d.ca
	c.SetSources(sources)
	pw := c.File("pw", "pw-user4711")
	harness.Says(t, n.CLI("source", "test", "user4711", "--password-file", pw), `["team47" "site4" "staff" "everybody"]`)
	text, _ = harness.CommandBoth(t, "doctor", "--connect", n.TLS, "--cafile", d.ca, "-u", "user4711", "--password-file", pw, "--data-dir", n.Dir)
	harness.Says(t, text, "would accept")
	n.As("user4711").Hears(t, harness.BadLogin)

	sources["order"] = []string{"ldap"}
	c.SetSources(sources)
	for _, wrong := range [][2]string{{"user1", "pw-user2"}, {"user1", ""}, {"user1@other.example", "pw-user1"}, {"user9999*", "pw-user9999"}} {
		harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: wrong[0], Pass: wrong[1]}.Hears(t, harness.BadLogin)
	}
	n.As("user4711").Must(t, harness.Clean("a")).MayPublish(map[string]bool{"site4/a": true, "site5/a": false})
	harness.Says(t, n.CLI("user", "show", "user4711"), "ldap", "site4")
	harness.Says(t, n.CLI("acl", "explain", "user4711", "publish", "site4/a"), "ldap", "site4")
	harness.Says(t, n.CLI("audit", "list", "-o", "wide"), "source ldap", "user4711")

	// StartTLS, and no account. Every login from here on is due to be asked about.
	ldap["url"], ldap["bind_dn"], ldap["password_file"], sources["remember"] = "ldap://"+d.plain, "uid=%u,"+harness.LDAPPeople, "", "1ms"
	c.SetSources(sources)
	n.As("user4000").Must(t, harness.Clean("b")).MayPublish(map[string]bool{"site4/a": true})
	timeUsers(c, "up")
	for i, fault := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		_ = d.cmd.Process.Signal(fault)
		harness.AwaitStopped(t, d.cmd.Process.Pid)
		unknown := n.As(fmt.Sprint("user", i))
		var refused sync.WaitGroup
		refused.Go(func() {
			began := time.Now()
			if _, ack, err := unknown.Connect(t, harness.Clean("")); !errors.Is(err, io.EOF) {
				t.Errorf("an unknown user is answered %v, %v; want the end that makes it try again", ack, err)
			}
			t.Logf("%v: an unknown user is refused after %v", fault, time.Since(began))
		})
		timeUsers(c, fault.String())
		refused.Wait()
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.Alarms(t), "Authentication backend ldap") }, func() string { return "no alarm" })
		harness.Says(t, n.CLI("problems", "-o", "json"), "authentication backend ldap")
		d.kill()
		d.start()
		harness.Await(t, harness.Patience, func() bool { return !strings.Contains(n.Alarms(t), "Authentication backend ldap") }, func() string { return "the alarm stays" })
		if _, err := unknown.Insist(t, harness.Clean("")); err != nil {
			t.Error(err)
		}
	}
}

// timeUsers has a known user log in at all nodes while messages flow, and tells how long both take.
func timeUsers(c *harness.Cluster, source string) {
	c.T.Helper()
	from, to := harness.ConnectPublisher(c.T, c.Nodes[1].Plain), harness.ConnectSubscriber(c.T, c.Nodes[2].Plain, "open/t")
	defer to.Close()
	var logins, messages []time.Duration
	for i := range harness.Sized(3, 150) {
		logins = append(logins, c.Nodes[i%3].As("user4711").Hears(c.T, 0))
		for range 20 {
			began := time.Now()
			from.Pub("open/t", 1, false, "x")
			to.Messages(1, harness.Patience)
			messages = append(messages, time.Since(began))
		}
	}
	slices.Sort(logins)
	slices.Sort(messages)
	c.T.Logf("source %s: logins p50 %v, longest %v; messages p99 %v", source, logins[len(logins)/2], logins[len(logins)-1], messages[len(messages)*99/100])
}
