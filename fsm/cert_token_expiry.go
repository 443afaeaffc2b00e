package fsm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Expired certificates and tokens are removed when new ones are stored, so that their tables do not grow
// without limit. Older members keep them, so this depends on the feature level.

// expiredRetention is how long an expired certificate or token is still listed.
const expiredRetention = 30 * 24 * time.Hour

// dropExpiredCerts deletes the records of long-expired certificates, except revoked ones. It runs when a node's
// certificate is issued, which is every few weeks in a fleet of any size. Cluster time and the signer's clock
// (issuedAt, in Unix seconds) must agree, because a valid certificate without a record could not be revoked.
func (ct *certTable) dropExpiredCerts(issuedAt int64) {
	if ct.level < levelSelfCheck {
		return
	}
	before := min(issuedAt, ct.now/1000) - int64(expiredRetention/time.Second)
	for serial, c := range ct.bySerial {
		if !c.Revoked && c.NotAfter < before && (ct.reached < LevelV070 || !ct.isLastMeshCert(c)) {
			ct.deleteCert(serial)
		}
	}
}

// isLastMeshCert reports whether no mesh certificate of the same node expires after c. A voter can extend that one itself
// however long ago it expired, so its record must stay for a removal of the node to revoke.
func (ct *certTable) isLastMeshCert(c *logpb.Cert) bool {
	return c.Kind == CertKindNode && !slices.ContainsFunc(ct.serials[c.Subject], func(serial string) bool {
		other := ct.bySerial[serial]
		return other.Kind == CertKindNode && other.NotAfter > c.NotAfter
	})
}

// dropExpiredTokens deletes long-expired join tokens and enrolment codes.
func (tt *tokenTable) dropExpiredTokens() {
	if tt.level < levelSelfCheck {
		return
	}
	for _, t := range tt.codes {
		if t.ExpiresAt < tt.now-expiredRetention.Milliseconds() {
			tt.deleteToken(t)
		}
	}
}

// dropExpiredAPITokens deletes long-expired API tokens, or all expired ones if the table is full.
func (tt *tokenTable) dropExpiredAPITokens() {
	if tt.level < levelSelfCheck {
		return
	}
	before := tt.now
	if tt.countAPITokens("") < maxAPITokens {
		before -= expiredRetention.Milliseconds()
	}
	for id, t := range tt.apiTokens {
		if t.ExpiresAt != 0 && t.ExpiresAt < before {
			tt.deleteAPIToken(id)
		}
	}
}
