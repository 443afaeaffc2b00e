package mtls

import (
	"crypto/x509"
	"os"
	"testing"
	"time"
)

func TestCRLOverdue(t *testing.T) {
	dir, cfg, _, _ := opensslFiles(t)
	if _, overdue := must(OpenListener(cfg, nil)).CRLOverdue(time.Now()); overdue {
		t.Error("a listener without a CRL has an overdue one")
	}
	cfg.CRLFile = fixture(t, dir, "none-revoked.crl")
	l, crl := must(OpenListener(cfg, nil)), must(x509.ParseRevocationList(derOf(must(os.ReadFile(cfg.CRLFile)))))
	percent := crl.NextUpdate.Sub(crl.ThisUpdate) / 100
	for used, want := range map[time.Duration]bool{0: false, 94: false, 96: true, 101: true} {
		until, overdue := l.CRLOverdue(crl.ThisUpdate.Add(used * percent))
		if overdue != want || overdue && !until.Equal(crl.NextUpdate) {
			t.Errorf("at %d%% of its validity: overdue %v, until %v", used, overdue, until)
		}
	}
}
