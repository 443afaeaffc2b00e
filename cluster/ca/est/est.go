// Package est implements Enrollment over Secure Transport (RFC 7030). A device gets its first certificate
// with an enrolment code, and authenticates renewals with its current certificate.
package est

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Cluster is the part of cluster.Cluster that the EST handler uses to propose commands and audit them.
type Cluster interface {
	Propose(ctx context.Context, item *logpb.Item) error
	AuditInfo(actor, operation, subject, detail string) *logpb.By
	Audit(ctx context.Context, by *logpb.By, refused error) error
}

// Authority is the part of ca.Authority that the EST handler uses to issue certificates.
type Authority interface {
	CA(ctx context.Context) (api.CACerts, error)
	IssueCert(ctx context.Context, r api.CertRequest) (api.IssuedCert, error)
	RenewCert(ctx context.Context, r api.CertRequest, serial string) (api.IssuedCert, error)
}

// State is the part of fsm.Store that enrolment reads.
type State interface {
	Bans() *auth.Bans
	Cert(serial string) *logpb.Cert
	MayEnrol(c *logpb.Enrol, key []byte, now time.Time) error
	MayRenew(subject, serial string, key []byte) error
	Policy() *auth.Policy
	User(name string) *logpb.User
}

// Deps are the dependencies of Handler.
type Deps struct {
	Cluster   Cluster
	Store     State
	Authority Authority
	Problems  *problems.Registry
}

type server struct {
	Deps
	limiter *ratelimit.Keyed[string] // by device name, because every issued certificate is stored
}

const maxCSRBytes = 16 << 10

// Handler serves the EST endpoints below /.well-known/est/. The TLS listener must verify client certificates.
func Handler(d Deps) http.Handler {
	s, mux := &server{d, ratelimit.New[string](rate.Every(10*time.Minute), 5, ratelimit.TrackedKeys)}, http.NewServeMux()
	mux.Handle("GET /.well-known/est/cacerts", s.serveCerts(s.handleCACerts))
	mux.Handle("POST /.well-known/est/simpleenroll", s.serveCerts(s.handleEnrol))
	mux.Handle("POST /.well-known/est/simplereenroll", s.serveCerts(s.handleRenew))
	return mux
}

// serveCerts returns a handler that sends do's PEM certificates as base64 PKCS #7, or its error as text.
func (s *server) serveCerts(do func(*http.Request) ([]byte, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := do(r)
		var certs []*x509.Certificate
		if err == nil {
			certs, err = mtls.ParseCertificates("the response", body)
		}
		if err == nil {
			body, err = encodeCertsOnly(certs)
		}
		if err != nil {
			if fault.KindOf(err) == fault.Unauthenticated {
				w.Header().Set("WWW-Authenticate", `Basic realm="mqcluster"`)
			}
			if !errors.Is(err, errCodeRequired) {
				s.Problems.Record(problems.Report{Reason: problems.Enrolment, Source: problems.Source(remoteIP(r)).String(), Detail: []any{"err", err}})
			}
			http.Error(w, err.Error(), fault.KindOf(err).Status())
			return
		}
		body = encodeBase64For(r, body)
		w.Header().Set("Content-Length", strconv.Itoa(len(body))) // strongSwan cannot read a chunked body
		w.Header().Set("Content-Type", "application/pkcs7-mime; smime-type=certs-only")
		w.Header().Set("Content-Transfer-Encoding", "base64")
		// strongSwan needs the whole body in one TLS record. Without this flush of the header, a long body would
		// be split where net/http's buffer ends.
		_ = http.NewResponseController(w).Flush()
		_, _ = w.Write(body) //nolint:gosec // the body is base64 and declared as such; a device retries on failure
	}
}

func (s *server) handleCACerts(r *http.Request) ([]byte, error) {
	cas, err := s.Authority.CA(r.Context())
	return cas.DevicePEM, err // A device replaces its ca.pem with these.
}

func remoteIP(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr) // net/http sets a valid address
	return at.Addr()
}

// request is a device's certificate signing request (CSR) whose signature has been verified.
type request struct {
	*x509.CertificateRequest
	name    string
	keyHash []byte // ca.KeyHash
}

// readRequest parses and verifies the CSR in the body. It refuses a banned address or device name.
func (s *server) readRequest(r *http.Request) (*request, error) {
	// A web page cannot make a browser send this type, with its certificate, to another site (CSRF).
	if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/pkcs10") {
		return nil, fault.Errorf(fault.Invalid, "send the request with Content-Type: application/pkcs10")
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxCSRBytes))
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	csr, err := parseRequest(body)
	if err != nil {
		return nil, err
	}
	if err := s.Store.Bans().Check(remoteIP(r), csr.Subject.CommonName, ""); err != nil {
		return nil, fault.Errorf(fault.Denied, "the address or the name is banned")
	}
	if _, err := mtls.RequestKey(csr.Raw); err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	key, err := ca.KeyHash(csr.PublicKey)
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	return &request{csr, csr.Subject.CommonName, key}, nil
}

var errCodeRequired = fault.Errorf(fault.Unauthenticated, "send the enrolment code as the password, with any user name")

// handleEnrol spends one use of the enrolment code in the Basic password, and returns a certificate in PEM.
func (s *server) handleEnrol(r *http.Request) ([]byte, error) {
	_, code, ok := r.BasicAuth()
	if !ok {
		return nil, errCodeRequired
	}
	q, err := s.readRequest(r)
	if err != nil {
		return nil, err
	}
	use := sha256.Sum256(slices.Concat(q.RawSubjectPublicKeyInfo, []byte(q.name)))
	c := &logpb.Enrol{Name: q.name, KeyHash: use[:], Replace: true}
	c.Id, c.Hash = hashCode(code)
	if err := s.checkEnrol(c, q); err != nil {
		return nil, err
	}
	if err := s.checkRateLimit(q); err != nil { // before a use of the code is spent
		return nil, err
	}
	if err := s.Cluster.Propose(r.Context(), &logpb.Item{Kind: &logpb.Item_Enrol{Enrol: c}}); err != nil {
		return nil, err
	}
	issued, err := s.Authority.IssueCert(r.Context(), s.certRequest(q))
	if err != nil {
		return nil, err
	}
	if err := s.auditIssued(r, issued, "code "+c.Id); err != nil {
		return nil, err
	}
	// The user may have been removed before the certificate had a record that could be revoked with it. The
	// audit record follows in the Raft log, so this node has applied any such removal by now.
	if err := s.checkEnrol(c, q); err != nil {
		return nil, errors.Join(err, s.Cluster.Propose(r.Context(), ca.RevokeCommand(&logpb.Cert{
			Serial: issued.Serial, Subject: issued.Subject, Kind: issued.Kind, NotBefore: issued.NotBefore.Unix(), NotAfter: issued.NotAfter.Unix(),
		})))
	}
	return issued.CertPEM, nil
}

// checkEnrol returns an error if the local state shows that the code, device name or key would be refused.
func (s *server) checkEnrol(c *logpb.Enrol, q *request) error {
	err := s.Store.MayEnrol(c, q.keyHash, time.Now())
	switch {
	case errors.Is(err, fsm.ErrNoCode):
		return fault.As(fault.Unauthenticated, err)
	case err != nil:
		return fault.As(fault.Denied, err)
	}
	return nil
}

// handleRenew issues a certificate in PEM to an enrolled device that authenticates with its current one.
func (s *server) handleRenew(r *http.Request) ([]byte, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, fault.Errorf(fault.Denied, "connect with the certificate that you want to renew")
	}
	old := r.TLS.PeerCertificates[0]
	q, err := s.readRequest(r)
	if err != nil {
		return nil, err
	}
	if err := s.recordIfMissing(r.Context(), old); err != nil {
		return nil, err
	}
	if err := s.checkRenew(old, q); err != nil {
		return nil, err
	}
	if err := s.checkRateLimit(q); err != nil {
		return nil, err
	}
	issued, err := s.Authority.RenewCert(r.Context(), s.certRequest(q), mtls.Serial(old))
	if err != nil {
		return nil, err
	}
	return issued.CertPEM, s.auditIssued(r, issued, "certificate "+mtls.Serial(old))
}

// recordIfMissing stores the record of a certificate if a restore or a recovery has lost it.
func (s *server) recordIfMissing(ctx context.Context, cert *x509.Certificate) error {
	if s.Store.Cert(mtls.Serial(cert)) != nil {
		return nil
	}
	item, err := ca.PresentedCommand(cert)
	if err != nil {
		return fault.As(fault.Denied, err)
	}
	return s.Cluster.Propose(ctx, item)
}

func (s *server) checkRenew(old *x509.Certificate, q *request) error {
	name, err := mtls.ClientName(old, mtls.FromCN)
	now := time.Now()
	switch u, _ := s.Store.Policy().User(name); {
	case err != nil || name != q.name:
		return fault.Errorf(fault.Denied, "the name in the request does not match the certificate")
	case now.After(old.NotAfter):
		return fault.Errorf(fault.Denied, "the certificate of %q has expired: enrol with a new code", name)
	case u.Disabled || u.Expired(now):
		return fault.Errorf(fault.Denied, "user %q is disabled or has expired", name)
	case u.Source != auth.FromEnrolment:
		return fault.Errorf(fault.Denied, "%q is not an enrolled device: an operator must renew its certificate with mqcluster cert renew", name)
	}
	if err := s.Store.MayRenew(name, mtls.Serial(old), q.keyHash); err != nil {
		return fault.As(fault.Denied, err)
	}
	return nil
}

func (s *server) checkRateLimit(q *request) error {
	if !s.limiter.Allow(q.name) {
		return fault.Errorf(fault.TooMany, "%q has requested too many certificates in a row: wait ten minutes", q.name)
	}
	return nil
}

// certRequest converts a device's CSR to an API request, with the lifetime that its enrolment specified.
func (s *server) certRequest(q *request) api.CertRequest {
	lifetime := time.Duration(s.Store.User(q.name).GetOrigin().GetLifetime()) * time.Millisecond
	return api.CertRequest{Name: q.name, CSR: q.Raw, Lifetime: lifetime}
}

func (s *server) auditIssued(r *http.Request, c api.IssuedCert, actor string) error {
	detail := fmt.Sprintf("serial %s, roles %q, from %s", c.Serial, s.Store.User(c.Subject).GetOrigin().GetRoles(), remoteIP(r))
	return s.Cluster.Audit(r.Context(), s.Cluster.AuditInfo(actor, fsm.AuditEnrol, c.Subject, detail), nil)
}

const (
	maxCodeUses = 1000 // each use rewrites the code's record
	year        = 366 * 24 * time.Hour
)

// NewCode generates an enrolment code and the command that stores its hash. now is cluster time in ms.
func NewCode(q api.CodeRequest, now int64) (secret string, put *logpb.TokenPut, err error) {
	q.Prefix = cmp.Or(q.Prefix, q.Group+"-")
	if err := cmp.Or(auth.ValidRole(q.Group), auth.ValidUser(q.Prefix)); err != nil {
		return "", nil, fault.As(fault.Invalid, err)
	}
	if q.Uses < 1 || q.Uses > maxCodeUses || q.TTL < time.Second || q.TTL > year || q.Lifetime < time.Minute || q.Lifetime > 10*year {
		return "", nil, fault.Errorf(fault.Invalid, "an enrolment code must allow 1 to %d uses and be valid for at most a year; its certificates must be valid for between one minute and ten years", maxCodeUses)
	}
	secret = "MQE1." + rand.Text()
	id, hash := hashCode(secret)
	return secret, &logpb.TokenPut{
		Id: id, Hash: hash, ExpiresAt: now + q.TTL.Milliseconds(), Uses: uint32(q.Uses),
		Enrolment: &logpb.Enrolment{Group: q.Group, Prefix: q.Prefix, Lifetime: q.Lifetime.Milliseconds()},
	}, nil
}

// hashCode returns an enrolment code's ID and SHA-256. An unsalted hash is enough for 128 random bits.
func hashCode(secret string) (id string, hash []byte) {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:6]), sum[:]
}
