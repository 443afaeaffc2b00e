package ca

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// The kinds of certificate records in the replicated state.
const (
	KindClient   = "client"
	KindNode     = fsm.CertKindNode
	KindListener = fsm.CertKindListener
	KindUnknown  = fsm.CertUnknown
)

// nodeCA returns the CA that signs node certificates, or an error if this node lacks its key.
func (a *Authority) nodeCA() (*mtls.CA, error) { return a.openCA(a.TrustConfig().Nodes) }

// openCA loads the CA with this pin (public key hash) from the keyring, or returns an Unavailable error.
func (a *Authority) openCA(pin string) (*mtls.CA, error) {
	ca, err := a.keyring.Get(pin)
	switch {
	case errors.Is(err, errNoKey):
		return nil, fault.Errorf(fault.Unavailable, "node %s has not received the cluster's CA key yet: try again in a few seconds", a.cluster.Node())
	case err != nil:
		return nil, fault.Errorf(fault.Unavailable, "node %s cannot open the cluster's CA key: %s", a.cluster.Node(), err)
	}
	return ca, nil
}

// issueRequest asks the leader to issue a client or listener certificate.
type issueRequest struct {
	api.CertRequest
	// Renews is the serial number of the certificate that authenticated the request.
	Renews string `json:"renews,omitempty"`
}

// handleIssue runs on the leader. It signs a client certificate, or a listener certificate if r has server
// names, and records it in the Raft log. It also generates the key unless r has a CSR.
func (a *Authority) handleIssue(ctx context.Context, r issueRequest) (api.IssuedCert, error) {
	rec := a.TrustConfig()
	kind, signer, p := KindClient, rec.Clients, mtls.Profile{Kind: mtls.KindClient, Name: r.Name, Names: r.ServerNames, Lifetime: r.Lifetime}
	if len(r.ServerNames) > 0 {
		kind, signer, p.Kind = KindListener, rec.Nodes, mtls.KindServer // clients already trust the node CA
	} else if u, exists := a.store.Policy().User(r.Name); exists {
		p.Tenant = u.Tenant
	}
	var out api.IssuedCert
	var err error
	if p.Key, err = ParseKeyAlgorithm(r.Algorithm); err != nil {
		return out, err
	}
	ca, err := a.openCA(signer)
	if err != nil {
		return out, err
	}
	if len(r.CSR) == 0 {
		out.CertPEM, out.KeyPEM, err = ca.Issue(p, a.wallTime())
	} else {
		out.CertPEM, err = ca.Sign(r.CSR, p, a.wallTime())
	}
	if err != nil {
		return out, fault.As(fault.Invalid, err)
	}
	c, err := a.recordCert(ctx, out.CertPEM, &logpb.CertPut{Subject: r.Name, Kind: kind, Renews: r.Renews})
	if err != nil {
		return out, err
	}
	if kind == KindClient {
		a.awaitRecord(ctx, r.Name, c)
	}
	out.Cert = api.Cert{Serial: mtls.Serial(c), Subject: r.Name, Kind: kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter}
	out.CAPEM = rec.Trusted
	return out, nil
}

// ParseKeyAlgorithm parses the name of a key algorithm in an API request. The default is ECDSA P-256.
func ParseKeyAlgorithm(name string) (mtls.KeyAlgorithm, error) {
	switch name {
	case "", api.AlgorithmECDSA:
		return mtls.ECDSAP256, nil
	case api.AlgorithmEd25519:
		return mtls.Ed25519, nil
	case api.AlgorithmRSA, api.AlgorithmRSA3072:
		return mtls.RSA3072, nil
	case api.AlgorithmRSA2048:
		return mtls.RSA2048, nil
	case api.AlgorithmRSA4096:
		return mtls.RSA4096, nil
	}
	return "", fault.Errorf(fault.Invalid, "unknown key algorithm %q: choose ecdsa or ed25519, or rsa-2048, rsa-3072 or rsa-4096 for older devices", name)
}

// IssueCert asks the leader to issue a client certificate, or a listener certificate if r has server names.
func (a *Authority) IssueCert(ctx context.Context, r api.CertRequest) (api.IssuedCert, error) {
	if err := a.checkPreviousCert(r.Previous); err != nil {
		return api.IssuedCert{}, err
	}
	if r.Succeeds != "" && a.store.Revoked(r.Succeeds) {
		return api.IssuedCert{}, fault.CertificateRevokedMeanwhile.New()
	}
	r.Previous, r.Succeeds = nil, "" // The leader does not check them again.
	if len(r.ServerNames) > 0 {
		r.ServerNames = append(r.ServerNames, a.cfg().ServerNames...)
	}
	issued, err := a.issueRPC.CallLeader(ctx, issueRequest{CertRequest: r})
	if err != nil {
		return issued, err
	}
	u, exists := a.store.Policy().User(r.Name)
	cas := judgeListeners(issued.CAPEM, a.allListeners(ctx), u.Tenant)
	if issued.CAPEM = cas.DevicePEM; issued.Kind == KindClient {
		issued.Untrusted, issued.Warned = a.AcceptedAfter(ctx) == math.MaxInt64, cas.Warned
		// A user with a role for the API presents its certificate there.
		if cas.NeedsPassword && exists && u.Hash == "" && !u.Borrowed() && api.UserRole(u.Roles) == "" {
			issued.Warn(fault.PasswordAlsoNeeded.New())
		}
	}
	return issued, nil
}

// RenewCert asks the leader for a client certificate that replaces the one with this serial number.
// Applying the command fails if the old certificate is no longer renewable.
func (a *Authority) RenewCert(ctx context.Context, r api.CertRequest, serial string) (api.IssuedCert, error) {
	return a.issueRPC.CallLeader(ctx, issueRequest{CertRequest: r, Renews: serial})
}

// ListCerts returns all certificates that are recorded in the replicated state.
func (a *Authority) ListCerts(ctx context.Context) ([]api.Cert, error) {
	var out []api.Cert
	after := a.AcceptedAfter(ctx)
	for _, c := range a.store.Certs() {
		one := ToAPICert(c)
		one.Untrusted = c.Kind == KindClient && c.NotBefore <= after
		out = append(out, one)
	}
	return out, nil
}

// ToAPICert converts a stored certificate record to its API form.
func ToAPICert(c *logpb.Cert) api.Cert {
	if c.Kind == KindUnknown {
		return api.Cert{Serial: c.Serial, Kind: c.Kind, Revoked: c.Revoked}
	}
	return api.Cert{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, Revoked: c.Revoked,
		NotBefore: time.Unix(c.NotBefore, 0), NotAfter: time.Unix(c.NotAfter, 0),
	}
}

// SignNode signs and records the mesh certificate of a joining node, and returns it in PEM.
func (a *Authority) SignNode(ctx context.Context, id string, names []string, csr []byte) ([]byte, error) {
	ca, err := a.nodeCA()
	if err != nil {
		return nil, err
	}
	return a.signNodeWith(ctx, ca, id, renewRequest{Names: names, CSR: csr})
}

// CheckSigningKey returns an error if this node cannot open the CA key that signs node certificates.
func (a *Authority) CheckSigningKey() error {
	_, err := a.nodeCA()
	return err
}

// signNodeWith signs a mesh or listener certificate for node id, records it, and returns it in PEM.
func (a *Authority) signNodeWith(ctx context.Context, ca *mtls.CA, id string, r renewRequest) ([]byte, error) {
	now, kind, p := a.wallTime(), KindNode, mtls.Profile{Kind: mtls.KindNode, Name: id, Names: r.Names, ForClients: r.ForClients}
	if r.ForClients {
		kind, p.Lifetime = KindListener, listenerLifetime(a.store.EachCert, id, now)
	}
	cert, err := ca.Sign(r.CSR, p, now)
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	_, err = a.recordCert(ctx, cert, &logpb.CertPut{Subject: id, Kind: kind})
	return cert, err
}

// recordCert stores a record of an issued certificate through the Raft log, so that it can be listed and
// revoked. It fills in put's serial number, validity and key hash, and returns the parsed certificate.
func (a *Authority) recordCert(ctx context.Context, certPEM []byte, put *logpb.CertPut) (*x509.Certificate, error) {
	certs, err := mtls.ParseCertificates("the issued certificate", certPEM)
	if err != nil {
		return nil, err
	}
	c := certs[0]
	put.Serial, put.NotBefore, put.NotAfter = mtls.Serial(c), c.NotBefore.Unix(), c.NotAfter.Unix()
	if put.Kind == KindClient {
		if put.KeyHash, err = KeyHash(c.PublicKey); err != nil {
			return nil, err
		}
	}
	return c, a.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: put}})
}

// RevokeCommand returns the Raft log command that revokes c.
func RevokeCommand(c *logpb.Cert) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: true,
	}}}
}

// RevokeNode revokes the mesh certificates of a node. It leaves the node's listener certificates alone,
// because only clients verify those, and clients do not learn of revocations.
func (a *Authority) RevokeNode(ctx context.Context, node string) error {
	for _, c := range a.store.Certs() {
		if c.Kind != KindNode || c.Subject != node || c.Revoked {
			continue
		}
		if err := a.cluster.Propose(ctx, RevokeCommand(c)); err != nil {
			return err
		}
	}
	return nil
}

// KeyHash returns the SHA-256 of a public key in PKIX form, regardless of how a request encoded the key.
func KeyHash(key crypto.PublicKey) ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, fmt.Errorf("the public key cannot be used: %w", err)
	}
	sum := sha256.Sum256(der)
	return sum[:], nil
}

// maxExpiryWarning is the longest time before its expiry that a client certificate counts as expiring.
const maxExpiryWarning = 30 * 24 * time.Hour

// newCertGauge returns the metric that counts issued client certificates by state.
func newCertGauge() *prometheus.GaugeVec {
	by := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "mqcluster_tls_issued_certificates",
		Help: "Client certificates issued by the cluster CA, by state: good, expiring (within 30 days and in the last third of their lifetime), expired or revoked. Updated once a minute.",
	}, []string{"state"})
	for _, s := range []string{"good", "expiring", "expired", "revoked"} {
		by.WithLabelValues(s)
	}
	return by
}

// updateCertGauge recounts the client certificates by state, and updates HasPostdatedCerts.
func (a *Authority) updateCertGauge(context.Context) {
	now := time.Now()
	by := map[string]int{"good": 0, "expiring": 0, "expired": 0, "revoked": 0}
	postdated := false
	for c := range a.store.EachCert {
		postdated = postdated || c.Kind == KindClient && c.NotBefore > now.Unix()
		until := time.Unix(c.NotAfter, 0)
		switch {
		case c.Kind != KindClient:
		case c.Revoked:
			by["revoked"]++
		case until.Before(now):
			by["expired"]++
		case until.Before(now.Add(mtls.WarningPeriod(time.Unix(c.NotBefore, 0), until, maxExpiryWarning))):
			by["expiring"]++
		default:
			by["good"]++
		}
	}
	a.postdated.Store(postdated)
	for state, k := range by {
		a.certGauge.WithLabelValues(state).Set(float64(k))
	}
}

// HasPostdatedCerts reports whether the last count found a client certificate that is not valid yet.
func (a *Authority) HasPostdatedCerts() bool { return a.postdated.Load() }
