package mtls

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"
)

// AllowCrossSigning returns the CA with its certificate reissued with a path length of 1, which CrossSign needs.
func (ca *CA) AllowCrossSigning() (*CA, error) {
	template := *ca.cert
	template.SerialNumber, template.MaxPathLen, template.MaxPathLenZero = nil, 1, false
	return ca.selfSign(&template)
}

// CrossSign issues a cross-certificate for the name and key of old, the CA that this one replaces. With it,
// a client that trusts only this CA accepts the server certificates of old. It cannot be revoked, so it lasts
// only as long as a node's certificate.
func (ca *CA) CrossSign(old *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		RawSubject:            old.RawSubject,
		SubjectKeyId:          old.SubjectKeyId,
		NotBefore:             now.Add(-maxBackdate),
		NotAfter:              now.Add(DefaultNodeLifetime),
		KeyUsage:              x509.KeyUsageCertSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	return ca.sign(template, ca.cert, old.PublicKey)
}

// SetCrossCertificate makes the listeners of this identity send cross after each certificate that the
// cross-signed CA has issued. nil ends that. It is kept in memory only.
func (i *Identity) SetCrossCertificate(cross *x509.Certificate) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := *i.current.Load(); !c.cross.Equal(cross) {
		c.cross = cross
		i.current.Store(&c)
	}
}

// withCrossCertificate returns pairs with the cross-certificate added to those that it completes. c may be nil.
func (c *credentials) withCrossCertificate(pairs []tls.Certificate) []tls.Certificate {
	pairs = slices.Clone(pairs)
	for i, pair := range pairs {
		if c != nil && c.cross != nil && bytes.Equal(pair.Leaf.RawIssuer, c.cross.RawSubject) {
			pairs[i].Certificate = [][]byte{pair.Leaf.Raw, c.cross.Raw}
		}
	}
	return pairs
}
