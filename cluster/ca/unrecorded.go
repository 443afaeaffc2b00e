package ca

import (
	"context"
	"crypto/x509"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	// maxUnrecorded limits the certificates that wait to be recorded. Others are added when presented again.
	maxUnrecorded = 10_000
	// maxConcurrentRecords limits how many certificate records are proposed at once.
	maxConcurrentRecords = 64
	// recordWaitTimeout limits the wait for all nodes to apply a new certificate's record.
	recordWaitTimeout = 2 * time.Second
)

// unrecordedCerts holds the client certificates that were presented to this node and have no record in the
// replicated state, because a restore or a recovery has lost it.
type unrecordedCerts struct {
	mu    sync.Mutex
	certs map[string]*x509.Certificate // by serial number
}

func (u *unrecordedCerts) add(serial string, cert *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.certs == nil {
		u.certs = map[string]*x509.Certificate{}
	}
	if len(u.certs) < maxUnrecorded {
		u.certs[serial] = cert
	}
}

func (u *unrecordedCerts) remove(serial string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.certs, serial)
}

func (u *unrecordedCerts) all() map[string]*x509.Certificate {
	u.mu.Lock()
	defer u.mu.Unlock()
	return maps.Clone(u.certs)
}

// CheckUnrecorded handles a client certificate of this cluster's CA that has no record in the state. It
// queues it to be recorded, and reports whether a revocation by user name covers it. For any other
// certificate it returns false. It does not block.
func (a *Authority) CheckUnrecorded(serial string, cert *x509.Certificate) (revoked bool) {
	if a.store.Cert(serial) != nil {
		return false
	}
	name, ours := a.identity.ClientOf(cert)
	if !ours {
		return false
	}
	a.unrecorded.add(serial, cert)
	return a.store.NameRevoked(name, cert.NotBefore)
}

// recordPresentedCerts is the periodic task that proposes records for what CheckUnrecorded has queued.
func (a *Authority) recordPresentedCerts(ctx context.Context) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentRecords)
	for serial, cert := range a.unrecorded.all() {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			// A listener with CAs of its own may have accepted a certificate that only claims to be ours.
			if item, err := PresentedCommand(cert); err == nil && a.store.Cert(serial) == nil && a.identity.Trusts(cert) {
				if err := a.cluster.Propose(ctx, item); err != nil {
					return err
				}
			}
			a.unrecorded.remove(serial)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		a.log.Debug("failed to record a presented certificate; will retry", "err", err)
	}
}

// PresentedCommand returns the Raft log command that restores the record of a certificate that a client has
// presented. The caller has verified that the cluster's CA signed it.
func PresentedCommand(cert *x509.Certificate) (*logpb.Item, error) {
	name, err := mtls.ClientName(cert, mtls.FromSAN)
	if err != nil {
		return nil, err
	}
	key, err := KeyHash(cert.PublicKey)
	if err != nil {
		return nil, err
	}
	return &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: mtls.Serial(cert), Subject: name, Kind: KindClient, KeyHash: key, Presented: true,
		NotBefore: cert.NotBefore.Unix(), NotAfter: cert.NotAfter.Unix(),
	}}}, nil
}

// awaitRecord waits on the leader until every serving node has applied a new certificate's record. It waits
// only if the name was revoked earlier, because a node without the record would then reject the certificate.
func (a *Authority) awaitRecord(ctx context.Context, name string, cert *x509.Certificate) {
	if !a.store.NameRevoked(name, cert.NotBefore) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordWaitTimeout)
	defer cancel()
	if missing, err := a.consensus.WaitApplied(ctx, a.store.AppliedIndex()); err != nil {
		a.log.Warn("nodes that are behind refuse a new certificate until they have caught up", "user", name, "nodes", missing, "err", err)
	}
}

// checkPreviousCert returns an error if the certificate whose key a request reuses is malformed or revoked.
func (a *Authority) checkPreviousCert(der []byte) error {
	if len(der) == 0 {
		return nil
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return fault.Errorf(fault.Invalid, "the previous certificate cannot be read: send it in DER")
	}
	if serial := mtls.Serial(cert); a.CheckUnrecorded(serial, cert) || a.store.Revoked(serial) {
		return fault.Errorf(fault.Conflict, "the previous certificate was revoked, so its key cannot be reused: add --new-key")
	}
	return nil
}
