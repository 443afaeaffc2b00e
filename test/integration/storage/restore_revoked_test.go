//go:build linux

package storage

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// Removing a user revokes its certificates. A restore of that user says that its device is still locked out.
func TestRestoredUserWithRevokedCertificate(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewUntouched(t, 1, harness.CertificatesOnly)
		n, v := c.Nodes[0], harness.NewVault(t)
		n.CLI("tenant", "set", "acme")
		n.CLI("user", "add", "meter", "--no-password")
		n.CLI("user", "add", "acme.meter", "--no-password", "--tenant", "acme")
		n.CLI("user", "add", "never-issued", "--no-password")
		c.Trust()
		ofPark, _ := n.TenantCertificate("", "meter")
		ofTenant, _ := n.TenantCertificate("acme", "acme.meter")
		path, _ := v.Take(n, "b.mqb")
		for _, name := range []string{"meter", "acme.meter", "never-issued"} {
			harness.Says(t, n.CLI("user", "rm", name), "are revoked")
		}
		restore := func(args ...string) string {
			t.Helper()
			out, err := harness.CommandBoth(t, append([]string{"restore", path, "--key-file", v.Key, "--only", "users", "--data-dir", n.Dir}, args...)...)
			c.Must(err)
			return out
		}

		harness.Says(t, restore("--dry-run"), "would be restored: user meter (new), but its certificates stay revoked", "2 of these users")
		if out := restore("--user", "never-issued"); strings.Contains(out, "revoked") {
			t.Errorf("a user without a certificate draws a warning:\n%s", out)
		}
		harness.Says(t, restore("--tenant", "acme", "-o", "json"), `"certificates_revoked": true`, "1 of these users")
		harness.Says(t, restore(), "restored: user meter (new), but its certificates stay revoked", "mqcluster cert issue NAME --force --dir DIR")

		for name, device := range map[string]struct {
			tenant string
			old    *tls.Config
		}{"meter": {"", ofPark}, "acme.meter": {"acme", ofTenant}} {
			if _, ack, err := (harness.Login{Address: n.TLS, TLS: device.old}).Connect(t, harness.Clean(name)); err == nil && ack.Reason == 0 {
				t.Errorf("the revoked certificate of %s works again", name)
			}
			issued, _ := n.TenantCertificate(device.tenant, name)
			harness.Login{Address: n.TLS, TLS: issued}.Must(t, harness.Clean(name))
		}
	})
}
