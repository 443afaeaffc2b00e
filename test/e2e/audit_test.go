//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestAclVersions goes back to what the rules were, on all nodes and for who is
// connected, and tests rules before they are set.
func TestAclVersions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Flags: cheap})
		n := c.Nodes[0]
		c.addUser("dev1", "secret")
		n.CLI("acl", "set", "*", "--clear")
		n.CLI("acl", "set", "user:dev1", "allow both plant/dev1/#")
		type version struct {
			Version uint64 `json:"version"`
			Actor   string `json:"actor"`
		}
		history := func(at *Node) (all []version) {
			t.Helper()
			setup.Must(t, json.Unmarshal([]byte(at.CLI("acl", "history", "-o", "json")), &all))
			return all
		}
		good := history(n)
		last := good[len(good)-1]
		if want := socketActor(t); !strings.HasPrefix(last.Actor, want) {
			t.Errorf("the newest version is of %q, want %s", last.Actor, want)
		}
		dir := c.files("acl")
		write := func(name, text string) string {
			path := filepath.Join(dir, name)
			setup.Must(t, os.WriteFile(path, []byte(text), 0o600))
			return path
		}
		cases := write("cases.yaml", `
- {subject: user:dev1, client: x, action: publish, topic: plant/dev1/t, expected: allow}
- {subject: user:dev1, client: x, action: subscribe, topic: plant/#, expected: deny}
- {subject: anonymous, action: publish, topic: plant/dev1/t, expected: deny}
- {subject: user:gw, action: publish, topic: hall/7/t, cert: {ou: "7"}, expected: deny}
`)
		if out, err := c.Nodes[1].TryCLI("", "acl", "test", cases); err != nil || !strings.Contains(out, "4 cases passed") {
			t.Errorf("the rules in force: %q %v", out, err)
		}
		rules := write("rules.yaml", "user:dev1: ['allow both plant/#']\n'*': ['allow publish hall/%{cert.ou}/#']\n")
		n.refusesCLI([]string{"acl", "test", cases, "--rules", rules}, "2 of 4 cases failed")
		cl := login{c.Nodes[2].TLS, c.ClientTLS, "dev1", "secret"}.must(t, clean("dev1"))
		may := func(want bool) {
			t.Helper()
			p, err := cl.PublishAcked(rawmqtt.Publish{Topic: "plant/dev1/t", QoS: 1, ID: cl.next(), Payload: []byte("x")})
			if err != nil || (p.Reason < 0x80) != want {
				t.Errorf("publish: %v %v, want allowed %v", p, err, want)
			}
		}
		may(true)
		n.CLI("acl", "set", "user:dev1", "deny both plant/dev1/#", "allow both x/%u")
		n.CLI("acl", "set", "role:r", "allow both y")
		may(false)
		out := c.Nodes[1].CLI("acl", "diff", fmt.Sprint(last.Version))
		for _, line := range []string{"user:dev1", "- allow both plant/dev1/#", "+ deny both plant/dev1/#", "+ allow both x/%u", "role:r", "+ allow both y"} {
			if !strings.Contains(out, line+"\n") {
				t.Errorf("the diff does not say %q:\n%s", line, out)
			}
		}
		c.Nodes[1].CLI("acl", "rollback", fmt.Sprint(last.Version))
		may(true)
		if out := n.CLI("acl", "get", "user:dev1"); strings.TrimSpace(out) != "allow both plant/dev1/#" {
			t.Errorf("the rules are %q", out)
		}
		if _, err := n.TryCLI("", "acl", "get", "role:r"); err == nil {
			t.Error("a subject that had no rules has some")
		}
		says(t, n.CLI("acl", "rollback", fmt.Sprint(last.Version)), "nothing to do")
		if _, err := n.TryCLI("", "acl", "rollback", "99999"); err == nil {
			t.Error("there is no such version")
		}
		for _, node := range c.Nodes {
			if got := len(history(node)); got != len(good)+3 {
				t.Errorf("%s has %d versions, want %d", node.ID, got, len(good)+3)
			}
		}
		says(t, n.CLI("acl", "explain", "dev1", "publish", "plant/dev1/t", "--client", "x"), "allowed: ", "rule 1 of user:dev1")
	})
}

// TestAudit: who changed what is on every node, outlives them, and has no secret.
func TestAudit(t *testing.T) {
	t.Parallel()
	sock := filepath.Join(t.TempDir(), "log")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: sock, Net: "unixgram"})
	setup.Must(t, err)
	defer l.Close()
	c := NewCluster(t, Options{Flags: append([]string{"--audit.syslog", "unix:" + sock}, cheap...)})
	n := c.Nodes[1]
	_, err = n.TryCLI("hush-hush\n", "user", "add", "dev1", "--stdin", "--role", "r")
	setup.Must(t, err)
	if _, err := n.TryCLI("hush-hush\n", "user", "add", "dev1", "--stdin"); err == nil {
		t.Error("the user was added twice")
	}
	n.CLI("acl", "set", "role:r", "allow publish a")
	n.CLI("drain", "--off")
	type record struct {
		Actor, Node, Operation, Subject, Detail, Refused string
	}
	list := func(at *Node, args ...string) (all []record) {
		t.Helper()
		out := at.CLI(append([]string{"audit", "list", "-o", "json"}, args...)...)
		if strings.Contains(out, "hush") {
			t.Errorf("a password is in the audit: %s", out)
		}
		setup.Must(t, json.Unmarshal([]byte(out), &all))
		return all
	}
	c.killAll()
	c.startAll()
	c.WaitWhole()
	who := socketActor(t)
	for _, node := range c.Nodes {
		all := list(node, "--actor", who, "--limit", "4")
		want := []record{
			{Operation: "drain", Detail: "off true, stop false"}, {Operation: "acl/set", Subject: "role:r", Detail: "1 rules: allow publish a"},
			{Operation: "user/add", Subject: "dev1", Detail: "password, roles ", Refused: `user "dev1" exists already`},
			{Operation: "user/add", Subject: "dev1", Detail: "password, roles r"},
		}
		for i := range want {
			if i >= len(all) {
				t.Fatalf("%s has %v", node.ID, all)
			}
			if !strings.HasPrefix(all[i].Actor, who) || all[i].Node != n.ID {
				t.Errorf("%s has %+v", node.ID, all[i])
			}
			if all[i].Actor, all[i].Node = "", ""; all[i] != want[i] {
				t.Errorf("%s has %+v, want %+v", node.ID, all[i], want[i])
			}
		}
		if got := list(node, "--refused"); len(got) != 1 {
			t.Errorf("%d refusals: %v", len(got), got)
		}
		if got := list(node, "--operation", "join"); len(got) != 2 || !strings.HasPrefix(got[0].Actor, "token ") {
			t.Errorf("joins: %v", got)
		}
		if got := list(node, "--subject", "role:", "--since", "1h"); len(got) != 1 {
			t.Errorf("about roles: %v", got)
		}
	}
	var lines []string
	buf := make([]byte, 4096)
	for {
		setup.Must(t, l.SetReadDeadline(time.Now().Add(500*time.Millisecond)))
		k, err := l.Read(buf)
		if err != nil {
			break
		}
		lines = append(lines, string(buf[:k]))
	}
	text := strings.Join(lines, "\n")
	if !strings.Contains(text, `operation="user/add" subject="dev1"`) || !strings.Contains(text, "<108>") || strings.Contains(text, "hush") {
		t.Errorf("syslog has:\n%s", text)
	}
}

// TestAuditRefusedJoin: a machine that wants the name or the place of a node that is
// there does not get it, and the audit does not say that it has joined.
func TestAuditRefusedJoin(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		there := c.Nodes[0]
		before := there.CLI("audit", "list", "--operation", "join", "-o", "json")
		join := func(dir, token string, args ...string) {
			t.Helper()
			n := c.outsider(dir)
			n.rename(there.ID)
			args = append([]string{"join", there.Advertise, "--token", token}, args...)
			if _, err := command(t, "", append(args, n.flags(nil)...)...); err == nil {
				t.Error("the node got in")
			}
		}
		if strings.TrimSpace(before) != "[]" {
			t.Fatalf("joins of a cluster that nobody has joined: %s", before)
		}
		secret := strings.Split(c.Token, ".")
		secret[2] = strings.Repeat("A", len(secret[2]))
		join("name", c.Token)
		join("place", c.Token, "--replace", there.ID)
		join("token", strings.Join(secret, "."))
		var all []struct{ Actor, Subject, Refused string }
		setup.Must(t, json.Unmarshal([]byte(there.CLI("audit", "list", "--operation", "join", "-o", "json")), &all))
		for _, r := range all {
			if r.Refused == "" || r.Subject != there.ID || !strings.HasPrefix(r.Actor, "token ") {
				t.Errorf("the audit has %+v", r)
			}
		}
		if len(all) != 3 {
			t.Errorf("the audit has %d refused joins, want 3: %v", len(all), all)
		}
	})
}
