package ca

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// addCA begins a rotation to next. It returns next with the certificate that r now lists.
func (r *TrustConfig) addCA(next *mtls.CA, crossSign bool, now time.Time) (*mtls.CA, error) {
	r.Clients, r.Abandon, r.Cross = next.Pin(), false, nil
	if !crossSign {
		r.Trusted = slices.Concat(r.Trusted, next.CertPEM())
		return next, nil
	}
	next, err := next.AllowCrossSigning()
	if err != nil {
		return nil, err
	}
	r.Trusted = slices.Concat(next.CertPEM(), r.Trusted)
	return next, r.crossSign(next, now)
}

// crossSign sets Cross to a new cross-certificate from next for the old CA, which follows it in Trusted.
func (r *TrustConfig) crossSign(next *mtls.CA, now time.Time) error {
	cross, err := next.CrossSign(r.certs()[1], now)
	if err == nil {
		r.Cross = mtls.MarshalCertificates(cross)
	}
	return err
}

// isCrossSigned reports whether a rotation is in progress in which the new CA alone verifies the nodes.
func (r TrustConfig) isCrossSigned() bool { return len(r.Cross) > 0 && r.stage() != api.CASettled }

// crossCertificate returns the cross-certificate, or nil if there is none or it has expired.
func (r TrustConfig) crossCertificate(now time.Time) *x509.Certificate {
	certs := r.parsedCross.certsIn(r.Cross)
	if len(certs) == 0 || now.After(certs[0].NotAfter) {
		return nil
	}
	return certs[0]
}

// isCrossRenewalDue reports whether the rotation has lasted so long that it needs a new cross-certificate.
func (r TrustConfig) isCrossRenewalDue(now time.Time) bool {
	cross := r.crossCertificate(now)
	return r.isCrossSigned() && (cross == nil || needsRenewal(cross, now))
}

// renewCrossCertificate replaces the cross-certificate when that is due. It runs on the leader.
func (a *Authority) renewCrossCertificate(ctx context.Context) error {
	a.rotateMu.Lock()
	defer a.rotateMu.Unlock()
	rec, now := a.TrustConfig(), a.wallTime()
	if !rec.isCrossRenewalDue(now) {
		return nil
	}
	next, err := a.openCA(rec.Clients)
	if err != nil {
		return err
	}
	if err := rec.crossSign(next, now); err != nil {
		return err
	}
	return a.cluster.Propose(ctx, rec.Command())
}
