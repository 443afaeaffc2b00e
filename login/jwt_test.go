package login

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/mqcluster/mqcluster/auth"
)

func TestCertFields(t *testing.T) {
	c := &x509.Certificate{
		Subject:  pkix.Name{CommonName: "gw", Organization: []string{"A", "B"}, OrganizationalUnit: []string{"hall\xff"}},
		DNSNames: []string{"gw.example.org", "other"},
	}
	if diff := cmp.Diff(auth.CertFields{CN: "gw", O: "A", DNS: "gw.example.org"}, certFields(c)); diff != "" {
		t.Error(diff)
	}
	c.Subject.CommonName = strings.Repeat("x", 70_000)
	if f := certFields(c); f.CN != "" {
		t.Error("a name of 70 kB is used in rules")
	}
}
