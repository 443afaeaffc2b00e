package login

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
)

func TestCertificateUser(t *testing.T) {
	strict := &config.Listener{Identity: config.IdentityCN}
	open := &config.Listener{Identity: config.IdentityCN, AllowUnknown: true}
	ignoring := &config.Listener{Identity: config.IdentityCN, IgnoreUsername: true}
	for _, tt := range []struct {
		listener *config.Listener
		names    []string
		want     string // "" means an error
	}{
		{strict, []string{"a"}, "a"}, {strict, []string{"a", "b"}, ""},
		{open, []string{"a", "b"}, "a"}, {ignoring, []string{"a", "b"}, "a"},
		{open, nil, ""}, {open, []string{"", "b"}, ""}, {open, []string{"admin\x00.example.org"}, ""},
	} {
		cert := new(x509.Certificate)
		for _, name := range tt.names {
			cn := pkix.AttributeTypeAndValue{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: name}
			cert.Subject.Names = append(cert.Subject.Names, cn)
		}
		if got, err := CertificateUser(tt.listener, []*x509.Certificate{cert}); got != tt.want || (err == nil) != (got != "") {
			t.Errorf("%q on %s: got %q, %v; want %q", tt.names, config.FormatListener(*tt.listener), got, err, tt.want)
		}
	}
}

func TestAccessWithoutUser(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	f := factsOf(now, auth.User{Name: "off", Disabled: true}, auth.User{Name: "expired", Expires: now},
		auth.User{Name: "left", Source: auth.FromLDAP, Refusal: "the account is disabled"})
	for name, tt := range map[string]struct {
		change func(*connRecord)
		want   error
	}{
		"no user":                      {func(*connRecord) {}, nil},
		"another listener":             {func(p *connRecord) { p.listener = &config.Listener{} }, auth.ErrUnknownUser},
		"the API":                      {func(p *connRecord) { p.listener, p.byCertificate = nil, false }, auth.ErrUnknownUser},
		"a removed user's password":    {func(p *connRecord) { p.byCertificate, p.passwordID = false, 5 }, auth.ErrUnknownUser},
		"a disabled user":              {func(p *connRecord) { p.user = "off" }, auth.ErrDisabled},
		"an expired user":              {func(p *connRecord) { p.user = "expired" }, auth.ErrExpired},
		"a user its directory refuses": {func(p *connRecord) { p.user = "left" }, auth.ErrSource},
		"a banned name":                {func(p *connRecord) { p.user = "Bea" }, auth.ErrBanned},
		"a banned client ID":           {func(p *connRecord) { p.client = "banned" }, auth.ErrBanned},
		"a revoked certificate":        {func(p *connRecord) { p.serial = "revoked" }, errCertRevoked},
		"an expired certificate":       {func(p *connRecord) { p.cert.NotAfter = now.Add(-time.Second) }, errCertExpired},
	} {
		p := &connRecord{
			listener: &config.Listener{AllowUnknown: true}, cert: &x509.Certificate{NotAfter: now.Add(time.Hour)},
			authResult: authResult{user: "door", byCertificate: true},
		}
		tt.change(p)
		if until, err := f.checkAccess(p); !errors.Is(err, tt.want) || err == nil && !until.Equal(p.cert.NotAfter) {
			t.Errorf("%s: until %v, %v; want %v", name, until, err, tt.want)
		}
	}
}
