package mtls

import (
	"crypto/x509"
	"slices"
	"time"
)

// stillTrusted reports whether a chain that was verified once would be again: it ends in one of
// roots, and none of its certificates has run out. Its signatures cannot have changed.
func stillTrusted(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) bool {
	if slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return now.Before(c.NotBefore) || now.After(c.NotAfter) }) {
		return false
	}
	// A pool cannot be asked what it holds. But what it holds is a chain by itself.
	up, err := chain[len(chain)-1].Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return err == nil && len(up[0]) == 1
}
