package ca

import (
	"crypto/x509"
	"iter"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// InvalidCert returns the certificate from the cluster's CA that this node has failed to renew in time, or nil. forClients
// means that it is the listener certificate, and not the mesh certificate. It does not block.
func (a *Authority) InvalidCert() (leaf *x509.Certificate, forClients bool) {
	if leaf = a.identity.Leaf(); a.isInvalid(leaf, hasExpired) {
		return leaf, false
	}
	if leaf, _ = a.identity.Server(); leaf != nil && a.isInvalid(leaf, isOutsideValidity) {
		return leaf, true
	}
	return nil, false
}

func hasExpired(leaf *x509.Certificate, at time.Time) bool { return at.After(leaf.NotAfter) }

func isOutsideValidity(leaf *x509.Certificate, at time.Time) bool {
	return at.Before(leaf.NotBefore) || hasExpired(leaf, at)
}

// isInvalid reports whether is holds by this node's clock, and by the cluster's too if the node has a lease. If only
// this node's clock is wrong, its certificates are good, and it would sign bad ones.
func (a *Authority) isInvalid(leaf *x509.Certificate, is func(*x509.Certificate, time.Time) bool) bool {
	return is(leaf, time.Now()) && (!a.consensus.HasLease() || is(leaf, a.loggedTime()))
}

// loggedTime returns the wall time of the last applied entry, which the voters' clocks decide, or else the local time.
func (a *Authority) loggedTime() time.Time {
	if stamp := a.store.Stamp(); stamp != 0 {
		return a.store.Wall(stamp)
	}
	return time.Now()
}

// listenerLifetime returns the lifetime of a node's next listener certificate. If an earlier one is not valid yet, either
// the clocks were ahead then or they are behind now. The next one lasts as long as that, so that clients accept it in both
// cases, unless that is over a year: some clients refuse longer lifetimes.
func listenerLifetime(certs iter.Seq[*logpb.Cert], node string, now time.Time) time.Duration {
	lifetime := mtls.DefaultNodeLifetime
	for c := range certs {
		if c.Kind != KindListener || c.Subject != node || c.NotBefore <= now.Unix() {
			continue
		}
		if left := time.Unix(c.NotAfter, 0).Sub(now); left <= mtls.DefaultLifetime {
			lifetime = max(lifetime, left)
		}
	}
	return lifetime
}
