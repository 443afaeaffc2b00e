package ca

import (
	"context"
	"crypto/x509"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// AcceptedAfter returns the Unix time after which a client certificate of the cluster must begin for any listener to accept
// it. Earlier ones are those of a retired CA; see mtls.NextCA. It is math.MaxInt64 if the listeners trust only other CAs.
func (a *Authority) AcceptedAfter(ctx context.Context) int64 {
	rec := a.TrustConfig()
	if a.refusesOwnCerts(rec) { // This is rare, so the other nodes are rarely asked.
		ctx, cancel := context.WithTimeout(ctx, trustCallTimeout)
		defer cancel()
		accepts := func(s cluster.Response[trustStatus]) bool {
			return s.Err == nil && !s.Out.RefusesOwn && !a.cluster.Member(s.Node).GetWitness()
		}
		if !slices.ContainsFunc(a.trustRPC.CallAllUp(ctx, trustRequest{}), accepts) {
			return math.MaxInt64
		}
	}
	var oldest int64
	for i, c := range rec.certs() {
		if i == 0 || c.NotBefore.Unix() < oldest {
			oldest = c.NotBefore.Unix()
		}
	}
	if oldest > time.Now().Unix() { // The CA was made with a wrong clock, so the times say nothing.
		return 0
	}
	return oldest
}

// refusesOwnCerts reports whether this node's listeners verify client certificates, but only against other CAs.
func (a *Authority) refusesOwnCerts(rec TrustConfig) (refuses bool) {
	for _, l := range a.cfg().Listeners {
		if acceptsOwnCerts(l, rec) {
			return false
		}
		refuses = refuses || l.AsksForCertificate()
	}
	return refuses
}

// acceptsOwnCerts reports whether a listener asks for client certificates, and trusts those that the cluster issues now.
func acceptsOwnCerts(l config.Listener, rec TrustConfig) bool {
	if !l.AsksForCertificate() {
		return false
	}
	trusted, err := mtls.ReadCertificates(l.TLS.ClientCAFile) // After an error it has no such file, or an alarm of its own.
	return err != nil || l.TLS.TrustClusterCA || slices.ContainsFunc(trusted, func(c *x509.Certificate) bool { return mtls.PinOf(c) == rec.Clients })
}

// HasKey reports whether this node has the key of a CA. It may block on the disk.
func (a *Authority) HasKey() bool { return len(a.keyring.pins()) > 0 }
