//go:build linux

package operations

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestDoctor has a cluster that is well, and then breaks one thing after the other.
func TestDoctor(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Nodes[0]
		well := n.Doctor()
		for _, f := range well {
			if f.State == "failure" {
				t.Errorf("of a cluster that is well: %+v", f)
			}
		}
		for _, check := range []string{"secrets", "certificate", "chain", "names", "disk", "quorum", "ready", "members", "versions", "ports", "clock", "files", "listener", "rights"} {
			ok := false
			for _, f := range well {
				ok = ok || f.Check == check && f.State != "failure"
			}
			if !ok {
				t.Errorf("nothing was said of %s: %+v", check, well)
			}
		}
		if !harness.HasFinding(well, "warning", "ca key", "not encrypted") || !harness.HasFinding(well, "warning", "config", "not encrypted") {
			t.Errorf("a key and a listener in clear text are no warning: %+v", well)
		}

		n.CLI("acl", "set", "user:nobody-there", "allow both #")
		if all := n.Doctor(); !harness.HasFinding(all, "warning", "rights", `user "nobody-there"`) {
			t.Errorf("rules of a user who does not exist: %+v", all)
		}
		key := n.Path("tls", "node.key")
		setup.Must(t, os.Chmod(key, 0o644))
		if all := n.Doctor(); !harness.HasFinding(all, "failure", "secrets", "is accessible to other users (mode 0644)") {
			t.Errorf("a key that others can read: %+v", all)
		}
		setup.Must(t, os.Chmod(key, 0o600))

		victim := c.Followers()[0]
		if victim == n {
			victim = c.Followers()[1]
		}
		victim.Kill()
		var all []harness.Finding
		harness.Await(t, harness.Patience, func() bool { all = n.Doctor(); return harness.HasFinding(all, "failure", "members", victim.ID) },
			func() string { return "a node that is down is not found" })
		if !harness.HasFinding(all, "failure", "ports", "mesh port of node "+victim.ID) || !harness.HasFinding(all, "ok", "quorum", "is the leader") {
			t.Errorf("with one node down: %+v", all)
		}
		for _, other := range c.Nodes {
			if other != n && other.Running() {
				other.Kill()
			}
		}
		harness.Await(t, harness.Patience, func() bool {
			all = n.Doctor()
			return harness.HasFinding(all, "failure", "quorum", "no messages are acknowledged")
		},
			func() string { return "a lost majority is not found" })
		n.Kill()
		if all := n.Doctor(); !harness.HasFinding(all, "failure", "node", "is not responding") || !harness.HasFinding(all, "ok", "certificate", "valid until") {
			t.Errorf("of a node that does not run: %+v", all)
		}
		out, err := harness.Command(t, "", "doctor", "--connect", n.TLS, "--timeout", (2 * time.Second).String())
		if err == nil || !strings.Contains(out, "nothing is listening on "+n.TLS) {
			t.Errorf("doctor --connect: %v %s", err, out)
		}
	})
}
