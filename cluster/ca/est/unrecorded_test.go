package est

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// lostCert returns a certificate of s-1 that the state has no record of, as after a restore.
func (s *site) lostCert(issued time.Time) *x509.Certificate {
	s.t.Helper()
	text, _, err := s.ca.Issue(mtls.Profile{Kind: mtls.KindClient, Name: "s-1"}, issued)
	if err != nil {
		s.t.Fatal(err)
	}
	certs, err := mtls.ParseCertificates("issued", text)
	if err != nil {
		s.t.Fatal(err)
	}
	return certs[0]
}

func TestRenewalWithoutARecord(t *testing.T) {
	for name, c := range map[string]struct {
		revoked bool
		refusal string
	}{
		"is accepted":              {},
		"cannot undo a revocation": {revoked: true, refusal: "was revoked"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.enrol(s.code(1), "first", "")
			lost := s.lostCert(time.Now())
			if c.revoked {
				s.change(&logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: "s-1"}}})
			}
			s.renew(lost, "next", c.refusal)
		})
	}
}

// The state must know by how much the CA backdates, to tell on which side of a revocation a
// certificate was issued.
func TestRevocationFromBeforeARestore(t *testing.T) {
	s := newSite(t)
	s.change(&logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: "s-1"}}})
	revoked := time.UnixMilli(s.stamp)
	s.change(&logpb.Item{Kind: &logpb.Item_Resume{Resume: &logpb.Resume{}}})
	for issued, want := range map[time.Time]bool{revoked: true, revoked.Add(time.Second): false} {
		if got := s.store.NameRevoked("s-1", s.lostCert(issued).NotBefore); got != want {
			t.Errorf("issued %s after the revocation: revoked is %t", issued.Sub(revoked), got)
		}
	}
}
