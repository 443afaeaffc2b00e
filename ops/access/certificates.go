package access

import (
	"cmp"
	"context"
	"regexp"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/ops/listing"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// issuedSerial matches what mtls.PlainSerial makes of the random 20 octets that the cluster's CA uses.
// A shorter number is a mistake, and blocking it could lock out a certificate of another CA.
// Only another CA uses negative numbers, and long ones can be blocked like its positive ones.
var issuedSerial = regexp.MustCompile(`^-?[0-9a-f]{24,40}$`)

// otherCARemedy names what locks out a device whose certificate the cluster's CA did not issue.
const otherCARemedy = "to lock out a device with a certificate of another CA, use mqcluster user disable, " +
	"mqcluster ban add user, or a CRL in the listener's crl_file"

// IssueCert issues a certificate. It warns if a client certificate has no user, which may be added later.
func (s *Service) IssueCert(ctx context.Context, r api.CertRequest) (api.IssuedCert, error) {
	issued, err := s.Authority.IssueCert(ctx, r)
	if err == nil && issued.Kind == ca.KindClient {
		issued.Warn(certNameWarnings(s.policyOfUser(ctx, r.Name), r.Name)...)
	}
	return issued, err
}

// RevokeCert revokes a certificate. Without a record of it, it blocks the serial number and warns.
func (s *Service) RevokeCert(ctx context.Context, serial string) (api.Change, error) {
	serial = mtls.PlainSerial(serial)
	if c := s.Store.Cert(serial); c != nil {
		return s.Changes.Commit(ctx, ca.RevokeCommand(c))
	}
	if !issuedSerial.MatchString(serial) {
		return api.Change{}, fault.Errorf(fault.NotFound, "there is no certificate with this serial number in mqcluster cert list, "+
			"and only a number of 24 to 40 hexadecimal digits can be blocked; %s", otherCARemedy)
	}
	change, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Serial: serial}}})
	if err != nil || s.Store.Cert(serial) != nil {
		return change, err
	}
	expected, remedy := "only after a restore or a recovery", ", or use mqcluster cert revoke --user"
	if s.Authority.TrustsOtherCAs(ctx) {
		expected, remedy = "if another CA issued it", ""
	}
	change.Warn(fault.SerialUnknown.New(expected, remedy))
	return change, nil
}

// revokeLostUserCerts revokes the certificates of a name that has no user, if a restore or a recovery may
// have lost that user. They would work again for a new user with the name.
func (s *Service) revokeLostUserCerts(ctx context.Context, name string) error {
	if s.Generation == "" || auth.ValidUser(name) != nil {
		return nil
	}
	return s.Cluster.Propose(ctx, revokeNameCommand(name))
}

// revokeNameCommand returns the command that revokes all client certificates of a name, even those without a record.
func revokeNameCommand(name string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: name}}}
}

// RevokeUserCerts revokes the client certificates that the cluster's CA issued to a name, whether or not it has
// a user. It warns if certificates of other CAs can log in, because it does not affect those.
func (s *Service) RevokeUserCerts(ctx context.Context, name string) (api.Change, error) {
	if len(s.Store.CertsOf(name)) == 0 && s.Store.User(name) == nil {
		return api.Change{}, fault.Errorf(fault.NotFound, "%q has no user and no client certificate: see mqcluster cert list; "+
			"if a restore has lost both, add the user first; %s", name, otherCARemedy)
	}
	change, err := s.Changes.Commit(ctx, revokeNameCommand(name))
	if err == nil && s.Authority.TrustsOtherCAs(ctx) {
		change.Warn(fault.CertificatesOfOtherCA.New(len(s.Store.CertsOf(name)), name, otherCARemedy))
	}
	return change, err
}

// FindCerts returns the certificates that match the kind, state and expiry period in q, among those that the cluster has
// issued and, on request, those that devices have last presented.
func (s *Service) FindCerts(ctx context.Context, q api.CertQuery) ([]api.ListedCert, error) {
	issued, _ := s.Authority.ListCerts(ctx) // It never fails.
	certs, bySerial := make([]api.ListedCert, len(issued)), make(map[string]int, len(issued))
	for i, c := range issued {
		certs[i].Cert, bySerial[c.Serial] = c, i
	}
	listed := map[api.Cert]bool{}
	if err := s.Store.EachDevice(func(d fsm.Device) bool {
		if d.Cert == nil || s.Store.IsSuperseded(d) {
			return ctx.Err() == nil
		}
		i, hasRecord := bySerial[d.Cert.Serial]
		c := api.Cert{
			Serial: d.Cert.Serial, Subject: d.User, Kind: ca.KindClient, Revoked: hasRecord && certs[i].Revoked,
			NotBefore: time.Unix(d.Cert.NotBefore, 0), NotAfter: time.Unix(d.Cert.NotAfter, 0),
		}
		if hasRecord && (certs[i].Kind != ca.KindUnknown || !q.Presented) {
			certs[i].InUse = true
		} else if q.Presented && !listed[c] {
			listed[c] = true
			certs = append(certs, api.ListedCert{Cert: c, InUse: true, PresentedBy: d.Client})
		}
		return ctx.Err() == nil
	}); err != nil {
		return nil, err
	}
	return selectCerts(certs, s.Store.Policy(), q, time.Now())
}

// selectCerts returns those of certs that match q, with their states.
func selectCerts(certs []api.ListedCert, policy *auth.Policy, q api.CertQuery, now time.Time) ([]api.ListedCert, error) {
	from, fromErr := parseOptionalTime("expires_from", q.From)
	before, beforeErr := parseOptionalTime("expires_before", q.Before)
	if err := cmp.Or(fromErr, beforeErr,
		listing.CheckChoice("kind", q.Kind, ca.KindClient, ca.KindNode, ca.KindListener, ca.KindUnknown),
		listing.CheckChoice("state", q.State, api.CertValid, api.CertExpired, api.CertRevoked, api.CertUntrusted),
	); err != nil {
		return nil, err
	}
	type holder struct{ kind, subject string }
	last := make(map[holder]int64, len(certs))
	for _, c := range certs {
		if h := (holder{c.Kind, c.Subject}); !c.Revoked && c.PresentedBy == "" { // Devices with different certificates can share a user.
			last[h] = max(last[h], c.NotAfter.Unix())
		}
	}
	found := make([]api.ListedCert, 0, len(certs))
	for _, c := range certs {
		c.State = c.StateAt(now)
		c.Renewed = c.Subject != "" && c.NotAfter.Unix() < last[holder{c.Kind, c.Subject}]
		isReplaced := c.Renewed && !c.InUse
		if q.Kind != "" && c.Kind != q.Kind || q.State != "" && c.State != q.State || q.Unrenewed && isReplaced ||
			c.NotAfter.Before(from) || !before.IsZero() && !c.NotAfter.Before(before) {
			continue
		}
		if c.Kind == ca.KindClient && c.State == api.CertValid && !isReplaced && alarm.IsCertDue(c.NotBefore.Unix(), c.NotAfter.Unix(), now) {
			u, _ := policy.User(c.Subject)
			c.Due = !u.Expired(c.NotAfter)
		}
		found = append(found, c)
	}
	return found, nil
}

// parseOptionalTime parses the RFC 3339 parameter called name. An empty text gives the zero time.
func parseOptionalTime(name, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	at, ok := moment.ParseExact(text)
	if !ok {
		return at, fault.Errorf(fault.Invalid, "%s is %.80q: use a time such as 2027-03-01T00:00:00Z", name, text)
	}
	return at, nil
}
