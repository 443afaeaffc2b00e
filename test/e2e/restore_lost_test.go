//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func certificatesOnly(n *Node) []string {
	return []string{"--drain.delay", "0s", "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
}

// TestCertificatesIssuedAfterTheBackup: the restored cluster has no record of them. They work, are
// recorded when they are used, and each way to revoke them takes effect.
func TestCertificatesIssuedAfterTheBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old := newUntouched(t, 1, certificatesOnly)
		n, v, dir := old.Nodes[0], newVault(t), t.TempDir()
		names := []string{"by-name", "by-serial", "removed", "connected"}
		for _, name := range names {
			n.CLI("user", "add", name, "--no-password")
		}
		n.CLI("acl", "set", "*", "allow both a")
		path, taken := v.take(n, "b.mqb", "--ca-key")
		pairs := map[string]tls.Certificate{}
		issue := func(name string) {
			n.CLI("cert", "issue", name, "--dir", dir, "--force")
			_, _, pairs[name] = old.loadCertificate(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
		}
		n.CLI("user", "add", "lost", "--no-password")
		names = append(names, "lost")
		for _, name := range names {
			issue(name)
		}
		n.CLI("acl", "set", "*", "allow both b")
		lostVersion := newestACLVersion(t, n)
		n.Kill()

		c := emptyCluster(t, Options{})
		n = c.add()
		out, err := command(t, "", append([]string{"restore", path, "--key-file", v.key}, n.bare(certificatesOnly(n)...)...)...)
		if err != nil {
			t.Fatalf("restore: %v\n%s", err, out)
		}
		says(t, out, "Repeat later revocations", "API tokens")
		n.Restart()
		c.trust()
		as := func(name string) login {
			settings := c.ClientTLS.Clone()
			settings.Certificates = []tls.Certificate{pairs[name]}
			return login{address: n.TLS, tls: settings}
		}
		serial := func(name string) string { return pairs[name].Leaf.SerialNumber.Text(16) }

		device := as("connected").must(t, clean("connected"))
		await(t, patience, func() bool { return strings.Contains(n.CLI("cert", "list"), serial("connected")) },
			func() string { return "the certificate was not recorded" })
		says(t, n.CLI("cert", "revoke", serial("connected")), "is revoked")
		if _, err := device.AwaitClose(patience); err != nil {
			t.Errorf("the client stays connected: %v", err)
		}

		says(t, n.CLI("cert", "revoke", "--user", "by-name"), "all certificates that the cluster's CA issued to by-name are revoked")
		out, err = commandBoth(t, "cert", "renew", "by-name", "--dir", dir, "--data-dir", n.Dir)
		c.must(err)
		says(t, out, "not due", "did not check whether it was revoked")
		_, err = n.TryCLI("", "cert", "renew", "by-name", "--dir", dir, "--force")
		says(t, fmt.Sprint(err), "add --new-key")
		says(t, n.CLI("cert", "revoke", strings.ToUpper(serial("by-serial"))), "no certificate with serial number")
		_, err = n.TryCLI("", "cert", "revoke", serial("by-serial")[:8])
		says(t, fmt.Sprint(err), "there is no certificate")
		for _, name := range []string{"removed", "lost"} {
			n.CLI("user", "rm", name)
			n.CLI("user", "add", name, "--no-password")
		}
		for _, name := range names {
			if _, ack, err := as(name).connect(t, clean(name)); err == nil && ack.Reason == 0 {
				t.Errorf("the certificate of %s still works", name)
			}
			issue(name)
			as(name).must(t, clean(name))
		}

		says(t, n.CLI("alarm", "history"), "restored from a backup")
		if version, index := newestACLVersion(t, n), c.committedIndex(); version <= lostVersion || index < float64(taken.Index+1_000_000) {
			t.Errorf("ACL version %d after %d, log index %.0f after %d", version, lostVersion, index, taken.Index)
		}
		_, err = n.TryCLI("", "acl", "rollback", fmt.Sprint(lostVersion))
		says(t, fmt.Sprint(err), "lost in a restore")
		_, err = n.TryCLI("", "acl", "diff", fmt.Sprint(lostVersion))
		says(t, fmt.Sprint(err), "lost in a restore")
	})
}

func newestACLVersion(t *testing.T, n *Node) uint64 {
	t.Helper()
	var versions []struct{ Version uint64 }
	setup.Must(t, json.Unmarshal([]byte(n.CLI("acl", "history", "-o", "json")), &versions))
	var numbers []uint64
	for _, v := range versions {
		numbers = append(numbers, v.Version)
	}
	return slices.Max(numbers)
}

// With an older member, the commands say that certificates without a record stay valid. A recovery
// then removes that member, which raises the feature level.
func TestUnrecordedCertificatesWithAnOlderMember(t *testing.T) {
	t.Parallel()
	release := buildOf(t, thirdRelease)
	c, v := NewCluster(t, Options{Nodes: 1, Program: release}), newVault(t)
	c.Nodes[0].CLI("user", "add", "sensor", "--no-password")
	path, _ := v.take(c.Nodes[0], "b.mqb", "--ca-key")
	c.Nodes[0].Kill()

	c = emptyCluster(t, Options{})
	older := c.add()
	older.Program = release
	if out, err := older.command("", append([]string{"restore", path, "--key-file", v.key}, older.flags(nil)...)...); err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	older.Restart()
	n, serial := c.joinWith(), strings.Repeat("ab", 20)
	says(t, n.CLI("cert", "revoke", "--user", "sensor"), "the listed certificates")
	says(t, n.CLI("user", "rm", "sensor", "-o", "json"), "still work")
	_, err := n.TryCLI("", "cert", "revoke", serial)
	says(t, fmt.Sprint(err), "requires feature level 20")

	older.Kill()
	n.Kill()
	n.CLI("recover", "--yes")
	n.Restart()
	says(t, n.CLI("alarm", "history"), "recovered from")
	says(t, n.CLI("cert", "revoke", serial), "now blocked")
	says(t, n.CLI("cert", "list"), serial, "unknown")
}
