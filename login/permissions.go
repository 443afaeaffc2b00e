package login

import (
	"cmp"
	"crypto/x509"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Rights returns a logged-in client's permissions, taking its certificate, its JWT and its backend's answer into account.
// If the client has lost its access under the same policy, the broker learns that instead of permissions that deny its messages.
func (a *Authenticator) Rights(c broker.Credentials, user string) broker.Rights {
	f, err := a.policyState(), errConnClosed
	var w auth.Who
	var ownsClientID bool
	a.conns.read(c, func(p *connRecord) {
		_, err = f.checkAccess(p)
		w, ownsClientID = p.who(), p.answer != nil && p.answer.ownsClientID
	})
	if err != nil {
		return broker.AccessEnded(kickReason(err))
	}
	w.User, w.ClientID = user, c.ClientID // An anonymous client may have no login in its record.
	r := f.policy.RightsOf(w)
	if w.Cert == (auth.CertFields{}) && w.Grant == nil && w.Answer == nil {
		return r
	}
	_, w.ClientID = f.policy.SplitClientID(w.ClientID)
	return &bearerRights{r, w, ownsClientID}
}

// FormerRights returns the permissions that a logged-in client had before each change of the ACL rules since a cluster time.
func (a *Authenticator) FormerRights(c broker.Credentials, user string, since int64) (all []broker.FormerRights) {
	var w auth.Who
	a.conns.read(c, func(p *connRecord) { w = p.who() })
	w.User, w.ClientID = user, c.ClientID
	for until, policy := range a.store.FormerPolicies(user, since) {
		all = append(all, broker.FormerRights{Rights: policy.RightsOf(w), Until: until})
	}
	return all
}

// who returns what the permissions of a connection depend on.
func (p *connRecord) who() auth.Who {
	w := auth.Who{User: p.user, ClientID: p.client}
	if p.cert != nil {
		w.Cert = certFields(p.cert)
	}
	if p.token != nil {
		w.Grant = p.token.Grant
	}
	if p.answer != nil {
		w.Answer = p.answer.grant
	}
	return w
}

// bearerRights are permissions that also depend on the client's certificate, JWT or backend's answer.
type bearerRights struct {
	*auth.Rights
	who          auth.Who // with the client ID that the client sent
	ownsClientID bool
}

var (
	_ broker.Bearer     = (*bearerRights)(nil)
	_ broker.Identified = (*bearerRights)(nil)
)

// Bearer returns the certificate fields, roles and rules that decide later whether the client may publish to topic.
func (r *bearerRights) Bearer(topic string) *logpb.Bearer {
	return r.record(func(g *auth.Grant) []auth.Rule { return g.RulesAbout(r.who, topic) })
}

// Identity returns the certificate fields, and all roles and rules of the client's JWT or backend's answer.
func (r *bearerRights) Identity() *logpb.Bearer {
	return r.record(func(g *auth.Grant) []auth.Rule { return g.Rules })
}

func (r *bearerRights) record(rulesOf func(*auth.Grant) []auth.Rule) *logpb.Bearer {
	w := r.who
	b := &logpb.Bearer{Cn: w.Cert.CN, O: w.Cert.O, Ou: w.Cert.OU, Dns: w.Cert.DNS, IsAnswer: w.Answer != nil}
	if grant := cmp.Or(w.Answer, w.Grant); grant != nil {
		b.Roles, b.Rules = grant.Roles, fsm.RuleRecords(rulesOf(grant))
	}
	return b
}

// OwnsClientID reports whether an HTTP backend has allowed the client its ID.
func (r *bearerRights) OwnsClientID() bool { return r.ownsClientID }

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
