package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// These are the kinds of a node's own certificates: for the mesh, and for its listeners.
const (
	CertKindNode     = "node"
	CertKindListener = "listener"
)

// certTable holds the records of the certificates that the cluster has signed or revoked, and enrols devices.
type certTable struct {
	*common
	batch        *batch
	bySerial     map[string]*logpb.Cert
	serials      map[string][]string // by subject
	revokedNames int                 // the size of visible.revocations

	objects *objectRecords
	tokens  *tokenTable
	users   interface{ storeUserAndUpdatePolicy(u *logpb.User) }
	tenants interface {
		checkTenantEnrolment(code *logpb.Token, name string) error
	}
}

func (ct *certTable) applyCertPut(c *logpb.CertPut) error {
	if c.Presented {
		ct.recordPresentedCert(c)
		return nil
	}
	if c.Renews != "" {
		// The signing node has checked this too, but may not have seen a revocation yet.
		if err := ct.checkRenewal(c.Subject, c.Renews, c.KeyHash); err != nil {
			return err
		}
	}
	if c.Kind == CertKindNode && !c.Revoked {
		ct.dropExpiredCerts(c.NotBefore)
	}
	rec := &logpb.Cert{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind,
		NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: c.Revoked, KeyHash: c.KeyHash, Renews: c.Renews,
	}
	if old := ct.bySerial[c.Serial]; old != nil { // The command for a revocation omits these fields.
		rec.KeyHash, rec.Renews = old.KeyHash, old.Renews
	}
	ct.storeCert(rec)
	if c.Revoked {
		ct.batch.emit(Event{Kind: EventPolicy})
	}
	return nil
}

func (ct *certTable) storeCert(rec *logpb.Cert) {
	ct.setCert(rec.Serial, rec)
	ct.batch.setProto(namedKey(keyCert, rec.Serial), rec)
}

func (ct *certTable) deleteCert(serial string) {
	ct.unindexCertSubject(serial)
	delete(ct.bySerial, serial)
	ct.visible.certs.Delete(serial)
	ct.batch.del(namedKey(keyCert, serial))
}

func (ct *certTable) setCert(serial string, rec *logpb.Cert) {
	ct.unindexCertSubject(serial)
	ct.bySerial[serial], ct.serials[rec.Subject] = rec, append(ct.serials[rec.Subject], serial)
	ct.visible.certs.Store(serial, rec)
}

func (ct *certTable) unindexCertSubject(serial string) {
	c := ct.bySerial[serial]
	if c == nil {
		return
	}
	ct.serials[c.Subject] = slices.DeleteFunc(ct.serials[c.Subject], func(s string) bool { return s == serial })
	if len(ct.serials[c.Subject]) == 0 {
		delete(ct.serials, c.Subject)
	}
}

// revokeCertsOf revokes all client certificates of a name, expired ones too: their keys must
// not be certified again.
func (ct *certTable) revokeCertsOf(subject string) {
	ct.revokeCerts(ct.clientCerts(subject))
	ct.revokeUnrecordedCerts(subject)
}

func (ct *certTable) revokeCerts(certs []*logpb.Cert) {
	changed := false
	for _, c := range certs {
		if !c.Revoked {
			c = proto.CloneOf(c)
			c.Revoked, changed = true, true
			ct.storeCert(c)
		}
	}
	if changed {
		ct.batch.emit(Event{Kind: EventPolicy})
	}
}

// CertsOf returns the client certificates of a name, oldest first. They are read-only.
func (s *Store) CertsOf(subject string) []*logpb.Cert {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.certs.clientCerts(subject)
}

func (ct *certTable) clientCerts(subject string) (all []*logpb.Cert) {
	for _, serial := range ct.serials[subject] {
		if c := ct.bySerial[serial]; c.Kind == "client" {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *logpb.Cert) int {
		return cmp.Or(cmp.Compare(a.NotBefore, b.NotBefore), cmp.Compare(a.Serial, b.Serial))
	})
	return all
}

func (ct *certTable) validCerts(name string, at time.Time) []*logpb.Cert {
	return slices.DeleteFunc(ct.clientCerts(name), func(c *logpb.Cert) bool { return c.Revoked || c.NotAfter < at.Unix() })
}

// MayRenew returns an error if the client certificate with this serial number must not be renewed for the
// public key whose hash is key.
func (s *Store) MayRenew(subject, serial string, key []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.certs.checkRenewal(subject, serial, key)
}

// checkRenewal refuses to renew an unknown or revoked certificate, or to certify a revoked key. It also keeps
// a device from undoing a revocation by renewing one of its earlier certificates.
func (ct *certTable) checkRenewal(subject, serial string, keyHash []byte) error {
	old := ct.bySerial[serial]
	switch {
	case old == nil || old.Kind != "client" || old.Subject != subject:
		return refused(fault.CertUnrecorded, serial, subject)
	case old.Revoked:
		return refused(fault.CertRevoked, serial, subject)
	}
	all := ct.clientCerts(subject)
	for _, c := range all {
		if c.Revoked && (ct.isIssuedAfter(c, old) || certHasKey(c, old.KeyHash)) {
			return refused(fault.CertNewerRevoked, c.Serial, subject)
		}
	}
	return checkKeyNotRevoked(all, keyHash)
}

// isIssuedAfter reports whether c is newer than old. Times are whole seconds, so within one second only the
// chain of renewals decides. A date in the future comes from a wrong clock and is ignored.
func (ct *certTable) isIssuedAfter(c, old *logpb.Cert) bool {
	if c.NotBefore > old.NotBefore && c.NotBefore <= toWallTime(ct.wallOffsets, ct.now).Unix() {
		return true
	}
	for ; c != nil && c.Renews != ""; c = ct.bySerial[c.Renews] { // Renewals have no cycles.
		if c.Renews == old.Serial {
			return true
		}
	}
	return false
}

// certHasKey compares the hash of c's public key. A record from before level 13 has none and never matches.
func certHasKey(c *logpb.Cert, hash []byte) bool {
	return len(hash) > 0 && bytes.Equal(c.KeyHash, hash)
}

func checkKeyNotRevoked(certs []*logpb.Cert, keyHash []byte) error {
	for _, c := range certs {
		if c.Revoked && certHasKey(c, keyHash) {
			return refused(fault.CertKeyRevoked, c.Serial)
		}
	}
	return nil
}
