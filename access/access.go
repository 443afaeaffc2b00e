// Package access decides who may come in: clients by a password, a certificate, a token or
// SCRAM, operators of the API by a token or a certificate. It keeps out who is banned,
// slows down who guesses, and ends the connections whose proof holds no longer.
package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/authority"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/identity"
	mtls "github.com/mqcluster/mqcluster/tls"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"
)

// Deps of a Control.
type Deps struct {
	Config  func() *configuration.Config // in force, which may change
	Cluster *cluster.Cluster
	Store   *fsm.Store
	Secrets *authority.Secrets
	// Trusts reports whether a certificate is of a CA that the cluster trusts now.
	Trusts func(*x509.Certificate) bool
	// Memory is the node's memory limit in bytes, which sizes the password cache.
	Memory uint64
	// Kick ends the connection of a client for an MQTT 5 reason, and reports whether it had
	// one.
	Kick func(client string, reason byte) bool
	// OldBroker may be nil.
	OldBroker  OldBroker
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Control is the access control of one node.
type Control struct {
	cfg     func() *configuration.Config
	cluster *cluster.Cluster
	store   *fsm.Store
	trusts  func(*x509.Certificate) bool
	kick    func(client string, reason byte) bool
	log     *slog.Logger
	reg     prometheus.Registerer

	verifier  *auth.Verifier
	memory    *auth.Memory
	guard     *guard
	tokens    *identity.Tokens // nil without
	keys      *identity.Keys   // of them; nil without
	rehashes  rehashes
	proofs    proofs
	cacheSync *cacheSync

	oldBroker  OldBroker
	sources    sources
	logins     singleflight.Group // that sources are being asked about
	askSources *cluster.Question[firstLogin, verdict]

	expelMu   sync.Mutex
	recheck   chan struct{} // users changed
	caChanged atomic.Bool   // clients' certificates are to be looked at again

	askEnforced *cluster.Question[cluster.None, cluster.None]

	ctx    context.Context //nolint:containedctx // it ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

var (
	_ broker.Authenticator = (*Control)(nil)
	_ admin.Access         = (*Control)(nil)
)

// Open has the node answer what the others ask. It must be called before the mesh is
// started.
func Open(ctx context.Context, d Deps) (*Control, error) {
	a := &Control{
		cfg: d.Config, cluster: d.Cluster, store: d.Store, trusts: d.Trusts, kick: d.Kick,
		log: d.Logger, reg: d.Registerer, recheck: make(chan struct{}, 1),
	}
	if a.oldBroker = d.OldBroker; a.oldBroker == nil {
		a.oldBroker = func() (uint64, string, func() (*tls.Config, error)) { return 0, "", nil }
	}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	if err := a.openCache(d.Memory); err != nil {
		return nil, err
	}
	workers := a.Workers()
	a.verifier = auth.NewVerifier(workers, workers*verifyQueue, a.memory, a.renewHash)
	if err := errors.Join(a.openGuard(), a.Configure(), a.countChecks(), a.openSources()); err != nil {
		return nil, err
	}
	if err := a.openTokens(ctx); err != nil {
		return nil, err
	}
	a.askEnforced = cluster.Serve(a.cluster, "/v1/enforced", a.enforce)
	a.wg.Go(a.refreshLoop)
	a.wg.Go(a.expelLoop)
	d.Secrets.Use(func(k authority.Keys) { a.cacheSync.setKey(k.ID, k.Password) })
	return a, nil
}

// Configure takes over what has changed in the configuration: the limits of abuse, and the
// cost of passwords.
func (a *Control) Configure() error {
	a.guard.configure(a.cfg().Abuse)
	return a.verifier.SetCost(a.cfg().Auth.HashCost())
}

// Abuse is by what it is judged who goes too far.
func (a *Control) Abuse() configuration.Abuse {
	a.guard.mu.Lock()
	defer a.guard.mu.Unlock()
	return a.guard.limits
}

// Close waits for what is under way.
func (a *Control) Close() error {
	a.cancel()
	a.wg.Wait()
	a.cacheSync.wait()
	if a.keys == nil {
		return nil
	}
	return a.keys.Close()
}

// Authenticate returns the user that the credentials prove: the name in the
// certificate where the listener says so, else that in a token in the place of the
// password, else user name and password. Where several are there they must agree.
func (a *Control) Authenticate(ctx context.Context, c broker.Credentials) (string, error) {
	if err := a.guard.admits(c, c.Username); err != nil {
		return "", err
	}
	user, err := a.prove(ctx, c)
	return user, a.guard.judged(c, user, err)
}

// prove returns the user that the credentials prove.
func (a *Control) prove(ctx context.Context, c broker.Credentials) (string, error) {
	l := a.proofs.listenerOf(c)
	policy := a.store.Policy()
	certName, err := certificateUser(l, c)
	if err != nil {
		return "", err
	}
	switch {
	case certName != "":
		if c.HasUsername && c.Username != certName {
			return "", fmt.Errorf("%w: the certificate is of user %q and the CONNECT of user %q: use one name", auth.ErrUnknownUser, certName, c.Username)
		}
		a.proofs.shown(c, certName, 0)
		return certName, admits(policy, certName)
	case a.tokens != nil && identity.IsToken(c.Password):
		return a.proveToken(ctx, c)
	case !c.HasUsername && l != nil && l.AllowAnonymous:
		a.proofs.shown(c, "", 0)
		return "", nil
	case !c.HasUsername:
		return "", auth.ErrNoCredentials
	}
	return c.Username, a.provePassword(ctx, c)
}

// verifyPassword compares the password with the hash in the log.
func (a *Control) verifyPassword(ctx context.Context, c broker.Credentials) error {
	policy := a.store.Policy()
	// Noted first: a change while the password is being verified is seen too.
	u, ok := policy.User(c.Username)
	if ok {
		a.proofs.shown(c, c.Username, u.Version)
	}
	if err := a.verifier.Authenticate(ctx, policy, c.Username, c.Password); err != nil {
		return err
	}
	// A change that came before the note was looked for in vain there.
	if now, still := a.store.Policy().User(c.Username); !still || now.Disabled || now.Version != u.Version {
		return auth.ErrWrongPassword
	}
	a.keepScram(u, c.Password)
	return nil
}

// admits reports whether a user that a certificate proves may connect.
func admits(p *auth.Policy, name string) error {
	u, ok := p.User(name)
	switch {
	case !ok:
		return auth.ErrUnknownUser
	case u.Disabled:
		return auth.ErrDisabled
	}
	return nil
}

// certificateUser is the user that the certificate names, empty where the
// listener does not take users from certificates or none came.
func certificateUser(l *configuration.Listener, c broker.Credentials) (string, error) {
	if l == nil || l.Identity == configuration.IdentityNone || l.Identity == "" || len(c.Certificates) == 0 {
		return "", nil
	}
	return mtls.ClientName(c.Certificates[0], l.Identity)
}

// Quota implements broker.Authenticator.
func (a *Control) Quota(user string) auth.Quota {
	u, _ := a.store.Policy().User(user)
	return u.Quota
}

// Version implements broker.Authenticator.
func (a *Control) Version() uint64 { return a.store.Policy().Version() }
