//go:build linux

package access

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestAclVersions goes back to what the rules were, on all nodes and for who is
// connected, and tests rules before they are set.
func TestAclVersions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		n := c.Nodes[0]
		c.AddUser("dev1", "secret")
		n.CLI("acl", "set", "*", "--clear")
		n.CLI("acl", "set", "user:dev1", "allow both plant/dev1/#")
		type version struct {
			Version uint64 `json:"version"`
			Actor   string `json:"actor"`
		}
		history := func(at *harness.Node) (all []version) {
			t.Helper()
			setup.Must(t, json.Unmarshal([]byte(at.CLI("acl", "history", "-o", "json")), &all))
			return all
		}
		good := history(n)
		last := good[len(good)-1]
		if want := harness.SocketActor(t); !strings.HasPrefix(last.Actor, want) {
			t.Errorf("the newest version is of %q, want %s", last.Actor, want)
		}
		dir := c.Files("acl")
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
		n.RefusesCLI([]string{"acl", "test", cases, "--rules", rules}, "2 of 4 cases failed")
		cl := harness.Login{Address: c.Nodes[2].TLS, TLS: c.ClientTLS, User: "dev1", Pass: "secret"}.Must(t, harness.Clean("dev1"))
		may := func(want bool) {
			t.Helper()
			p, err := cl.PublishAcked(rawmqtt.Publish{Topic: "plant/dev1/t", QoS: 1, ID: cl.Next(), Payload: []byte("x")})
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
		harness.Says(t, n.CLI("acl", "rollback", fmt.Sprint(last.Version)), "nothing to do")
		if _, err := n.TryCLI("", "acl", "rollback", "99999"); err == nil {
			t.Error("there is no such version")
		}
		for _, node := range c.Nodes {
			if got := len(history(node)); got != len(good)+3 {
				t.Errorf("%s has %d versions, want %d", node.ID, got, len(good)+3)
			}
		}
		harness.Says(t, n.CLI("acl", "explain", "dev1", "publish", "plant/dev1/t", "--client", "x"), "allowed: ", "rule 1 of user:dev1")
	})
}

// TestAuditRefusedJoin: a machine that wants the name or the place of a node that is
// there does not get it, and the audit does not say that it has joined.
func TestAuditRefusedJoin(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		there := c.Nodes[0]
		before := there.CLI("audit", "list", "--operation", "join", "-o", "json")
		join := func(dir, token string, args ...string) {
			t.Helper()
			n := c.Outsider(dir)
			n.Rename(there.ID)
			args = append([]string{"join", there.Advertise, "--token", token}, args...)
			if _, err := harness.Command(t, "", append(args, n.AllFlags(nil)...)...); err == nil {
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
