package tenantapi

import (
	"cmp"
	"context"
	"crypto/x509"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func (d Deps) addCredentials(o *api.Operations) {
	o.IssueCert, o.RevokeCert, o.RevokeUserCerts = do(d, scope.issueCert), do(d, scope.revokeCert), ofUser(d, d.Park.RevokeUserCerts)
	o.ListCerts, o.FindCerts = ask(d, scope.listCerts), do(d, scope.findCerts)
	o.CA = ask(d, func(s scope, ctx context.Context) (api.CACerts, error) { return s.Park.CA(ctx) })

	// The service of tokens sees only those of the request's tenant, and apply checks that again.
	o.CreateCode, o.CreateAPIToken = do(d, scope.createCode), unchanged(d, d.Park.CreateAPIToken)
	o.RevokeToken, o.RemoveAPIToken = unchanged(d, d.Park.RevokeToken), unchanged(d, d.Park.RemoveAPIToken)
	o.ListCodes = ask(d, func(s scope, ctx context.Context) ([]api.Code, error) { return s.Park.ListCodes(ctx) })
	o.ListAPITokens = ask(d, func(s scope, ctx context.Context) ([]api.APITokenInfo, error) { return s.Park.ListAPITokens(ctx) })
}

// unchanged adapts an operation that confines itself to the tenant of its context, and has no names to translate.
func unchanged[Q, A any](d Deps, operation api.Do[Q, A]) api.Do[Q, A] {
	return do(d, func(_ scope, ctx context.Context, q Q) (A, error) { return operation(ctx, q) })
}

// ownsCert reports whether a certificate is the tenant's. A node or a listener can have the name of a user.
func (s scope) ownsCert(kind, subject string) bool {
	return kind == ca.KindClient && s.ownsUser(subject)
}

func (s scope) checkOwnSerial(serial string) error {
	if c := s.Store.Cert(mtls.PlainSerial(serial)); c == nil || !s.ownsCert(c.Kind, c.Subject) {
		return fault.Errorf(fault.NotFound, "no user of the tenant has a certificate with this serial number: see mqcluster cert list")
	}
	return nil
}

// certsPerUser is how many certificates a tenant may have for each user of its quota.
const certsPerUser = 10

// checkCertLimit keeps a tenant from filling every node's memory with the records of certificates. Those of its removed
// users count too, because a revocation is kept until the certificate has expired.
func (s scope) checkCertLimit() error {
	users := s.tenant.Quotas.GetUsers()
	if users == 0 || s.byPark {
		return nil
	}
	var n int64
	prefix := tenancy.UserPrefix(s.Name)
	for c := range s.Store.EachCert {
		if s.ownsCert(c.Kind, c.Subject) || c.Revoked && strings.HasPrefix(c.Subject, prefix) {
			n++
		}
	}
	if n/certsPerUser >= users {
		return fault.Errorf(fault.Conflict, "tenant %s has %d certificates, including revoked ones, and may have %d for each user of its quota: "+
			"ask the park to raise that quota", s.Name, n, certsPerUser)
	}
	return nil
}

func (s scope) issueCert(ctx context.Context, r api.CertRequest) (none api.IssuedCert, _ error) {
	err := cmp.Or(s.checkOwnUser(r.Name), s.checkCertLimit())
	if len(r.ServerNames) > 0 {
		err = fault.Errorf(fault.Denied, "a tenant has only client certificates: omit the server names")
	}
	if previous, invalid := x509.ParseCertificate(r.Previous); invalid == nil { // Or it would tell whether a neighbour's is revoked.
		err = cmp.Or(err, s.checkOwnUser(previous.Subject.CommonName))
	}
	if r.Succeeds != "" {
		err = cmp.Or(err, s.checkOwnSerial(r.Succeeds))
	}
	if err != nil {
		return none, err
	}
	cert, err := s.Park.IssueCert(ctx, r)
	// Removing a user revokes its certificates, but not one that is issued a moment later. That one would belong to no
	// tenant, and open the park's listeners that allow unknown users, so it is withheld.
	if err = cmp.Or(err, s.CatchUp(ctx), s.checkOwnUser(r.Name)); err != nil {
		return none, err
	}
	return cert, nil
}

func (s scope) revokeCert(ctx context.Context, serial string) (api.Change, error) {
	if err := cmp.Or(s.CatchUp(ctx), s.checkOwnSerial(serial)); err != nil {
		return api.Change{}, err
	}
	return s.Park.RevokeCert(ctx, serial)
}

func (s scope) listCerts(ctx context.Context) ([]api.Cert, error) {
	all, err := s.Park.ListCerts(ctx)
	return keep(all, func(c *api.Cert) bool { return s.ownsCert(c.Kind, c.Subject) }), err
}

func (s scope) findCerts(ctx context.Context, q api.CertQuery) ([]api.ListedCert, error) {
	all, err := s.Park.FindCerts(ctx, q)
	return keep(all, func(c *api.ListedCert) bool {
		if c.PresentedBy == "" || c.PresentedBy == fsm.UserDevicePrefix+c.Subject {
			return s.ownsCert(c.Kind, c.Subject)
		}
		c.PresentedBy = s.shortClient(c.PresentedBy)
		return c.PresentedBy != ""
	}), err
}

func (s scope) createCode(ctx context.Context, q api.CodeRequest) (api.Code, error) {
	q.Prefix = cmp.Or(q.Prefix, tenancy.UserPrefix(s.Name)+q.Group+"-")
	if err := s.checkNewName(q.Prefix); err != nil {
		return api.Code{}, err
	}
	return s.Park.CreateCode(ctx, q)
}
