//go:build linux

package operations

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestDriftExitCode: a dry run names rules and a member of a role that were added by hand.
func TestDriftExitCode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: harness.CheapHashes})
		n := c.Nodes[0]
		file := c.File("plant.yaml", "owner: plant\nadopt_unowned: true\n"+n.CLI("export"))
		n.CLI("apply", "-f", file, "--prune")
		n.CLI("apply", "-f", file, "--prune", "--dry-run", "--exit-code")

		file = c.File("sensors.yaml", "owner: sensors\nacls: {role:sensors: [allow publish s]}\nusers: {dev1: {roles: [sensors]}}\n")
		n.CLI("apply", "-f", file, "--prune")
		n.CLI("acl", "set", "user:dev1", "allow both #")
		n.CLI("user", "add", "stranger", "--no-password", "--role", "sensors")
		harness.Says(t, n.CLI("apply", "-f", file, "--prune", "--dry-run"), "acl user:dev1", "user stranger")
		out, err := n.TryCLI("", "apply", "-f", file, "--dry-run", "--exit-code", "-o", "json")
		if exit, ok := errors.AsType[inprocess.ExitError](err); !ok || exit.ExitCode() != 3 {
			t.Errorf("want exit code 3, got %v", err)
		}
		harness.Says(t, out, `"found": true`, `"unlisted_count": 2`, `"reason": "rules"`, `"reason": "role"`)
	})
}

// TestOlderApplyFileRevokesNothing: the leader's successor holds its older copy back, and says so.
func TestOlderApplyFileRevokesNothing(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, dir := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes}), t.TempDir()
		write := func(n *harness.Node, users string) {
			path := filepath.Join(dir, n.ID)
			c.Must(os.WriteFile(path+".new", fmt.Appendf(nil, "users: {%s}", users), 0o600))
			c.Must(os.Rename(path+".new", path))
		}
		until := func(is bool, text string, args ...string) {
			t.Helper()
			var out string
			harness.Await(t, harness.Patience, func() bool {
				out, _ = c.Running()[0].TryCLI("", append(args, "-o", "json")...)
				return out != "" && strings.Contains(out, text) == is
			}, func() string { return fmt.Sprintf("%q should be in this: %t\n%s", text, is, out) })
		}
		for _, n := range c.Nodes {
			n.Kill()
			write(n, "dev1: {}")
			n.Env = []string{"MQCLUSTER_APPLY_FILE=" + filepath.Join(dir, n.ID)}
		}
		c.StartAll()
		c.WaitWhole()
		until(true, "dev1", "user", "list")
		first := c.Leader()
		write(first, "dev1: {}, dev2: {}")
		until(true, "dev2", "user", "list")
		first.CLI("cert", "issue", "dev2", "--dir", t.TempDir())
		first.Stop()
		until(true, "may be older than those in effect", "status")
		harness.Says(t, c.Running()[0].CLI("user", "list"), "dev2")

		for _, n := range c.Nodes {
			write(n, "dev1: {}, dev2: {}, dev3: {}")
		}
		first.Start()
		until(true, "dev3", "user", "list")
		until(false, "apply_failed", "status")
		if out := c.Leader().CLI("cert", "list"); !strings.Contains(out, "valid") || strings.Contains(out, "revoked") {
			t.Errorf("the certificate of dev2 is no longer valid:\n%s", out)
		}
		c.WaitWhole()
		c.Leader().CLI("verify")
	})
}
