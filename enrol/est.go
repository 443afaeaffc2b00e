package enrol

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/bounded"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/authority"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fault"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/problems"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Deps of the Handler.
type Deps struct {
	Cluster   *cluster.Cluster
	Store     *fsm.Store
	Authority *authority.Authority
	Problems  *problems.Book
}

type server struct {
	Deps
	issued *bounded.Rates[string] // by device: the log keeps every certificate
}

const maxRequest = 16 << 10

// Handler serves /.well-known/est/ on a listener that verifies the certificates of clients.
func Handler(d Deps) http.Handler {
	s, mux := &server{d, bounded.NewRates[string](rate.Every(10*time.Minute), 5)}, http.NewServeMux()
	mux.Handle("GET /.well-known/est/cacerts", s.answer(func(*http.Request) ([]byte, error) { return d.Authority.Record().Trusted, nil }))
	mux.Handle("POST /.well-known/est/simpleenroll", s.answer(s.enrol))
	mux.Handle("POST /.well-known/est/simplereenroll", s.answer(s.renew))
	return mux
}

// answer sends the certificates that do returns in PEM, or its error as text.
func (s *server) answer(do func(*http.Request) ([]byte, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := do(r)
		var certs []*x509.Certificate
		if err == nil {
			certs, err = mtls.ParseCertificates("the answer", body)
		}
		if err == nil {
			body, err = certsOnly(certs)
		}
		if err != nil {
			if fault.KindOf(err) == fault.Unauthenticated {
				w.Header().Set("WWW-Authenticate", `Basic realm="mqcluster"`)
			}
			if !errors.Is(err, errAskCode) {
				s.Problems.Note(problems.Report{Reason: problems.Enrolment, Source: problems.Source(addressOf(r)).String(), Detail: []any{"err", err}})
			}
			http.Error(w, err.Error(), fault.KindOf(err).Status())
			return
		}
		w.Header().Set("Content-Type", "application/pkcs7-mime; smime-type=certs-only")
		w.Header().Set("Content-Transfer-Encoding", "base64")
		_, _ = w.Write(body) //nolint:gosec // base64, and called so; a device that is gone asks again
	}
}

func addressOf(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr) // the server has written it
	return at.Addr()
}

func (s *server) read(r *http.Request) (*x509.CertificateRequest, error) {
	// A page cannot have a browser send this type to another site, with the browser's certificate.
	if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/pkcs10") {
		return nil, fault.Errorf(fault.Invalid, "send the request with Content-Type: application/pkcs10")
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxRequest))
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	csr, err := parseRequest(body)
	if err != nil {
		return nil, err
	}
	if err := s.Store.Bans().Check(addressOf(r), csr.Subject.CommonName, ""); err != nil {
		return nil, fault.Errorf(fault.Denied, "the address or the name is banned")
	}
	return csr, nil
}

var errAskCode = fault.Errorf(fault.Unauthenticated, "send the code as the password, with any user name")

func (s *server) enrol(r *http.Request) ([]byte, error) {
	_, code, ok := r.BasicAuth()
	if !ok {
		return nil, errAskCode
	}
	csr, err := s.read(r)
	if err != nil {
		return nil, err
	}
	name := csr.Subject.CommonName
	use := sha256.Sum256(slices.Concat(csr.RawSubjectPublicKeyInfo, []byte(name)))
	c := &logpb.Enrol{Name: name, KeyHash: use[:]}
	c.Id, c.Hash = hashOf(code)
	if err := s.Store.MayEnrol(c); errors.Is(err, fsm.ErrNoCode) {
		return nil, fault.As(fault.Unauthenticated, cluster.Refusal(err))
	} else if err != nil {
		return nil, fault.As(fault.Denied, cluster.Refusal(err))
	}
	if err := s.maySign(csr); err != nil { // before a use is spent
		return nil, err
	}
	if err := s.Cluster.Propose(r.Context(), &logpb.Item{Kind: &logpb.Item_Enrol{Enrol: c}}); err != nil {
		return nil, err
	}
	return s.sign(r, csr, "code "+c.Id)
}

func (s *server) renew(r *http.Request) ([]byte, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, fault.Errorf(fault.Denied, "connect with the certificate that is to be renewed")
	}
	old := r.TLS.PeerCertificates[0]
	csr, err := s.read(r)
	if err != nil {
		return nil, err
	}
	name, err := mtls.ClientName(old, mtls.FromCN)
	switch u, _ := s.Store.Policy().User(name); {
	case err != nil || name != csr.Subject.CommonName:
		return nil, fault.Errorf(fault.Denied, "the request is for another name than the certificate")
	case s.Store.Revoked(mtls.Serial(old)) || time.Now().After(old.NotAfter) || u.Disabled: // the connection may be older
		return nil, fault.Errorf(fault.Denied, "the certificate of %q was revoked or has ended, or its user is disabled", name)
	case u.Source != auth.FromEnrolment:
		return nil, fault.Errorf(fault.Denied, "%q is no device that has enrolled: an operator renews its certificate, with mqcluster cert renew", name)
	}
	if err := s.maySign(csr); err != nil {
		return nil, err
	}
	return s.sign(r, csr, "certificate "+mtls.Serial(old))
}

func (s *server) maySign(csr *x509.CertificateRequest) error {
	if _, err := mtls.RequestKey(csr.Raw); err != nil {
		return fault.As(fault.Invalid, err)
	}
	if !s.issued.Allow(csr.Subject.CommonName) {
		return fault.Errorf(fault.TooMany, "%q has asked for several certificates in a row: wait ten minutes", csr.Subject.CommonName)
	}
	return nil
}

func (s *server) sign(r *http.Request, csr *x509.CertificateRequest, actor string) ([]byte, error) {
	name := csr.Subject.CommonName
	from := s.Store.User(name).GetOrigin()
	c, err := s.Authority.IssueCert(r.Context(), admin.CertRequest{Name: name, CSR: csr.Raw, Lifetime: time.Duration(from.GetLifetime()) * time.Millisecond})
	if err != nil {
		return nil, err
	}
	detail := fmt.Sprintf("serial %s, roles %q, from %s", c.Serial, from.GetRoles(), addressOf(r))
	return c.CertPEM, s.Cluster.Audit(r.Context(), s.Cluster.By(actor, fsm.AuditEnrol, name, detail), nil)
}
