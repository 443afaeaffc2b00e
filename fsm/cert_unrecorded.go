package fsm

import (
	"cmp"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// A restore or a recovery keeps the CA, but can lose the records of certificates that it has signed.
// This file revokes such certificates, and records them when a client presents them.

// CertUnknown is the kind of a certificate record that holds only a revoked serial number.
const CertUnknown = "unknown"

const (
	maxUnknownSerials = 10_000
	maxRevokedNames   = 100_000
	// allNames is the key of the catch-all revocation that replaces the oldest ones at maxRevokedNames.
	allNames = ""
	// clientBackdateSeconds is how long before it is issued a client certificate becomes valid.
	clientBackdateSeconds = 5 * 60
)

// Cert returns the record of a certificate. It returns nil if there is none, or if only the serial
// number is known. It does not block.
func (s *Store) Cert(serial string) *logpb.Cert {
	if c, ok := s.visible.Load().certs.Load(serial); ok && c.(*logpb.Cert).Kind != CertUnknown {
		return c.(*logpb.Cert)
	}
	return nil
}

// NameRevoked reports whether a client certificate of which the cluster has no record is revoked, judging by
// its subject name and start of validity. It does not block.
func (s *Store) NameRevoked(name string, notBefore time.Time) bool {
	return s.visible.Load().isNameRevoked(name, notBefore.Unix())
}

// isNameRevoked implements Store.NameRevoked. It usually needs no clock, because every certificate that was
// issued after a revocation has a record. The time of issue decides only if records have been lost since.
func (t *visibleState) isNameRevoked(name string, notBefore int64) bool {
	for _, key := range [...]string{name, allNames} {
		if v, ok := t.revocations.Load(key); ok {
			if r := v.(*logpb.NameRevocation); !r.Dated || notBefore+clientBackdateSeconds <= r.At {
				return true
			}
		}
	}
	return false
}

func (ct *certTable) applyCertRevoke(c *logpb.CertRevoke) error {
	if c.Serial == "" {
		ct.revokeCertsOf(c.Subject)
		return nil
	}
	rec := ct.bySerial[c.Serial]
	if rec == nil {
		if len(ct.serials[""]) >= maxUnknownSerials {
			return refused(fault.CertBlockLimit, maxUnknownSerials)
		}
		rec = &logpb.Cert{Serial: c.Serial, Kind: CertUnknown}
	}
	ct.revokeCerts([]*logpb.Cert{rec})
	return nil
}

// recordPresentedCert stores a certificate that a client presented and that has no record. Access is unchanged.
func (ct *certTable) recordPresentedCert(c *logpb.CertPut) {
	old := ct.bySerial[c.Serial]
	if old != nil && old.Kind != CertUnknown {
		return
	}
	rec := &logpb.Cert{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter,
		Revoked: old != nil || ct.visible.isNameRevoked(c.Subject, c.NotBefore),
	}
	// A valid certificate with a key hash reserves its name (checkNameNotReserved). A device whose user was
	// lost as well must be able to enrol again.
	if rec.Revoked || ct.objects.users[c.Subject] != nil {
		rec.KeyHash = c.KeyHash
	}
	ct.storeCert(rec)
}

// revokeUnrecordedCerts revokes the certificates of a name whose records a restore or a recovery has lost.
func (ct *certTable) revokeUnrecordedCerts(name string) {
	if ct.reached < levelV040 || name == allNames {
		return
	}
	ct.storeRevocation(name, &logpb.NameRevocation{At: toWallTime(ct.wallOffsets, ct.now).Unix()})
	if ct.revokedNames > maxRevokedNames {
		ct.mergeOldRevocations()
	}
	ct.batch.emit(Event{Kind: EventPolicy})
}

// mergeOldRevocations replaces the older half of the revocations by name with one for all names. That can
// refuse an unrecorded certificate that was not revoked, but never admits one that was.
func (ct *certTable) mergeOldRevocations() {
	older, merged := ct.sortedRevocations()[:maxRevokedNames/2], &logpb.NameRevocation{Dated: true}
	for _, r := range older {
		merged.At, merged.Dated = max(merged.At, r.at), merged.Dated && r.dated
	}
	ct.storeRevocation(allNames, merged) // This comes first, because handshakes read without a lock.
	for _, r := range older {
		if r.name != allNames {
			ct.visible.revocations.Delete(r.name)
			ct.revokedNames--
			ct.batch.del(namedKey(keyRevocation, r.name))
		}
	}
}

// limitRevocationsByTime makes each revocation by name cover only the certificates issued until its time. It
// runs when records were lost, because later certificates may be among those and must continue to work.
func (ct *certTable) limitRevocationsByTime() {
	for _, r := range ct.sortedRevocations() {
		if !r.dated {
			ct.storeRevocation(r.name, &logpb.NameRevocation{At: r.at, Dated: true})
		}
	}
}

// revokedName is a logpb.NameRevocation together with the certificate subject that it revokes.
type revokedName struct {
	name  string
	at    int64
	dated bool
}

// sortedRevocations returns the revocations by name: the one for allNames, then the others, oldest first.
func (ct *certTable) sortedRevocations() (all []revokedName) {
	for name, v := range ct.visible.revocations.Range {
		r := v.(*logpb.NameRevocation)
		all = append(all, revokedName{name.(string), r.At, r.Dated})
	}
	slices.SortFunc(all, func(a, b revokedName) int {
		if a.name == allNames || b.name == allNames {
			return cmp.Compare(a.name, b.name)
		}
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.name, b.name))
	})
	return all
}

func (ct *certTable) storeRevocation(name string, r *logpb.NameRevocation) {
	ct.setRevocation(name, r)
	ct.batch.setProto(namedKey(keyRevocation, name), r)
}

func (ct *certTable) setRevocation(name string, r *logpb.NameRevocation) {
	if _, replaced := ct.visible.revocations.Swap(name, r); !replaced {
		ct.revokedNames++
	}
}
