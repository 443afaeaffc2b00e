//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// With an older member, the commands say that certificates without a record stay valid. A recovery
// then removes that member, which raises the feature level.
func TestUnrecordedCertificatesWithAnOlderMember(t *testing.T) {
	t.Parallel()
	release := buildOf(t, thirdRelease)
	c, v := harness.NewCluster(t, harness.Options{Nodes: 1, Program: release}), harness.NewVault(t)
	c.Nodes[0].CLI("user", "add", "sensor", "--no-password")
	path, _ := v.Take(c.Nodes[0], "b.mqb", "--ca-key")
	c.Nodes[0].Kill()

	c = harness.EmptyCluster(t, harness.Options{})
	older := c.Add()
	older.Program = release
	if out, err := older.Command("", append([]string{"restore", path, "--key-file", v.Key}, older.AllFlags(nil)...)...); err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	older.Restart()
	n, serial := c.JoinWith(), strings.Repeat("ab", 20)
	harness.Says(t, n.CLI("cert", "revoke", "--user", "sensor"), "the listed certificates")
	harness.Says(t, n.CLI("user", "rm", "sensor", "-o", "json"), "still work")
	_, err := n.TryCLI("", "cert", "revoke", serial)
	harness.Says(t, fmt.Sprint(err), "requires feature level 20")

	older.Kill()
	n.Kill()
	n.CLI("recover", "--yes")
	n.Restart()
	harness.Says(t, n.CLI("alarm", "history"), "recovered from")
	harness.Says(t, n.CLI("cert", "revoke", serial), "now blocked")
	harness.Says(t, n.CLI("cert", "list"), serial, "unknown")
}
