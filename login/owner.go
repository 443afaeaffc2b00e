package login

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// decideOwner decides whom a login belongs to, for every way of logging in. The other functions of this file only
// collect what its credentials say. Nothing that a client sends can choose the owner.

// ownerClaim is what one part of a login, such as its JWT or its listener, says about its owner.
type ownerClaim struct {
	from  string // names that part in a refusal
	owner tenancy.Owner
}

func claimOfRecord(from, tenant string) ownerClaim {
	return ownerClaim{from, tenancy.OwnerOfRecord(tenant)}
}

// decideOwner returns the owner on which all claims agree. It refuses if there is none, or it is no existing tenant.
func (f accessState) decideOwner(claims ...ownerClaim) (none tenancy.Owner, _ error) {
	if len(claims) == 0 {
		return none, fmt.Errorf("%w: nothing names its tenant or the park", auth.ErrTenant)
	}
	first := claims[0]
	for _, c := range claims[1:] {
		if c.owner != first.owner {
			return none, fmt.Errorf("%w: %s is for %s, but %s belongs to %s", auth.ErrTenant, c.from, c.owner, first.from, first.owner)
		}
	}
	name, valid := first.owner.Tenant()
	if t, exists := f.policy.Tenant(name); !valid || name != "" && (!exists || t.Removed) {
		return none, fmt.Errorf("%w: there is no tenant %s", auth.ErrTenant, name)
	}
	return first.owner, nil
}

// appendUser appends the claim of a stored user, if there is one of that name.
func (f accessState) appendUser(claims []ownerClaim, from, name string) []ownerClaim {
	if u, known := f.policy.User(name); known {
		return append(claims, claimOfRecord(from, u.Tenant))
	}
	return claims
}

// appendParkByDefault appends the claims of a credential that cannot name a tenant. It is the park's, unless its name is a
// tenant's: a device must not become a client of the park because its user was removed.
func (f accessState) appendParkByDefault(claims []ownerClaim, from, name string) []ownerClaim {
	if tenant := f.policy.TenantOfName(name); tenant != "" {
		claims = append(claims, claimOfRecord("the name", tenant))
	}
	return append(claims, claimOfRecord(from, ""))
}

// ownerOfConn returns the owner of an MQTT connection, from its user, JWT, listener and certificate.
func (f accessState) ownerOfConn(p *connRecord) (tenancy.Owner, error) {
	var room [5]ownerClaim
	claims, listener, certName := f.appendUser(room[:0], "the user", p.user), "", ""
	if p.listener != nil {
		listener = p.listener.Tenant
	}
	if p.cert != nil {
		certName = p.cert.Subject.CommonName
	}
	switch known := len(claims) > 0; {
	case p.answer != nil:
		claims = append(claims, claimOfRecord("the account", p.answer.tenant))
	case p.token != nil && p.token.TenantMissing && !known:
		return tenancy.Owner{}, fmt.Errorf("%w: the JWT lacks the claim of auth.jwt.tenant_claim", auth.ErrTenant)
	case p.token != nil && p.token.TenantMissing:
	case p.token != nil && f.jwtNamesTenant:
		claims = append(claims, claimOfRecord("the JWT", p.token.Tenant))
	case p.token != nil:
		claims = f.appendParkByDefault(claims, "a JWT without auth.jwt.tenant_claim", p.user)
	case p.byCertificate && !known:
		claims = f.appendParkByDefault(claims, "a certificate without a user", p.user)
	case p.user == "" && (listener == "" || listener == tenancy.Park):
		claims = f.appendParkByDefault(claims, "an anonymous login", certName)
	}
	if listener != "" {
		claims = append(claims, ownerClaim{"the listener", tenancy.OwnerNamed(listener)})
	}
	return f.decideOwner(f.appendUser(claims, "the certificate", certName)...)
}

// checkCertTenant refuses a certificate that was issued for a tenant's user, unless that tenant has the user. After a
// restore, the certificate may be all that is left of both.
func (f accessState) checkCertTenant(cert *x509.Certificate) error {
	tenant, name := mtls.TenantOf(cert), cert.Subject.CommonName
	if tenant == "" {
		return nil
	}
	if u, _ := f.policy.User(name); u.Tenant == tenant {
		return nil
	}
	missing := "has no such user"
	if _, exists := f.policy.Tenant(tenant); !exists {
		missing = "does not exist"
	}
	return fmt.Errorf("%w: the certificate was issued for user %.80q of tenant %.80q, which %s", auth.ErrTenant, name, tenant, missing)
}

// checkOwner returns an error unless a connection still has the owner that it got at its login, and that is active.
func (f accessState) checkOwner(p *connRecord) error {
	owner, err := f.ownerOfConn(p)
	name, _ := owner.Tenant()
	switch t, _ := f.policy.Tenant(name); {
	case err != nil:
		return err
	case owner != p.owner:
		return fmt.Errorf("%w: the user has moved", auth.ErrTenant)
	case t.Suspended:
		return auth.ErrSuspended
	}
	return nil
}

// OwnerOf returns the owner of a client that has logged in. A login needs the record of its connection, which stays until
// the broker has finished with that connection.
func (a *Authenticator) OwnerOf(c broker.Credentials) (owner tenancy.Owner) {
	a.conns.read(c, func(p *connRecord) { owner = p.owner })
	return owner
}

// OwnerOfCaller returns the owner of a caller of the API. It is not valid if its token or user has just been removed.
func (a *Authenticator) OwnerOfCaller(p api.Principal) tenancy.Owner {
	f := a.policyState()
	var claims []ownerClaim
	switch p.Via {
	case api.ViaLDAP, api.ViaOIDC: // Dashboard.checkOwnedByPark keeps out a tenant's LDAP accounts.
		claims = append(claims, claimOfRecord("api.login", ""))
	case api.ViaToken:
		if t := a.store.APIToken(p.ID); t != nil {
			claims = append(claims, claimOfRecord("the token", t.Tenant))
		}
	default:
		claims = f.appendUser(claims, "the user", p.Name)
	}
	owner, _ := f.decideOwner(claims...) // After an error it is not valid.
	return owner
}

// tenantOfAccount returns the tenant, or "" for the park, of a user that a backend has accepted. It refuses the account if
// that is missing or unknown, or differs from the user's record.
func (b *Backends) tenantOfAccount(backendName, user string, account backend.Account) (string, error) {
	f, c := b.policyState(), &b.cfg().Auth.Sources
	claims, err := f.appendUser(nil, "the user", user), error(nil)
	if user == fsm.ConnectorUser {
		return "", fmt.Errorf("%w: the user name %s is reserved for connectors", backend.ErrDeniedFinally, user)
	}
	switch groups := tenantGroups(c, account.Roles); {
	case backendName == auth.FromHTTP && c.HTTP.TenantField != "":
		claims = append(claims, ownerClaim{"the account", tenancy.OwnerNamed(account.Tenant)})
		_, err = tenancy.ParseName(account.Tenant)
	case backendName != auth.FromLDAP || c.LDAP.TenantGroupPrefix == "":
		claims = f.appendParkByDefault(claims, "an account without a tenant", user)
	case len(groups) != 1:
		err = fmt.Errorf("the user is in %d groups that begin with %q, and must be in exactly one", len(groups), c.LDAP.TenantGroupPrefix)
	default:
		claims = append(claims, groups...)
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w: %w", backend.ErrDenied, auth.ErrTenant, err)
	}
	owner, err := f.decideOwner(claims...)
	if err != nil {
		return "", fmt.Errorf("%w: %w", backend.ErrDenied, err)
	}
	tenant, _ := owner.Tenant()
	if err := fsm.CheckNewUser(f.policy, tenant, user); err != nil { // A refusal by apply would count as an outage.
		return "", fmt.Errorf("%w: %w: %w", backend.ErrDenied, auth.ErrTenant, err)
	}
	return tenant, nil
}

// tenantGroups returns the claims of those LDAP groups that name a tenant or the park.
func tenantGroups(c *config.Sources, groups []string) (claims []ownerClaim) {
	for _, group := range groups {
		if name, ok := strings.CutPrefix(group, c.LDAP.TenantGroupPrefix); ok && c.LDAP.TenantGroupPrefix != "" {
			claims = append(claims, ownerClaim{"the group " + group, tenancy.OwnerNamed(name)})
		}
	}
	return claims
}

// checkOwnedByPark refuses a person whom the directory puts into a tenant, because api.login.ldap grants the park's roles.
func (d *Dashboard) checkOwnedByPark(groups []string) error {
	claims := slices.Insert(tenantGroups(&d.cfg().Auth.Sources, groups), 0, claimOfRecord("a dashboard login by LDAP", ""))
	_, err := d.policyState().decideOwner(claims...)
	return err
}
