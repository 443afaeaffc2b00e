//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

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
		c := NewCluster(t, Options{Flags: cheap})
		n := c.Followers()[0]
		n.Stop()
		api := freeAddress(t)
		n.Env = []string{"MQCLUSTER_API_LISTEN=" + api}
		n.Start()
		n.Env = nil
		c.WaitWhole()
		remote := func(role string, args ...string) (string, error) {
			token := c.file(role, n.CLI("api-token", "create", "--name", role, "--role", role, "--quiet"))
			return commandBoth(t, append(args, "--api", "https://"+api, "--ca-file", n.path("tls", "ca.crt"), "--token-file", token)...)
		}
		c.file("dev.password", "first-secret\r\n")
		text := fmt.Sprintf(plantFile, freeAddress(t))
		file := c.file("plant.yaml", text)
		for role, args := range map[string][]string{"viewer": {"export"}, "operator": {"apply", "-f", file, "--dry-run"}} {
			_, err := remote(role, args...)
			says(t, fmt.Sprint(err), "has the role "+role)
		}
		out, err := remote("admin", "apply", "-f", file)
		c.must(err)
		says(t, out, "+ user dev2", "6 added")
		audit := n.CLI("audit", "list", "--operation", "apply", "-o", "json")
		says(t, audit, "token admin", `"subject": "plant"`, "add user dev1")

		exported := n.CLI("export")
		says(t, c.Leader().CLI("apply", "-f", file, "--prune"), "no changes")
		out, err = n.TryCLI(exported, "apply", "-f", "-")
		c.must(err)
		says(t, out, "no changes")
		if again := n.CLI("audit", "list", "--operation", "apply", "-o", "json"); again != audit || strings.Contains(exported+audit, "first-secret") {
			t.Errorf("the audit log went from\n%s\nto\n%s\nand the export is\n%s", audit, again, exported)
		}

		var clients []*Client
		for i, node := range c.Nodes {
			name := fmt.Sprint("dev", i+1)
			clients = append(clients, login{node.TLS, c.ClientTLS, name, "first-secret"}.must(t, clean(name+"-client")))
		}
		clients[0].Sub(rawmqtt.Sub("plant/#", 1))
		c.file("other.password", "second-secret")
		next := c.file("next.yaml", strings.NewReplacer(
			"    - allow both", "    - deny both plant/closed/#\n    - allow both",
			"dev2: {password_file: dev", "dev2: {password_file: other", "  dev3: {password_file: dev.password}\n", "",
		).Replace(text))
		says(t, n.CLI("apply", "-f", next, "--prune", "--dry-run"), "would lose access: 3", "- user dev3",
			fmt.Sprintf("dev1-client (user dev1, node %s): can no longer publish to plant/closed/#; can no longer subscribe to plant/closed/#", c.Nodes[0].ID),
			fmt.Sprintf("dev2-client (user dev2, node %s): disconnected, because the password has been changed", c.Nodes[1].ID),
			fmt.Sprintf("dev3-client (user dev3, node %s): disconnected, because the user is removed", c.Nodes[2].ID))
		_, err = n.TryCLI("users:\n  new: {}\n  a: {role: x}\n  b: {expires: soon}\n", "apply", "-f", "-")
		says(t, fmt.Sprint(err), "standard input:3: unknown key", "standard input:4: the expiry")
		if diff := cmp.Diff(exported, c.Leader().CLI("export")); diff != "" {
			t.Errorf("a dry run or a bad file changed the cluster:\n%s", diff)
		}

		v := newVault(t)
		backup, _ := v.take(c.Leader(), "plant.mqb", "--ca-key")
		says(t, n.CLI("apply", "-f", next, "--prune"), "0 added, 2 changed, 1 removed")
		clients[0].mayPublish(map[string]bool{"plant/open": true, "plant/closed/x": false})
		n.CLI("verify")
		restored := v.restore(backup).Nodes[0]
		says(t, restored.CLI("apply", "-f", next, "--prune"), "0 added, 2 changed, 1 removed")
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
		c := NewCluster(t, Options{Flags: append([]string{"--apply.file", filepath.Join(dir, "apply.yaml")}, cheap...)})
		n := c.Followers()[0]
		until := func(is bool, text string, args ...string) {
			t.Helper()
			var out string
			await(t, patience, func() bool {
				out, _ = n.TryCLI("", append(args, "-o", "json")...)
				return out != "" && strings.Contains(out, text) == is
			}, func() string { return fmt.Sprintf("%q should be in this: %t\n%s", text, is, out) })
		}
		until(true, "goes", "user", "list")
		write("password", "second")
		until(true, "change user stays", "audit", "list")
		login{n.TLS, c.ClientTLS, "stays", "second"}.must(t, clean("device"))

		write("apply.yaml", "users:\n  stays:\n")
		until(true, "apply_failed", "status")
		says(t, n.CLI("status"), "apply.yaml:2")
		says(t, n.CLI("user", "list"), "goes")
		leader := c.Leader()
		says(t, leader.CLI("health"), "ready")
		leader.refusesCLI([]string{"health", "--strict"}, "apply_failed")
		if got := leader.Metric("mqcluster_apply_file_failed"); got != 1 {
			t.Errorf("the metric is %v during the failure", got)
		}
		write("apply.yaml", file)
		until(false, "apply_failed", "status")
		says(t, leader.CLI("health", "--strict"), "ready")
		if got := leader.Metric("mqcluster_apply_file_failed"); got != 0 {
			t.Errorf("the metric is %v after the repair", got)
		}
		until(false, "goes", "user", "list")

		n.CLI("user", "roles", "stays", "by-hand")
		c.Leader().Stop()
		until(false, "by-hand", "user", "list")
		says(t, n.CLI("user", "list"), user)
	})
}
