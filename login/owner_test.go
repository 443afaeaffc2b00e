package login

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func TestOwnerOfConn(t *testing.T) {
	users := []auth.User{{Name: "a", Tenant: "acme"}, {Name: "p"}}
	policy := auth.NewPolicy(1, slices.Values(users), nil).WithFormerUser("removed", "acme").
		WithTenants(map[string]auth.Tenant{"acme": {}, "late": {Suspended: true}, "gone": {Suspended: true, Removed: true}})
	for _, c := range []struct {
		user, listener, cert string
		token                *mechanism.Token
		noClaim              bool // auth.jwt.tenant_claim is not set
		want                 string
		err                  error
	}{
		{user: "a", want: "acme"}, {user: "p"}, {listener: "acme", want: "acme"}, {listener: "park"}, {},
		{user: "p", listener: "acme", err: auth.ErrTenant}, {user: "a", listener: "park", err: auth.ErrTenant},
		{user: "p", cert: "a", err: auth.ErrTenant}, {cert: "a", err: auth.ErrTenant}, {cert: "removed", err: auth.ErrTenant},
		{listener: "none", err: auth.ErrTenant}, {listener: "late", err: auth.ErrSuspended}, {listener: "gone", err: auth.ErrTenant},
		{user: "vanished", err: auth.ErrTenant},

		{user: "new", cert: "new"}, {user: "new", cert: "new", listener: "acme", err: auth.ErrTenant},
		{user: "removed", cert: "removed", err: auth.ErrTenant}, {user: "removed", cert: "removed", listener: "park", err: auth.ErrTenant},
		{user: "acme.new", cert: "acme.new", err: auth.ErrTenant}, {user: "gone.d", cert: "gone.d", err: auth.ErrTenant},

		{user: "new", token: &mechanism.Token{Tenant: "acme"}, want: "acme"},
		{user: "a", token: &mechanism.Token{TenantMissing: true}, want: "acme"},
		{user: "new", token: &mechanism.Token{TenantMissing: true}, err: auth.ErrTenant},
		{user: "a", token: &mechanism.Token{}, err: auth.ErrTenant}, {user: "removed", token: &mechanism.Token{}},
		{user: "new", token: &mechanism.Token{}, noClaim: true}, {user: "removed", token: &mechanism.Token{}, noClaim: true, err: auth.ErrTenant},
	} {
		f, p := accessState{policy: policy, jwtNamesTenant: !c.noClaim}, &connRecord{
			authResult: authResult{user: c.user, token: c.token, byCertificate: c.user != "" && c.user == c.cert},
			listener:   &config.Listener{Tenant: c.listener}, cert: &x509.Certificate{Subject: pkix.Name{CommonName: c.cert}},
		}
		p.owner, _ = f.ownerOfConn(p)
		err := f.checkOwner(p)
		if !errors.Is(err, c.err) || err == nil && p.owner != tenancy.OwnerOfRecord(c.want) || errors.Is(err, auth.ErrTenant) && p.owner.IsValid() {
			t.Errorf("%+v: owner %s, %v", c, p.owner, err)
		}
	}
}

func TestDirectoryGroupsNameTheOwner(t *testing.T) {
	f, c := accessState{policy: auth.NewPolicy(1, nil, nil)}, new(config.Sources)
	c.LDAP.TenantGroupPrefix = "tenant-"
	for group, isPark := range map[string]bool{"operators": true, "tenant-park": true, "tenant-acme": false, "tenant-": false} {
		if _, err := f.decideOwner(append(tenantGroups(c, []string{group}), claimOfRecord("the dashboard", ""))...); (err == nil) != isPark {
			t.Errorf("a member of %s: %v", group, err)
		}
	}
}

func TestCertificateOfATenantNeedsItsUser(t *testing.T) {
	authority, err := mtls.NewCA("c", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	users := []auth.User{{Name: "a", Tenant: "acme"}, {Name: "p"}}
	f := accessState{
		policy: auth.NewPolicy(1, slices.Values(users), nil).WithTenants(map[string]auth.Tenant{"acme": {}}),
		now:    time.Now(), isRevoked: func(string) bool { return false },
	}
	for _, c := range []struct{ name, tenant, refusal string }{
		{"a", "acme", ""}, {"a", "", ""}, {"unknown", "", ""}, {"lost.m1", "", ""},
		{"lost.m1", "lost", "does not exist"}, {"m1", "acme", "has no such user"}, {"p", "acme", "has no such user"},
	} {
		certPEM, _, err := authority.Issue(mtls.Profile{Kind: mtls.KindClient, Name: c.name, Tenant: c.tenant}, f.now)
		if err != nil {
			t.Fatal(err)
		}
		certs, err := mtls.ParseCertificates("issued", certPEM)
		if err != nil {
			t.Fatal(err)
		}
		if name, err := mtls.ClientName(certs[0], mtls.FromSAN); name != c.name || err != nil {
			t.Errorf("%+v: the name is %q, %v", c, name, err)
		}
		_, err = f.checkIdentity(&connRecord{
			authResult: authResult{user: c.name, byCertificate: true}, listener: &config.Listener{AllowUnknown: true}, cert: certs[0],
		})
		if (err == nil) != (c.refusal == "") || err != nil && (!errors.Is(err, auth.ErrTenant) || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
