package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/login/backend"
)

// OldBroker returns a dialer for the broker that clients are being migrated from, and a version that changes
// with that broker's settings. The version is 0 if there is no migration. It does not block.
type OldBroker func() (version uint64, dial func(context.Context) (net.Conn, error))

// Backends queries the authentication backends about users, and stores their responses in the Raft log.
type Backends struct {
	*shared
	conns      *connRegistry
	disconnect func(revokedConn)
	oldBroker  OldBroker

	clients       backendCache
	dashboardLDAP ldapClientCache
	limits        loginLimits
	growth        loginGrowth
	inFlight      singleflight.Group                        // merges identical concurrent backend requests
	lastStored    simplelru.LRUCache[string, auth.Password] // by user; see hashPassword
	loginRPC      *cluster.RPC[loginRequest, loginResponse]
	lockoutRPC    *cluster.RPC[backend.Login, backend.LockoutStatus]
	sampleRPC     *cluster.RPC[string, backend.Sample]
}

// backendCache holds the clients of the active backends, and the settings that they were created from.
type backendCache struct {
	mu               sync.Mutex
	config           *config.Sources
	oldBrokerVersion uint64
	all              []*backend.Backend
	// askedPerConnectionUntil is when the HTTP backend was last replaced while it had per_connection.
	askedPerConnectionUntil time.Time
	// binds outlives configuration changes, which must not reset the count of failed binds.
	binds backend.BindTracker
}

// active returns the enabled backends in the order in which they are tried, and recreates them if their
// settings have changed. The old broker of a migration comes last, unless auth.sources.order lists a broker.
func (b *Backends) active() []*backend.Backend {
	c, s := &b.cfg().Auth.Sources, &b.clients
	version, dial := b.oldBroker()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.oldBrokerVersion != version || s.config != c && !reflect.DeepEqual(s.config, c) {
		if s.config != nil && s.config.HTTP.PerConnection {
			s.askedPerConnectionUntil = time.Now()
		}
		s.all = nil
		for _, name := range c.Order {
			s.all = append(s.all, b.clients.binds.NewBackend(name, c))
		}
		if version != 0 && !slices.Contains(c.Order, auth.FromBroker) {
			s.all = append(s.all, backend.New(auth.FromBroker, backend.CheckAtBroker(dial), c.Requests, c.Timeout))
		}
	}
	s.config, s.oldBrokerVersion = c, version
	return s.all
}

// mayBeSuperseded reports whether backend s may have given an answer for one connection, which is not cached, after the
// answer of that time.
func (b *Backends) mayBeSuperseded(s *backend.Backend, answered time.Time) bool {
	b.clients.mu.Lock()
	defer b.clients.mu.Unlock()
	return s.Name == auth.FromHTTP && answered.Before(b.clients.askedPerConnectionUntil)
}

// candidatesFor returns the active backends that may authenticate u: all of them if u is unknown.
func (b *Backends) candidatesFor(u auth.User, known bool) []*backend.Backend {
	return slices.DeleteFunc(slices.Clone(b.active()), func(s *backend.Backend) bool { return known && !u.MayComeFrom(s.Name) })
}

// backendOf returns the active LDAP or HTTP backend that is the authority for a user, or nil.
func (b *Backends) backendOf(name string) *backend.Backend {
	u, _ := b.store.Policy().User(name)
	if !u.Borrowed() {
		return nil
	}
	return b.activeNamed(u.Source)
}

// activeNamed returns the active backend with this name, or nil.
func (b *Backends) activeNamed(name string) *backend.Backend {
	for _, s := range b.active() {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// ProbeDue is a periodic task that probes failed or idle backends, to detect outages and recoveries.
func (b *Backends) ProbeDue(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	probed := slices.Clone(b.active())
	if s := b.dashboardBackend(); s != nil {
		probed = append(probed, s)
	}
	for _, s := range probed {
		if s.NeedsProbe() {
			all.Go(func() { _ = s.Probe(ctx) }) // DownBackends reports the result
		}
	}
}

// DownBackends maps the name of each authentication backend that this node cannot use to the reason.
func (a *Authenticator) DownBackends() map[string]string { return a.Backends.downReasons() }

func (b *Backends) downReasons() map[string]string {
	down := map[string]string{}
	for _, s := range b.active() {
		if err := s.DownReason(); err != nil {
			down[s.Name] = auth.Shorten(redact.Text(err.Error()), 400)
		}
	}
	return down
}

func (a *Authenticator) openBackends(d Deps) error {
	b := &Backends{shared: &a.shared, conns: &a.conns, disconnect: a.disconnect, oldBroker: d.OldBroker, limits: loginLimitsFor(d.MemoryLimit)}
	if b.oldBroker == nil {
		b.oldBroker = func() (uint64, func(context.Context) (net.Conn, error)) { return 0, nil }
	}
	b.clients.binds.File = d.BindFile
	b.lastStored, _ = lru.New[string, auth.Password](maxSharedHashes) // It fails only for a size below 1.
	a.Backends = b
	b.loginRPC = cluster.Serve(a.cluster, "/v1/sources", b.serveLogin)
	b.lockoutRPC = cluster.Serve(a.cluster, "/v1/lockout", b.serveLockoutStatus)
	b.sampleRPC = cluster.Serve(a.cluster, "/v1/known-users", b.serveSample)
	return a.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_sources_down", Help: "Authentication backends that this node cannot query.",
	}, func() float64 { return float64(len(a.DownBackends())) }))
}

// TestSources probes every configured authentication backend, enabled or not, and tries the login in q if
// there is one. It stores no user.
func (a *Authenticator) TestSources(ctx context.Context, q api.SourceTest) ([]api.SourceAnswer, error) {
	if q.User != "" && (auth.ValidUser(q.User) != nil && !a.cfg().Auth.Sources.HTTP.PerConnection || len(q.Password) == 0) {
		return nil, fault.Errorf(fault.Invalid, "a test requires both a user name and a password, or neither")
	}
	if _, err := netip.ParseAddr(q.Address); err != nil && q.Address != "" {
		return nil, fault.Errorf(fault.Invalid, "%.80q is not an IP address: give the client's address without a port", q.Address)
	}
	c, all := &a.cfg().Auth.Sources, slices.Clone(a.Backends.active())
	inForce := len(all)
	for _, name := range []string{auth.FromLDAP, auth.FromHTTP, auth.FromBroker} {
		if s := a.Backends.clients.binds.NewBackend(name, c); s != nil && !slices.Contains(c.Order, name) {
			all = append(all, s)
		}
	}
	answers := []api.SourceAnswer{}
	for i, s := range all {
		out, began := api.SourceAnswer{Source: s.Name, InForce: i < inForce, Result: api.Answers}, time.Now()
		err := s.Probe(context.WithoutCancel(ctx))
		if (err == nil || errors.Is(err, backend.ErrUndecided)) && q.User != "" {
			l := backend.Login{User: q.User, Password: q.Password, ClientID: q.ClientID, Address: cmp.Or(q.Address, backend.ExampleAddress)}
			err = a.Backends.testLogin(ctx, s, l, &out)
		} else if err == nil {
			err = s.DownReason()
		}
		if err != nil {
			if out.Result, out.Detail = api.Fails, redact.Text(err.Error()); errors.Is(err, backend.ErrDenied) || errors.Is(err, auth.ErrWithheld) {
				out.Result = api.Refuses
			}
		}
		out.Took = time.Since(began).Milliseconds()
		answers = append(answers, out)
	}
	return answers, nil
}

// testLogin tries a login at one backend, with a real login's LDAP lockout protection, and fills in out.
func (b *Backends) testLogin(ctx context.Context, s *backend.Backend, l backend.Login, out *api.SourceAnswer) error {
	if s.Name == auth.FromLDAP {
		if h := b.lockoutStatus(ctx, l); h.Reason != "" && !h.Exempt {
			return refusalError{Refusal: h.Reason, Withheld: true}
		}
	}
	return s.Authenticate(ctx, l, true, func(g backend.Account) error {
		s.RememberLogin(l) // an accepted user shows that refusals of others are real
		out.Result, out.Roles, out.Rules = api.Accepts, g.Roles, g.RuleTexts()
		_, err := b.tenantOfAccount(s.Name, cmp.Or(g.Name, l.User), g)
		return err
	})
}

// DescribeOrigin returns a sentence with a user's origin, such as LDAP, and what it was granted there. It
// returns "" for a user that an operator created.
func (a *Authenticator) DescribeOrigin(user string) string {
	u, _ := a.store.Policy().User(user)
	if u.Source == "" {
		return ""
	}
	return fmt.Sprintf("user %q is from %s, with %s", user, u.Source, u.Grant)
}

// bindCountingNode returns the node that counts a user's failed LDAP binds, normally its home node.
func (b *Backends) bindCountingNode(name string) string {
	if _, led := b.cluster.Leader(); !led { // without a quorum, nodes that are down are not marked as such
		return b.cluster.Node()
	}
	return b.homeNode(name)
}

// lockoutStatus fetches an account's lockout protection status from the node that counts its failed binds. If
// that RPC fails, it returns this node's status, because logins then fall back to this node too.
func (b *Backends) lockoutStatus(ctx context.Context, l backend.Login) backend.LockoutStatus {
	h, err := b.lockoutRPC.CallNode(ctx, b.bindCountingNode(l.User), l)
	if err != nil {
		h, _ = b.serveLockoutStatus(ctx, l) // the caller's own request will report a failing directory
	}
	return h
}

func (b *Backends) serveLockoutStatus(ctx context.Context, l backend.Login) (backend.LockoutStatus, error) {
	s := b.anyLDAPBackend()
	if s == nil {
		return backend.LockoutStatus{}, backend.ErrNoLookup
	}
	h, err := s.CheckLockout(ctx, l)
	if h.Reason != "" {
		h.Reason = b.addLockoutRemedy(h.Reason)
	}
	return h, err
}

// anyLDAPBackend returns an LDAP client, or nil. It prefers one in use, which knows the server that responds.
func (b *Backends) anyLDAPBackend() *backend.Backend {
	if s := b.activeNamed(auth.FromLDAP); s != nil {
		return s
	}
	return cmp.Or(b.dashboardBackend(), b.clients.binds.NewBackend(auth.FromLDAP, &b.cfg().Auth.Sources))
}

// addLockoutRemedy appends how to lift this node's limit on failed binds, which works with any directory.
func (b *Backends) addLockoutRemedy(reason string) string {
	return fmt.Sprintf("%s; to lift the limit earlier, set auth.sources.ldap.max_failures to 0 on node %s and run mqcluster config apply, and restore it after the user has logged in", reason, b.cluster.Node())
}
