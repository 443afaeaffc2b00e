package ca

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/iolock"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// A node renews two kinds of certificates automatically. The mesh certificate gets a new key each time: it
// gives access to the cluster's secrets, and certificates are public, so a key from an old copy of the disk
// must not match a later one. Listener certificates keep their keys, because devices pin them.

// renewBackoff serialises this node's certificate renewals, and delays them while the new certificates are
// unusable. Each renewal adds a Raft log entry, and retrying does not fix a wrong clock or a bad disk.
type renewBackoff struct {
	mu       iolock.Mutex
	failures int       // consecutive unusable certificates
	retryAt  time.Time // the end of the delay after the last failure

	// Only renewIfDue uses these, without mu.
	lastAttempt    time.Time
	skew           time.Duration // as in noteSkew, when a clock was last corrected
	postdatedSince time.Time     // since when the mesh certificate has not been valid yet, or zero
}

// The delays between attempts to renew this node's certificates.
const (
	renewRetryInterval = 10 * time.Second // after a failed request to the leader
	minRenewDelay      = time.Minute
	maxRenewDelay      = 24 * time.Hour
)

const (
	// minClockStep is the change between two clocks from which one of them counts as corrected.
	minClockStep = time.Hour
	// postdatedKeyLifetime is how long a mesh certificate that is not valid yet is kept, which is as long as any other.
	postdatedKeyLifetime = mtls.DefaultNodeLifetime * 2 / 3
)

var errRenewBackoff = errors.New("the last certificate that the leader signed was unusable on this node; the request will be retried later")

// recordResult extends the backoff if installing a new certificate failed with err, or if leaf is not valid
// yet, and otherwise resets it. It returns err with a remedy. The caller holds mu.
func (r *renewBackoff) recordResult(leaf *x509.Certificate, err error) error {
	if now := time.Now(); err != nil || now.Before(leaf.NotBefore) {
		r.retryAt = now.Add(backoff.Policy{First: minRenewDelay, Max: maxRenewDelay}.Delay(r.failures))
		r.failures++
	} else {
		r.failures = 0
	}
	if err != nil {
		return fmt.Errorf("the certificate that the leader just signed cannot be used on this node; check this machine's clock and disk: %w", err)
	}
	return nil
}

// isWaiting reports whether a request for a certificate must wait. The caller holds mu.
func (r *renewBackoff) isWaiting() bool { return r.failures > 0 && time.Now().Before(r.retryAt) }

// noteSkew ends all delays when a clock has been corrected. skew is how far the cluster's wall time is ahead of this node's.
func (r *renewBackoff) noteSkew(skew time.Duration) {
	if (skew - r.skew).Abs() >= minClockStep {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.skew, r.retryAt, r.lastAttempt = skew, time.Time{}, time.Time{}
	}
}

func (r *renewBackoff) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = 0
}

// isMeshCertDue is needsRenewal for the mesh certificate. Nodes accept one that is not valid yet, so that is no reason
// to replace it soon: if it is the clocks that are behind, the new one would have expired once they are corrected.
func (r *renewBackoff) isMeshCertDue(leaf *x509.Certificate, now time.Time) bool {
	if !now.Before(leaf.NotBefore) {
		r.postdatedSince = time.Time{}
		return needsRenewal(leaf, now)
	}
	if r.postdatedSince.IsZero() {
		r.postdatedSince = now
	}
	return now.Sub(r.postdatedSince) >= postdatedKeyLifetime
}

// renewRequest asks the leader to sign a certificate for the calling node.
type renewRequest struct {
	Names []string `json:"names"`
	CSR   []byte   `json:"csr"`
	// ForClients requests a listener certificate, which is not accepted on the mesh.
	ForClients bool `json:"for_clients,omitempty"`
}

// handleRenew signs a certificate for the calling member, on the leader. A node's connections outlast its
// removal, so it checks the membership again afterwards, and revokes what the removal has missed.
func (a *Authority) handleRenew(ctx context.Context, r renewRequest) ([]byte, error) {
	ca, err := a.nodeCA()
	if err != nil {
		return nil, err
	}
	node := cluster.Caller(ctx)
	if a.cluster.Member(node) == nil {
		return nil, cluster.NotMemberError(node)
	}
	cert, err := a.signNodeWith(ctx, ca, node, r)
	if err == nil && a.cluster.Member(node) == nil { // it was removed meanwhile
		return nil, errors.Join(cluster.NotMemberError(node), a.RevokeNode(ctx, node))
	}
	return cert, err
}

// requestCert asks the leader to sign this node's mesh or listener certificate. The caller holds renewal.mu.
func (a *Authority) requestCert(ctx context.Context, key crypto.Signer, forClients bool) ([]byte, error) {
	if a.renewal.isWaiting() {
		return nil, errRenewBackoff
	}
	csr, err := mtls.NewNodeRequest(key)
	if err != nil {
		return nil, err
	}
	r := renewRequest{Names: ServerNames(*a.cfg()), CSR: csr, ForClients: forClients}
	return a.renewRPC.CallLeader(ctx, r)
}

// renewMeshCert replaces the key and the certificate with which this node authenticates to other nodes.
func (a *Authority) renewMeshCert(ctx context.Context) error {
	a.renewal.mu.Lock()
	defer a.renewal.mu.Unlock()
	key, err := mtls.NewNodeKey()
	if err != nil {
		return err
	}
	cert, err := a.requestCert(ctx, key, false)
	if err != nil {
		return err
	}
	keyPEM, err := mtls.MarshalKey(key)
	if err != nil {
		return err
	}
	err = a.identity.Replace(cert, keyPEM, nil) // nil keeps the trusted CAs, which may have changed
	return a.renewal.recordResult(a.identity.Leaf(), err)
}

// renewListenerCerts replaces the certificates shown to clients. It keeps their keys unless newKeys is set.
func (a *Authority) renewListenerCerts(ctx context.Context, newKeys bool) error {
	a.renewal.mu.Lock()
	defer a.renewal.mu.Unlock()
	getKeys := func() ([]crypto.Signer, error) { return a.identity.ServerKeys(a.newServerKeys) }
	if newKeys {
		getKeys = mtls.NewServerKeys
	}
	keys, err := getKeys()
	if err != nil {
		return err
	}
	var certs [][]byte
	for _, key := range keys {
		cert, err := a.requestCert(ctx, key, true)
		if err != nil {
			return err
		}
		certs = append(certs, cert)
	}
	err = a.identity.ReplaceServer(keys, certs)
	leaf, _ := a.identity.Server()
	return a.renewal.recordResult(leaf, err)
}

// switchToCA renews those of this node's certificates that the CA with this pin has not signed. The mesh
// certificate comes last, because the leader takes its signer as the sign that the node has switched.
func (a *Authority) switchToCA(ctx context.Context, pin string) error {
	_, hasLeader := a.cluster.Leader()
	if _, signer := a.identity.Server(); signer != pin && hasLeader {
		if err := a.renewListenerCerts(ctx, false); err != nil {
			return err
		}
	}
	if a.identity.Pin() == pin {
		return nil
	}
	if err := a.renewMeshCert(ctx); err != nil {
		return err
	}
	a.log.Info("the node now has a certificate from the new CA", "until", a.identity.NotAfter())
	return nil
}

// needsRenewal reports whether a certificate is close to expiry, or is not valid yet. The latter may have been
// signed while a clock was ahead, and clients then reject it.
func needsRenewal(leaf *x509.Certificate, now time.Time) bool {
	return now.Before(leaf.NotBefore) || !now.Before(mtls.RenewAt(leaf))
}

// renewIfDue is the periodic task that renews this node's listener and mesh certificates when they need it.
func (a *Authority) renewIfDue(ctx context.Context) {
	now := time.Now()
	a.renewal.noteSkew(a.loggedTime().Sub(now))
	if a.isInvalid(a.identity.Leaf(), hasExpired) && now.Sub(a.renewal.lastAttempt) >= renewRetryInterval {
		err := a.renewExpired()
		if a.logRenewal("the node's expired certificate", err); err != nil {
			defer func() { a.renewal.lastAttempt = now }() // A connection to the leader may still be open.
		}
	}
	leaf, _ := a.identity.Server()
	server := leaf != nil && needsRenewal(leaf, now)
	mesh := a.renewal.isMeshCertDue(a.identity.Leaf(), now) || a.identity.SharesKey() || a.identity.IsSelfRenewed()
	_, hasLeader := a.cluster.Leader()
	// A node without a valid certificate is useless, so the retry interval does not start without a leader.
	if !server && !mesh || now.Sub(a.renewal.lastAttempt) < renewRetryInterval || !hasLeader {
		return
	}
	a.renewal.lastAttempt = now
	if server {
		a.logRenewal("the client-facing certificates", a.renewListenerCerts(ctx, false))
	}
	if mesh {
		a.logRenewal("the node's certificate", a.renewMeshCert(ctx))
	}
}

func (a *Authority) logRenewal(what string, err error) {
	switch {
	case errors.Is(err, errRenewBackoff):
	case err != nil:
		a.log.Warn("failed to renew a certificate; will retry", "certificate", what, "until", a.identity.NotAfter(), "err", err)
	default:
		a.log.Info("a certificate was renewed", "certificate", what, "until", a.identity.NotAfter())
	}
}

// RenewNode renews this node's listener and mesh certificates now, ignoring any backoff, and returns them.
func (a *Authority) RenewNode(ctx context.Context, r api.NodeCertRequest) ([]api.Cert, error) {
	a.renewal.reset()
	if err := a.renewListenerCerts(ctx, r.NewKeys); err != nil {
		return nil, err
	}
	a.renewal.reset()
	if err := a.renewMeshCert(ctx); err != nil {
		return nil, err
	}
	listed := func(kind string, leaf *x509.Certificate) api.Cert {
		return api.Cert{Serial: mtls.Serial(leaf), Subject: a.cluster.Node(), Kind: kind, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	}
	server, _ := a.identity.Server()
	return []api.Cert{listed(KindListener, server), listed(KindNode, a.identity.Leaf())}, nil
}

// renewExpired renews the expired mesh certificate of this running node with its own copy of the CA key. The leader
// replaces that certificate with a recorded one as soon as the node can reach it again.
func (a *Authority) renewExpired() error {
	a.renewal.mu.Lock()
	defer a.renewal.mu.Unlock()
	defer a.RecheckTrust() // Expired listener certificates are dropped, and switchToCA requests new ones.
	return a.keyring.withAnyCA(func(ca *mtls.CA) error { return a.identity.RenewExpired(ca, time.Now()) })
}

// withAnyCA calls sign with each CA whose key is on disk, until it succeeds. It returns errNoKey if there is none.
func (k *Keyring) withAnyCA(sign func(*mtls.CA) error) error {
	var errs []error
	for _, pin := range k.pins() {
		ca, err := k.Get(pin)
		if err == nil {
			err = sign(ca)
		}
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return cmp.Or(errors.Join(errs...), errNoKey)
}

// RenewExpired renews the certificate of node id, which expired while the node was offline, with a CA key
// from this keyring. It fails if there is none. The error includes expired, which is the original error.
func (k *Keyring) RenewExpired(id string, expired error) (own *mtls.Identity, err error) {
	err = k.withAnyCA(func(ca *mtls.CA) (err error) {
		own, err = mtls.RenewExpired(k.dir.TLS(), ca, time.Now())
		return err
	})
	if err == nil {
		return own, nil
	}
	if !errors.Is(err, errNoKey) {
		return nil, errors.Join(err, expired)
	}
	return nil, fmt.Errorf("the certificate of node %s expired while the node was offline, and the node has no CA key to renew it: correct this machine's clock if it is wrong; otherwise empty %s and run mqcluster join ADDRESS --token TOKEN --replace %s (%w)", id, k.dir, id, expired)
}
