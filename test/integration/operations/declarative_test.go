//go:build linux

package operations

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const plantFile = `owner: plant
settings:
  queue.max_age: 168h
acls:
  role:sensors:
    - allow both plant/#
    - "deny both #"
users:
  dev1: {password_file: dev.password, roles: [sensors]}
  dev2: {password_file: dev.password, roles: [sensors], limits: {connections: 5}}
  dev3: {password_file: dev.password}
connectors:
  hook:
    from: [unused/#]
    webhook: {url: "http://%s", token_file: dev.password}
`

// TestExportAndApply follows a file through a cluster, its API, and a restored backup.
func TestExportAndApply(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		n := c.Followers()[0]
		n.Stop()
		api := harness.FreeAddress(t)
		n.Env = []string{"MQCLUSTER_API_LISTEN=" + api}
		n.Start()
		n.Env = nil
		c.WaitWhole()
		remote := func(role string, args ...string) (string, error) {
			token := c.File(role, n.CLI("api-token", "create", "--name", role, "--role", role, "--quiet"))
			return harness.CommandBoth(t, append(args, "--api", "https://"+api, "--ca-file", n.Path("tls", "ca.crt"), "--token-file", token)...)
		}
		c.File("dev.password", "first-secret\r\n")
		text := fmt.Sprintf(plantFile, harness.FreeAddress(t))
		file := c.File("plant.yaml", text)
		for role, args := range map[string][]string{"viewer": {"export"}, "operator": {"apply", "-f", file, "--dry-run"}} {
			_, err := remote(role, args...)
			harness.Says(t, fmt.Sprint(err), "has the role "+role)
		}
		out, err := remote("admin", "apply", "-f", file)
		c.Must(err)
		harness.Says(t, out, "+ user dev2", "6 added")
		audit := n.CLI("audit", "list", "--operation", "apply", "-o", "json")
		harness.Says(t, audit, "token admin", `"subject": "plant"`, "add user dev1")

		exported := n.CLI("export")
		harness.Says(t, c.Leader().CLI("apply", "-f", file, "--prune"), "no changes")
		out, err = n.TryCLI(exported, "apply", "-f", "-")
		c.Must(err)
		harness.Says(t, out, "no changes")
		if again := n.CLI("audit", "list", "--operation", "apply", "-o", "json"); again != audit || strings.Contains(exported+audit, "first-secret") {
			t.Errorf("the audit log went from\n%s\nto\n%s\nand the export is\n%s", audit, again, exported)
		}

		var clients []*harness.Client
		for i, node := range c.Nodes {
			name := fmt.Sprint("dev", i+1)
			clients = append(clients, harness.Login{Address: node.TLS, TLS: c.ClientTLS, User: name, Pass: "first-secret"}.Must(t, harness.Clean(name+"-client")))
		}
		clients[0].Sub(rawmqtt.Sub("plant/#", 1))
		c.File("other.password", "second-secret")
		next := c.File("next.yaml", strings.NewReplacer(
			"    - allow both", "    - deny both plant/closed/#\n    - allow both",
			"dev2: {password_file: dev", "dev2: {password_file: other", "  dev3: {password_file: dev.password}\n", "",
		).Replace(text))
		harness.Says(t, n.CLI("apply", "-f", next, "--prune", "--dry-run"), "would lose access: 3", "- user dev3",
			fmt.Sprintf("dev1-client (user dev1, node %s): can no longer publish to plant/closed/#; can no longer subscribe to plant/closed/#", c.Nodes[0].ID),
			fmt.Sprintf("dev2-client (user dev2, node %s): disconnected, because the password has been changed", c.Nodes[1].ID),
			fmt.Sprintf("dev3-client (user dev3, node %s): disconnected, because the user is removed", c.Nodes[2].ID))
		_, err = n.TryCLI("users:\n  new: {}\n  a: {role: x}\n  b: {expires: soon}\n", "apply", "-f", "-")
		harness.Says(t, fmt.Sprint(err), "standard input:3: unknown key", "standard input:4: the expiry")
		if diff := cmp.Diff(exported, c.Leader().CLI("export")); diff != "" {
			t.Errorf("a dry run or a bad file changed the cluster:\n%s", diff)
		}

		v := harness.NewVault(t)
		backup, _ := v.Take(c.Leader(), "plant.mqb", "--ca-key")
		harness.Says(t, n.CLI("apply", "-f", next, "--prune"), "0 added, 2 changed, 1 removed")
		clients[0].MayPublish(map[string]bool{"plant/open": true, "plant/closed/x": false})
		n.CLI("verify")
		restored := v.Restore(backup).Nodes[0]
		harness.Says(t, restored.CLI("apply", "-f", next, "--prune"), "0 added, 2 changed, 1 removed")
		if diff := cmp.Diff(n.CLI("export"), restored.CLI("export")); diff != "" {
			t.Errorf("the restored cluster differs:\n%s", diff)
		}
	})
}

// TestApplyFile: the leader follows its file and the secrets in it, and raises an alarm for a bad one.
func TestApplyFile(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		write := func(name, text string) {
			path := filepath.Join(dir, name)
			setup.Must(t, os.WriteFile(path+".new", []byte(text), 0o600))
			setup.Must(t, os.Rename(path+".new", path))
		}
		const file = "users:\n  stays: {password_file: password}\n"
		write("password", "first")
		write("apply.yaml", file+"  goes: {}\n")
		c := harness.NewCluster(t, harness.Options{Flags: append([]string{"--apply.file", filepath.Join(dir, "apply.yaml")}, harness.CheapHashes...)})
		n := c.Followers()[0]
		until := func(is bool, text string, args ...string) {
			t.Helper()
			var out string
			harness.Await(t, harness.Patience, func() bool {
				out, _ = n.TryCLI("", append(args, "-o", "json")...)
				return out != "" && strings.Contains(out, text) == is
			}, func() string { return fmt.Sprintf("%q should be in this: %t\n%s", text, is, out) })
		}
		until(true, "goes", "user", "list")
		write("password", "second")
		until(true, "change user stays", "audit", "list")
		harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: "stays", Pass: "second"}.Must(t, harness.Clean("device"))

		write("apply.yaml", "users:\n  stays:\n")
		until(true, "apply_failed", "status")
		harness.Says(t, n.CLI("status"), "apply.yaml:2")
		harness.Says(t, n.CLI("user", "list"), "goes")
		leader := c.Leader()
		harness.Says(t, leader.CLI("health"), "ready")
		leader.RefusesCLI([]string{"health", "--strict"}, "apply_failed")
		if got := leader.Metric("mqcluster_apply_file_failed"); got != 1 {
			t.Errorf("the metric is %v during the failure", got)
		}
		write("apply.yaml", file)
		until(false, "apply_failed", "status")
		harness.Says(t, leader.CLI("health", "--strict"), "ready")
		if got := leader.Metric("mqcluster_apply_file_failed"); got != 0 {
			t.Errorf("the metric is %v after the repair", got)
		}
		until(false, "goes", "user", "list")

		n.CLI("user", "roles", "stays", "by-hand")
		c.Leader().Stop()
		until(false, "by-hand", "user", "list")
		harness.Says(t, n.CLI("user", "list"), harness.User)
	})
}
