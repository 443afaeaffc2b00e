//go:build linux

package e2e

import (
	"encoding/json"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestAudit: who changed what is on every node, outlives them, and has no secret.
func TestAudit(t *testing.T) {
	t.Parallel()
	sock := filepath.Join(t.TempDir(), "log")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: sock, Net: "unixgram"})
	setup.Must(t, err)
	defer l.Close()
	c := harness.NewCluster(t, harness.Options{Flags: append([]string{"--audit.syslog", "unix:" + sock}, harness.CheapHashes...)})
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
	list := func(at *harness.Node, args ...string) (all []record) {
		t.Helper()
		out := at.CLI(append([]string{"audit", "list", "-o", "json"}, args...)...)
		if strings.Contains(out, "hush") {
			t.Errorf("a password is in the audit: %s", out)
		}
		setup.Must(t, json.Unmarshal([]byte(out), &all))
		return all
	}
	c.KillAll()
	c.StartAll()
	c.WaitWhole()
	who := harness.SocketActor(t)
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
