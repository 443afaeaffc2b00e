package fsm

import (
	"bytes"
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// MayEnrol returns an error if apply would refuse the device enrolment c, or if the public key whose hash is
// key must not be certified. Checking first keeps refusals out of the Raft log. now is wall time, because
// cluster time stands still in an idle cluster.
func (s *Store) MayEnrol(c *logpb.Enrol, key []byte, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	retry, err := s.state.certs.checkEnrolment(c, now)
	switch {
	case err != nil || !c.Replace:
		return err
	case retry:
		return s.state.certs.checkEnrolRetry(c.Name, key)
	}
	return checkKeyNotRevoked(s.state.certs.clientCerts(c.Name), key)
}

// ErrNoCode means that no device enrolment code has the given ID and secret.
var ErrNoCode = refused(fault.EnrolCodeUnknown)

// checkEnrolment returns an error if c's code cannot enrol the device. retry reports that the same name and
// key have used the code before.
func (ct *certTable) checkEnrolment(c *logpb.Enrol, now time.Time) (retry bool, err error) {
	t, u := ct.tokens.codes[c.Id], ct.objects.users[c.Name]
	if t.GetEnrolment() == nil || subtle.ConstantTimeCompare(t.Hash, c.Hash) != 1 {
		return false, ErrNoCode
	}
	retry = slices.ContainsFunc(t.KeyHashes, func(h []byte) bool { return bytes.Equal(h, c.KeyHash) })
	enrolled := u.GetOrigin().GetSource() == auth.FromEnrolment
	switch tenantErr := ct.tenants.checkTenantEnrolment(t, c.Name); {
	case t.ExpiresAt <= ct.now:
		err = refused(fault.EnrolCodeExpired)
	case retry && (!enrolled || u.Disabled || !c.Replace && ct.hasRevokedCert(c.Name)):
		err = refused(fault.EnrolRevoked, c.Name)
	case retry && userOf(u).Expired(now):
		err = refused(fault.UserExpired, c.Name)
	case retry:
		err = tenantErr
	case !strings.HasPrefix(c.Name, t.Enrolment.Prefix):
		err = refused(fault.EnrolWrongPrefix, t.Enrolment.Prefix)
	case tenantErr != nil:
		err = tenantErr
	case u != nil && (!c.Replace || !enrolled):
		err = refused(fault.EnrolNameTaken, c.Name)
	case u != nil:
		err = ct.checkReenrolment(t, u, now)
	case c.Replace:
		err = ct.checkNameNotReserved(t, c.Name, now)
	}
	if err == nil && !retry && len(t.KeyHashes) >= int(t.Uses) {
		err = refused(fault.EnrolCodeUsed)
	}
	return retry, err
}

// checkReenrolment returns an error if the code must not give a new certificate to the already enrolled u.
func (ct *certTable) checkReenrolment(code *logpb.Token, u *logpb.User, now time.Time) error {
	privileged := u.Hash != "" || len(u.Roles) > 0 || ct.objects.acls[tenancy.Subject(u.Tenant, auth.UserSubject(u.Name))] != nil ||
		!slices.Equal(u.Origin.Roles, []string{code.Enrolment.Group})
	switch {
	case len(ct.validCerts(u.Name, now)) > 0:
		return refused(fault.EnrolNameTaken, u.Name)
	case u.Disabled || userOf(u).Expired(now):
		return refused(fault.UserInactive, u.Name)
	case code.CreatedAt <= u.CheckedAt: // A stolen device may still hold the code that it enrolled with.
		return refused(fault.EnrolCodeOld, u.Name)
	case privileged && code.Enrolment.Prefix != u.Name: // A code for exactly this name is the operator's consent.
		return refused(fault.EnrolPrivileged, u.Name)
	}
	return nil
}

// checkNameNotReserved returns an error if a device must not enrol under name, although no user has it.
func (ct *certTable) checkNameNotReserved(t *logpb.Token, name string, now time.Time) error {
	// From level 13 on, certificates have a key hash and removing a user revokes them. So a
	// valid one with a hash was issued for a user that is yet to be added.
	if slices.ContainsFunc(ct.validCerts(name, now), func(c *logpb.Cert) bool { return len(c.KeyHash) > 0 }) {
		return refused(fault.EnrolNameIssued, name)
	}
	if ct.visible.connectors[MoveConnector] != nil && ct.objects.acls[auth.UserSubject(name)] != nil && t.Enrolment.Prefix != name {
		return refused(fault.EnrolMigrating, name)
	}
	return nil
}

// checkEnrolRetry returns an error if a repeated enrolment request must get no certificate. Retries are meant
// for a lost response, so key must be the hash of the device's current public key.
func (ct *certTable) checkEnrolRetry(name string, key []byte) error {
	var own *logpb.Cert
	all := ct.clientCerts(name)
	for _, c := range all {
		if certHasKey(c, key) {
			own = c
		}
	}
	switch {
	case own == nil && ct.hasRevokedCert(name), own != nil && ct.checkRenewal(name, own.Serial, key) != nil:
		return refused(fault.EnrolRevoked, name)
	case own != nil && slices.ContainsFunc(all, func(c *logpb.Cert) bool { return !certHasKey(c, key) && ct.isIssuedAfter(c, own) }):
		return refused(fault.EnrolKeyOld, name)
	}
	return nil
}

func (ct *certTable) hasRevokedCert(subject string) bool {
	return slices.ContainsFunc(ct.serials[subject], func(serial string) bool { return ct.bySerial[serial].Revoked })
}

// applyEnrol counts one use of an enrolment code, and creates or updates the device's user.
func (ct *certTable) applyEnrol(c *logpb.Enrol) error {
	now := toWallTime(ct.wallOffsets, ct.now)
	if retry, err := ct.checkEnrolment(c, now); retry || err != nil {
		return err
	}
	t, u := ct.tokens.codes[c.Id], &logpb.User{Name: c.Name}
	ct.tokens.recordTokenUse(t, c.KeyHash)
	if old := ct.objects.users[c.Name]; old != nil {
		u = proto.CloneOf(old)
	} else if c.Replace {
		ct.revokeCerts(ct.validCerts(c.Name, now)) // They belong to a user that was removed before level 13.
	}
	u.CheckedAt, u.Tenant = ct.now, t.Tenant
	u.Origin = &logpb.Origin{Source: auth.FromEnrolment, Roles: []string{t.Enrolment.Group}, Lifetime: t.Enrolment.Lifetime}
	ct.users.storeUserAndUpdatePolicy(u)
	return nil
}
