package mtls

import (
	"crypto/x509"
	"errors"
	"slices"
	"time"
)

// ServerCAs returns what a client needs besides the cluster's CAs to verify the listener: the root of its certificate,
// and any intermediate CAs that the listener does not send. It looks in the certificate file, the client CA file and the
// system's roots, and may block on the disk.
func (l *Listener) ServerCAs() (needed []*x509.Certificate, found bool) {
	s := l.currentState()
	sent, _ := x509.ParseCertificates(slices.Concat(s.served[0].Certificate...)) // They were parsed when they were loaded.
	known := slices.Concat(sent, s.files.cas)
	if s.identity != nil {
		known = slices.Concat(s.identity.cas, known)
	}
	last := s.served[0].Leaf
	for range known { // CAs can sign each other, so the length of the chain needs a limit.
		i := slices.IndexFunc(known, func(ca *x509.Certificate) bool { return hasSigned(ca, last) })
		if i < 0 {
			break
		}
		switch last = known[i]; {
		case s.isClusterCA(last):
			return nil, true
		case hasSigned(last, last):
			return slices.Insert(needed, 0, last), true
		case !slices.ContainsFunc(sent, last.Equal):
			needed = append(needed, last)
		}
	}
	intermediates := x509.NewCertPool()
	for _, c := range sent {
		intermediates.AddCert(c)
	}
	chains, err := s.served[0].Leaf.Verify(x509.VerifyOptions{Intermediates: intermediates})
	if err != nil {
		return nil, false
	}
	return chains[0][len(chains[0])-1:], true
}

// hasSigned reports whether ca is unexpired and the issuer of c. If crypto/x509 refuses the algorithm, the names decide.
func hasSigned(ca, c *x509.Certificate) bool {
	if !isIssuerOf(ca, c) || time.Now().After(ca.NotAfter) {
		return false
	}
	err := ca.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature)
	return err == nil || errors.As(err, new(x509.InsecureAlgorithmError))
}
