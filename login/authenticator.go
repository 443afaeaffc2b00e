// Package login authenticates MQTT clients (by password, certificate, JWT or SCRAM), API callers and
// dashboard users. It enforces bans, throttles password guessing, and disconnects clients that have lost
// their access. A "source" in the configuration, the API and package auth is an authentication backend.
package login

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// State is the part of fsm.Store that logins read.
type State interface {
	APIToken(id string) *logpb.ApiToken
	AppliedIndex() uint64
	AccessVersion() uint64
	Bans() *auth.Bans
	ClientLogin(user, client string) *logpb.User
	Device(client string) (d fsm.Device, found bool, err error)
	FormerPolicies(user string, since int64) iter.Seq2[int64, *auth.Policy]
	IsPasswordExpired(name string, now time.Time) bool
	Limits() fsm.Limits
	Members() []*logpb.Member
	Policy() *auth.Policy
	Revoked(serial string) bool
	Secret(name string) []byte
	StoredLogins() []fsm.StoredLogin
	Tenants() fsm.Tenants
	User(name string) *logpb.User
	Wall(stamp int64) time.Time
}

// Deps holds the dependencies of Open.
type Deps struct {
	Config  func() *config.Config // returns the current configuration
	Cluster *cluster.Cluster
	Store   State
	Secrets *ca.Secrets
	// IsTrusted reports whether a certificate was issued by a CA that the cluster currently trusts.
	IsTrusted func(*x509.Certificate) bool
	// CheckUnrecorded reports whether a certificate of which the store has no record is revoked.
	CheckUnrecorded func(serial string, cert *x509.Certificate) bool
	// IsRevokedByCRL reports whether the listener's current CRLs revoke a client's chain. It must not block.
	IsRevokedByCRL func(*config.Listener, []*x509.Certificate) bool
	// MemoryLimit is the node's memory limit in bytes, which sizes the password cache and the stored logins.
	MemoryLimit uint64
	// Kick disconnects the client if it is connected from remote, and reports whether it was.
	Kick func(client string, remote netip.AddrPort, why broker.KickReason) bool
	// BindFile is the file that keeps an LDAP refusal of the service account across restarts.
	BindFile string
	// OldBroker may be nil.
	OldBroker  OldBroker
	Problems   *problems.Registry
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// shared holds what Authenticator, Backends and Dashboard all use. Its fields do not change after Open.
type shared struct {
	ctx      context.Context //nolint:containedctx // it ends with Close
	cfg      func() *config.Config
	cluster  *cluster.Cluster
	store    State
	log      *slog.Logger
	verifier *auth.Verifier
	cache    *auth.Memory
	guard    *abuseGuard

	jwtNamesTenant bool // auth.jwt.tenant_claim is set
}

// Authenticator authenticates a node's MQTT clients and API callers, and disconnects clients that lose access.
type Authenticator struct {
	shared
	Backends  *Backends
	Dashboard *Dashboard

	isTrusted func(*x509.Certificate) bool
	kick      func(client string, remote netip.AddrPort, why broker.KickReason) bool
	reg       prometheus.Registerer

	checkUnrecorded func(serial string, cert *x509.Certificate) bool
	isRevokedByCRL  func(*config.Listener, []*x509.Certificate) bool

	jwtVerifier *mechanism.TokenVerifier // nil unless auth.jwt is configured
	jwtKeys     *mechanism.KeySet        // likewise
	rehashing   sync.Map                 // names of the users whose hash or SCRAM keys are being replaced
	conns       connRegistry
	cacheSync   *cacheSync

	sweepMu     sync.Mutex
	sweepNeeded chan struct{} // signals sweepLoop
	caChanged   atomic.Bool   // the next sweep must check certificates against the trusted CAs

	enforceRPC *cluster.RPC[cluster.None, cluster.None]

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

var (
	_ broker.Authenticator = (*Authenticator)(nil)
	_ admin.Access         = (*Authenticator)(nil)
)

// Open creates the node's authenticator, registers its RPCs and metrics, and starts its background loops. It
// must be called before the mesh is started.
func Open(ctx context.Context, d Deps) (*Authenticator, error) {
	a := &Authenticator{
		shared:    shared{cfg: d.Config, cluster: d.Cluster, store: d.Store, log: d.Logger},
		isTrusted: d.IsTrusted, kick: d.Kick, reg: d.Registerer, sweepNeeded: make(chan struct{}, 1),
		checkUnrecorded: d.CheckUnrecorded, isRevokedByCRL: d.IsRevokedByCRL,
	}
	a.ctx, a.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if err := a.openCache(d.MemoryLimit); err != nil {
		return nil, err
	}
	workers := a.HashWorkers()
	a.verifier = auth.NewVerifier(workers, workers*maxQueuedPerWorker, a.cache, a.beginRehash)
	if err := errors.Join(a.openAbuseGuard(d.Problems), a.Configure(), a.registerCheckMetrics(), a.openBackends(d), a.openDashboard()); err != nil {
		return nil, err
	}
	if err := a.openJWTVerifier(ctx); err != nil {
		return nil, err
	}
	a.enforceRPC = cluster.Serve(a.cluster, "/v1/enforced", a.serveEnforce)
	a.wg.Go(a.refreshLoop)
	a.wg.Go(a.sweepLoop)
	d.Secrets.Subscribe(func(k ca.Keys) { a.cacheSync.setKey(k.ID, k.Password) })
	return a, nil
}

// Configure applies the current abuse limits and password hashing cost, and has the open connections
// rechecked, because the list of authentication backends may have changed.
func (a *Authenticator) Configure() error {
	a.PolicyChanged()
	a.guard.configure(a.cfg().Abuse)
	return a.verifier.SetCost(a.cfg().Auth.HashCost())
}

// AbuseLimits returns the limits that currently apply to failed logins, scanning and rapid reconnects.
func (a *Authenticator) AbuseLimits() config.Abuse {
	a.guard.mu.Lock()
	defer a.guard.mu.Unlock()
	return a.guard.limits
}

// Close stops the background goroutines and waits for them.
func (a *Authenticator) Close() error {
	a.cancel()
	a.wg.Wait()
	a.cacheSync.wait()
	a.guard.sync.wait()
	if a.jwtKeys == nil {
		return nil
	}
	return a.jwtKeys.Close()
}

// Authenticate returns the user that the credentials prove. It uses the name in the certificate if the
// listener is configured for that, otherwise a JWT in the password field, otherwise the user name and
// password. If several of them name a user, they must agree.
func (a *Authenticator) Authenticate(ctx context.Context, c broker.Credentials) (string, error) {
	if err := a.guard.checkBans(c); err != nil {
		return "", err
	}
	e, err := a.verifyCredentials(ctx, c)
	if err == nil {
		err = a.completeLogin(ctx, c, e)
	}
	if err != nil {
		return "", err
	}
	a.guard.recordLogin(c, e.user)
	return e.user, nil
}

// verifyCredentials checks the certificate name, JWT or password. completeLogin then decides about access.
func (a *Authenticator) verifyCredentials(ctx context.Context, c broker.Credentials) (authResult, error) {
	l := a.conns.listenerOf(c)
	certName, err := CertificateUser(l, c.Certificates)
	switch {
	case err != nil:
		return authResult{}, err
	case certName != "":
		if c.HasUsername && c.Username != certName {
			return authResult{}, fmt.Errorf("%w: the certificate is for user %q but the CONNECT is for user %.80q",
				auth.ErrUsernameMismatch, certName, c.Username)
		}
		return authResult{user: certName, byCertificate: true}, nil
	case a.jwtVerifier != nil && mechanism.IsToken(c.Password):
		e, err := a.verifyJWT(ctx, c)
		if isBadCredentials(err) {
			a.guard.recordBadJWT(c)
		}
		return e, err
	case !c.HasUsername && l != nil && l.AllowAnonymous:
		return authResult{}, nil
	case c.Username != "" && a.Backends.asksPerConnection(c.Username):
		return a.verifyPerConnection(ctx, c)
	case c.Username == "" || len(c.Password) == 0:
		return authResult{}, auth.ErrNoCredentials
	}
	return a.verifyPasswordThrottled(ctx, c)
}

// completeLogin is the last step of every login method. It reconfirms the user with its backend if that is
// due, applies the access check that the connection must pass from then on, and records the login.
func (a *Authenticator) completeLogin(ctx context.Context, c broker.Credentials, e authResult) (err error) {
	if e.confirmed.IsZero() { // otherwise the backend has just accepted it
		if e.confirmed, err = a.Backends.confirmAccess(ctx, e); err != nil {
			return err
		}
	}
	if e.login != nil {
		e.expires = passwordExpiry(a.Backends.storedAnswer(e), e.passwordID)
		// The refusal of a password that has expired is no sign of an outage.
		if s := a.Backends.backendOf(e.user); s != nil && e.expires.IsZero() {
			s.RememberLogin(*e.login)
		}
	}
	return a.conns.admit(c, e, a.accessState)
}

// CertificateUser returns the user name in a client's verified certificate chain. It returns "" if there is no
// certificate, if the listener does not take user names from certificates, and with an error.
func CertificateUser(l *config.Listener, chain []*x509.Certificate) (string, error) {
	if l == nil || l.Identity == config.IdentityNone || l.Identity == "" || len(chain) == 0 {
		return "", nil
	}
	from := l.Identity
	if from == config.IdentityCN && (l.AllowUnknown || l.IgnoreUsername) {
		from = mtls.FromFirstCN // these options are for devices that were set up for Mosquitto
	}
	name, err := mtls.ClientName(chain[0], from)
	if err != nil {
		return "", err
	}
	return name, nil
}

// Quota returns the user's own limits, which override the configured ones.
func (a *Authenticator) Quota(user string) auth.Quota {
	u, _ := a.store.Policy().User(user)
	return u.Quota
}

// Version returns a number that changes whenever an earlier result of Rights or Quota may be out of date.
func (a *Authenticator) Version() uint64 { return a.store.AccessVersion() }

// APIToken returns the name, role and secret hash of the API token with this ID, if there is one.
func (a *Authenticator) APIToken(id string) (admin.APITokenRecord, bool) {
	t := a.store.APIToken(id)
	if t == nil {
		return admin.APITokenRecord{}, false
	}
	return admin.APITokenRecord{Name: t.Name, Role: api.Role(t.Role), Hash: t.Hash}, true
}

// CertUser returns the user and API role for a verified client certificate, or why it has no access.
// It may block on a lookup at the user's authentication backend.
func (a *Authenticator) CertUser(leaf *x509.Certificate) (string, api.Role, error) {
	name, err := mtls.ClientName(leaf, mtls.FromCN)
	if err != nil {
		return "", "", fault.As(fault.Unauthenticated, err)
	}
	// This is checked for each request, because the connection may be older than a revocation or an expiry.
	p := &connRecord{cert: leaf, serial: mtls.Serial(leaf), authResult: authResult{user: name}}
	if _, err = a.Backends.confirmAccess(a.ctx, p.authResult); err == nil {
		_, err = a.accessState().checkIdentity(p)
	}
	if err == nil {
		err = a.accessState().checkUserBan(name)
	}
	if err != nil {
		return "", "", fault.Errorf(fault.Unauthenticated, "the certificate belongs to %q: %s", name, err)
	}
	u, _ := a.store.Policy().User(name)
	role := api.UserRole(u.Roles)
	if role == "" {
		return "", "", fault.Errorf(fault.Denied, "user %q has no API role: assign api-viewer, api-operator or api-admin with mqcluster user roles %s", name, name)
	}
	return name, role, nil
}
