package mtls

import (
	"crypto/x509"
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestCRLAppliesToOpenConnections(t *testing.T) {
	dir, cfg, ca, device := opensslFiles(t)
	chain := []*x509.Certificate{must(x509.ParseCertificate(device.Certificate[0]))}
	if must(OpenListener(cfg, nil)).IsRevokedByCRL(chain) {
		t.Error("revoked without a CRL")
	}
	reloads := 0
	cfg.CRLFile, cfg.OnReload = fixture(t, dir, "none-revoked.crl"), func() { reloads++ }
	l := must(OpenListener(cfg, nil))
	replace := func(data []byte) error {
		require.NoError(t, os.WriteFile(cfg.CRLFile, data, 0o600))
		return l.Reload()
	}
	expire := func() { l.state.Load().files.crls.lists[0].nextUpdate = time.Now().Add(-time.Hour) }

	expire()
	if l.IsRevokedByCRL(chain) {
		t.Error("revoked by a CRL that has expired in use")
	}
	for _, bad := range [][]byte{[]byte("damaged"), must(os.ReadFile(fixture(t, dir, "outdated.crl")))} {
		if err := replace(bad); err == nil || l.IsRevokedByCRL(chain) || reloads != 1 {
			t.Errorf("after an unusable CRL: %v, revoked %t, %d reloads", err, l.IsRevokedByCRL(chain), reloads)
		}
	}
	if err := replace(must(os.ReadFile(fixture(t, dir, "device-revoked.crl")))); err != nil || reloads != 2 {
		t.Fatalf("%v, %d reloads", err, reloads)
	}
	expire()
	if !l.IsRevokedByCRL(chain) || !l.IsRevokedByCRL(append(chain, ca)) {
		t.Error("a listed certificate is not revoked")
	}
	namesake := *chain[0]
	namesake.RawIssuer = []byte("another CA")
	if l.IsRevokedByCRL([]*x509.Certificate{&namesake}) {
		t.Error("the same serial number of another CA is revoked")
	}
}
