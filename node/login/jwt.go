package login

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (a *Authenticator) openJWTVerifier(ctx context.Context) error {
	j := a.cfg().Auth.JWT
	if !j.On() {
		return nil
	}
	cas, err := j.CAs()
	if err != nil {
		return err
	}
	source := mechanism.KeySetConfig{URL: j.JWKSURL, File: j.JWKSFile, CAs: cas, Refresh: j.Refresh, OnWithdrawn: a.PolicyChanged}
	keys, err := mechanism.OpenKeySet(ctx, source, a.log)
	if err != nil {
		return err
	}
	a.jwtKeys, a.jwtNamesTenant = keys, j.TenantClaim != ""
	a.jwtVerifier = mechanism.NewTokenVerifier(mechanism.TokenConfig{
		Issuer: j.Issuer, Audience: j.Audience, Leeway: j.Leeway, UserClaim: j.UserClaim,
		RulesClaim: j.RulesClaim, RolesClaim: j.RolesClaim, TenantClaim: j.TenantClaim, Algorithms: j.Algorithms,
	}, keys)
	return nil
}

func (a *Authenticator) verifyJWT(ctx context.Context, c broker.Credentials) (authResult, error) {
	token, err := a.jwtVerifier.Verify(ctx, c.Password)
	switch {
	case errors.Is(err, mechanism.ErrNoKeys), errors.Is(err, mechanism.ErrKeyPending):
		return authResult{}, fmt.Errorf("%w: %w", auth.ErrUnavailable, err)
	case err != nil:
		return authResult{}, err
	case c.Username != "" && c.Username != token.User:
		return authResult{}, fmt.Errorf("%w: the JWT is for user %q but the CONNECT is for user %q: use the same name in both, or omit it from the CONNECT", auth.ErrProof, token.User, c.Username)
	}
	return authResult{user: token.User, token: &token}, nil
}

// Rights returns a logged-in client's permissions, taking its certificate and JWT into account. If the client has
// lost its access under the same policy, the broker learns that instead of permissions that deny its messages.
func (a *Authenticator) Rights(c broker.Credentials, user string) broker.Rights {
	f, w, err := a.policyState(), auth.Who{User: user, ClientID: c.ClientID}, errConnClosed
	a.conns.read(c, func(p *connRecord) {
		if _, err = f.checkAccess(p); p.token != nil {
			w.Grant = p.token.Grant
		}
	})
	if err != nil {
		return broker.AccessEnded(kickReason(err))
	}
	if len(c.Certificates) > 0 {
		w.Cert = certFields(c.Certificates[0])
	}
	r := f.policy.RightsOf(w)
	if w.Cert == (auth.CertFields{}) && w.Grant == nil || !a.cluster.HasLevel(fsm.LevelIdentity) {
		return r
	}
	return bearerRights{r, newBearerRecord(&w)}
}

// bearerRights are permissions that also depend on the client's certificate or JWT.
type bearerRights struct {
	*auth.Rights
	bearer *logpb.Bearer
}

var _ broker.Bearer = bearerRights{}

// Bearer returns the certificate fields and JWT grants that are stored with a will, to authorize it later.
func (r bearerRights) Bearer() *logpb.Bearer { return r.bearer }

func newBearerRecord(w *auth.Who) *logpb.Bearer {
	b := &logpb.Bearer{Cn: w.Cert.CN, O: w.Cert.O, Ou: w.Cert.OU, Dns: w.Cert.DNS}
	if w.Grant != nil {
		b.Roles, b.Rules = w.Grant.Roles, fsm.RuleRecords(w.Grant.Rules)
	}
	return b
}

// maxCertFieldLen is the maximum length in bytes of a certificate field that ACL rules may use.
const maxCertFieldLen = 255

// certFields extracts the certificate fields for ACL placeholders. One that is too long or not UTF-8 is "".
func certFields(c *x509.Certificate) auth.CertFields {
	first := func(all ...string) string {
		if len(all) == 0 || len(all[0]) > maxCertFieldLen || !utf8.ValidString(all[0]) {
			return ""
		}
		return all[0]
	}
	return auth.CertFields{
		CN: first(c.Subject.CommonName), O: first(c.Subject.Organization...), OU: first(c.Subject.OrganizationalUnit...), DNS: first(c.DNSNames...),
	}
}
