package testcert

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Site is a site's own CA, with a server certificate for 127.0.0.1 and the files that a listener needs.
type Site struct {
	CA                        tls.Certificate
	CAFile, CertFile, KeyFile string
}

// NewSite creates a CA and a server certificate, which are valid for a year.
func NewSite(t testing.TB) Site {
	t.Helper()
	dir, start := t.TempDir(), time.Now().Add(-time.Hour)
	s := Site{CAFile: filepath.Join(dir, "site.crt"), CertFile: filepath.Join(dir, "server.crt"), KeyFile: filepath.Join(dir, "server.key")}
	s.CA = Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: "Site CA"}, NotBefore: start, NotAfter: start.AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, nil)
	ca, _ := PEM(t, s.CA)
	cert, key := PEM(t, Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: "server"}, NotBefore: start, NotAfter: start.AddDate(1, 0, 0), IPAddresses: []net.IP{{127, 0, 0, 1}},
	}, &s.CA))
	if err := errors.Join(os.WriteFile(s.CAFile, ca, 0o600), os.WriteFile(s.CertFile, cert, 0o600), os.WriteFile(s.KeyFile, key, 0o600)); err != nil {
		t.Fatal(err)
	}
	return s
}

// Listener returns the one-line form of a listener named site, which requires a certificate of the CA.
func (s Site) Listener(address string) string {
	return fmt.Sprintf("tls,name=site,address=%s,cert_file=%s,key_file=%s,client_ca_file=%s,require_client_cert=true", address, s.CertFile, s.KeyFile, s.CAFile)
}

// Device returns the settings of a client whose certificate is a year old, and is valid for so many more days.
func (s Site) Device(t testing.TB, name string, days int) *tls.Config {
	t.Helper()
	now := time.Now()
	pair := Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: now.AddDate(-1, 0, 0), NotAfter: now.AddDate(0, 0, days)}, &s.CA)
	return &tls.Config{RootCAs: Pool(s.CA), ServerName: "127.0.0.1", Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}
}
