package login

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A user that a backend accepts is stored through the Raft log, with a password hash in our own format. From
// then on it logs in like any other user, on every node, whether or not the backend is up.

// maxAliases limits the alternative login names stored per user. An evicted one costs a backend query.
const maxAliases = 8

// loginRequest is the RPC request to check, at the backends, a password that matches no stored hash.
type loginRequest struct {
	backend.Login
	// Version is the auth.User.LastChange that the password was compared with.
	Version uint64 `json:"version"`
	// Insist forces a backend query even if the user has changed since Version.
	Insist bool `json:"insist,omitempty"`
	// Only, if it is set, names the one backend to query.
	Only string `json:"only,omitempty"`
}

// dedupKey returns a key that is equal for requests which get the same answer. Only an HTTP backend sees the client ID
// and the address.
func (b *Backends) dedupKey(q loginRequest) string {
	client := ""
	if slices.ContainsFunc(b.candidatesFor(b.store.Policy().Find(q.User)), func(s *backend.Backend) bool { return s.Name == auth.FromHTTP }) {
		if b.storesPerAddress(auth.FromHTTP) {
			q.Password = q.PasswordAtAddress()
		}
		if u, _ := b.findUser(q.User, q.ClientID); u.PerClient {
			client = q.ClientID // Even an assigned ID may get a login of its own.
		} else {
			client = auth.LoginKey(q.ClientID)
		}
	}
	return fmt.Sprintf("%d %t %q %x %q %q", q.Version, q.Insist, q.Only, sha256.Sum256(q.Password), q.User, client)
}

// loginResponse is the result of a loginRequest. Without a Refusal, the user changed at the Raft log position
// Version. Proved means that the backend accepted the password, whose ID is then Version.
type loginResponse struct {
	Version uint64 `json:"version,omitempty"`
	Proved  bool   `json:"proved,omitempty"`
	// AtAddress means that the password was stored as backend.Login.PasswordAtAddress.
	AtAddress bool `json:"at_address,omitempty"`
	// User is the name as the backend spells it. It is set with Proved.
	User string `json:"user,omitempty"`
	// Confirmed is the Raft log position at which an already stored password got a new alias or another client.
	Confirmed uint64 `json:"confirmed,omitempty"`
	Refusal   string `json:"refusal,omitempty"`
	Denied    bool   `json:"denied,omitempty"`
	Busy      bool   `json:"busy,omitempty"`
	Withheld  bool   `json:"withheld,omitempty"` // a case of Busy: not tried, to prevent an account lockout

	WrongTenant bool `json:"wrong_tenant,omitempty"` // a case of Denied
	Unusable    bool `json:"unusable,omitempty"`     // a case of Denied: the answer cannot be applied
}

// position returns the Raft log position that a node must have applied to see the reported change.
func (v loginResponse) position() uint64 { return max(v.Version, v.Confirmed) }

// refusalError is a loginResponse with a Refusal, as an error that wraps the matching sentinel error.
type refusalError loginResponse

func (r refusalError) Error() string { return r.Refusal }

func (r refusalError) Unwrap() error {
	switch {
	case r.WrongTenant:
		return auth.ErrTenant
	case r.Unusable:
		return errors.Join(backend.ErrDenied, auth.ErrAnswer)
	case r.Denied:
		return backend.ErrDenied
	case r.Withheld:
		return auth.ErrWithheld
	case r.Busy:
		return auth.ErrBusy
	}
	return auth.ErrUnavailable
}

// loginViaHomeNode has the user's home node query the backends, or does so itself if that RPC fails. Unless
// the login is refused, it blocks until this node has applied the resulting change to the user.
func (b *Backends) loginViaHomeNode(ctx context.Context, q loginRequest) (loginResponse, error) {
	v, err := b.loginRPC.CallNode(ctx, b.homeNode(q.User), q)
	if err != nil && ctx.Err() == nil {
		v, err = b.serveLogin(ctx, q)
	}
	switch {
	case err != nil:
		return v, fmt.Errorf("%w: %w", auth.ErrUnavailable, err)
	case v.Refusal != "":
		return v, refusalError(v)
	case v.Proved && v.AtAddress:
		b.cache.Remember(v.User, v.Version, q.PasswordAtAddress())
	case v.Proved:
		b.cache.Remember(v.User, v.Version, q.Password)
	}
	return v, cluster.Await(ctx, 2*time.Millisecond, func() bool { return b.store.AppliedIndex() >= session.Pos(v.position()).Index() })
}

// homeNode picks, by rendezvous hashing, the running member that queries the backends about a user. So logins
// on any number of nodes cost one query, and one node counts the user's failed LDAP binds.
func (b *Backends) homeNode(user string) string {
	home, most := b.cluster.Node(), uint64(0)
	for _, m := range b.cluster.Members() {
		if weight := xxhash.Sum64String(m.Node + "/" + bareUserName(user)); m.Incarnation != 0 && !m.Witness && weight >= most {
			home, most = m.Node, weight
		}
	}
	return home
}

// bareUserName lower-cases a name and strips its domain: Anna@example.org and EXAMPLE\anna both become anna.
func bareUserName(user string) string {
	user, _, _ = strings.Cut(user[strings.LastIndexByte(user, '\\')+1:], "@")
	return strings.ToLower(user)
}

// serveLogin queries the backends on this node, merging identical concurrent requests. The query continues
// after ctx ends, because the client will retry and the backend has already been contacted.
func (b *Backends) serveLogin(ctx context.Context, q loginRequest) (loginResponse, error) {
	if len(b.active()) == 0 || len(b.downReasons()) > 0 && cluster.Caller(ctx) != "" && cluster.Caller(ctx) != b.cluster.Node() {
		return loginResponse{}, errors.New("this node has no authentication backend, or cannot reach one") // the caller may have better luck
	}
	select {
	case r := <-b.inFlight.DoChan(b.dedupKey(q), func() (any, error) { return b.queryInOrder(q), nil }):
		return r.Val.(loginResponse), nil
	case <-ctx.Done():
		return loginResponse{}, ctx.Err()
	}
}

// backendOrder collects the errors of the backends that have not accepted a login so far.
type backendOrder struct {
	worst      error
	mayBeOwned bool
}

// skips reports whether s must not be asked. The old broker's acceptance makes the user a local one, about whom no backend
// is asked again. So it is not asked if an earlier backend may own the user.
func (o *backendOrder) skips(s *backend.Backend) bool {
	return s.Name == auth.FromBroker && o.mayBeOwned
}

func (o *backendOrder) record(err error) {
	o.mayBeOwned = o.mayBeOwned || !errors.Is(err, backend.ErrDenied) || errors.Is(err, backend.ErrDeniedFinally)
	// A later refusal must not hide why an answer could not be applied.
	hidesAnswer := errors.Is(o.worst, auth.ErrAnswer) && errors.Is(err, backend.ErrDenied)
	if o.worst == nil || errors.Is(o.worst, backend.ErrDenied) && !hidesAnswer {
		o.worst = err
	}
}

// result returns ErrDenied only if all backends have refused: one that is unavailable might have accepted.
func (o *backendOrder) result() error { return cmp.Or(o.worst, backend.ErrDenied) }

// queryInOrder tries the backends in order, and stores the login at the first that accepts it.
func (b *Backends) queryInOrder(q loginRequest) (v loginResponse) {
	u, known := b.findUser(q.User, q.ClientID)
	if u.LastChange() > q.Version && !q.Insist {
		return loginResponse{Version: u.LastChange()}
	}
	var order backendOrder
	for _, s := range b.candidatesFor(u, known) {
		if order.skips(s) || q.Only != "" && s.Name != q.Only {
			continue
		}
		err := s.Authenticate(b.ctx, q.Login, false, func(account backend.Account) (err error) {
			name := cmp.Or(account.Name, q.User)
			if known && strings.EqualFold(name, u.Name) {
				name = u.Name // its rules and sessions survive a change of letter case in the directory
			}
			v, err = b.storeLogin(s.Name, name, q, account)
			return err
		})
		if err == nil {
			return v
		}
		if u.Borrowed() && isAccountRefusal(u, q.User, err) {
			if u.Refusal == "" {
				err = b.verifyRefusal(s, "", err)
			}
			if errors.Is(err, backend.ErrDenied) {
				b.storeRefusal(u, err)
			}
		}
		order.record(err)
	}
	worst := order.result()
	return loginResponse{
		Refusal: worst.Error(), Denied: errors.Is(worst, backend.ErrDenied), WrongTenant: errors.Is(worst, auth.ErrTenant),
		Busy: errors.Is(worst, auth.ErrBusy), Withheld: errors.Is(worst, auth.ErrWithheld), Unusable: errors.Is(worst, auth.ErrAnswer),
	}
}

// storeLogin proposes to store an accepted password, with the account's roles and rules, under name.
func (b *Backends) storeLogin(backendName, name string, q loginRequest, account backend.Account) (v loginResponse, err error) {
	g := account.Grant
	u, known := b.store.Policy().User(name)
	if auth.ValidUser(name) != nil || known && !u.MayComeFrom(backendName) {
		return v, fmt.Errorf("%w: authentication backend %s identifies the user as %q, a name that does not belong to that backend in this cluster", backend.ErrDenied, backendName, name)
	}
	tenant, err := b.tenantOfAccount(backendName, name, account)
	if err != nil {
		return v, err
	}
	if err := b.store.Tenants().Get(tenant).CheckUsers(1); err != nil && !known {
		return v, err // Apply would refuse it too, but only after a hash and a proposal for each retry.
	}
	learn := newUserLearn(u, backendName, g)
	if learn.Name = name; backendName != auth.FromBroker {
		learn.ExpiresAt = moment.ToMillis(account.Expires)
	}
	if alias := strings.ToLower(q.User); name != q.User && !slices.Contains(u.Aliases, alias) {
		learn.Origin.Aliases = slices.Concat([]string{alias}, u.Aliases[:min(len(u.Aliases), maxAliases-1)])
		// Perhaps only the spelling is new. A second hash of the same password would evict another password.
		if id, err := b.verifier.Match(b.ctx, u, q.Password); err == nil {
			learn.Confirm = id
			at, err := b.proposeUserLearn(tenant, learn, fmt.Sprintf("the name %q, %s", q.User, describeGrant(&g)))
			return loginResponse{Proved: true, Version: id, User: name, Confirmed: uint64(at)}, err
		}
	}
	return b.storePassword(tenant, learn, q, g)
}

// storePassword proposes learn with the password of q.
func (b *Backends) storePassword(tenant string, learn *logpb.UserLearn, q loginRequest, g auth.Grant) (v loginResponse, err error) {
	auditDetail := "a password, " + describeGrant(&g)
	atAddress := b.storesPerAddress(learn.Origin.Source)
	if atAddress {
		q.Password = q.PasswordAtAddress()
		auditDetail += ", from " + q.Address
	}
	p, err := b.hashPassword(learn.Origin.Source, learn.Name, q.Password)
	switch {
	case err != nil:
		return v, err
	case storesPerClient(learn.Origin.Source):
		learn.Add, learn.AddId, learn.Client = p.Hash, p.ID, new(b.newLoginKey(learn.Name, q.ClientID, g))
		auditDetail += fmt.Sprintf(", for client %.256q", q.ClientID)
	case learn.Origin.Source != auth.FromBroker:
		learn.Add = p.Hash
	default:
		learn.Hash = &p.Hash
	}
	at, err := b.proposeUserLearn(tenant, learn, auditDetail)
	if p.ID = cmp.Or(p.ID, uint64(at)); err == nil && learn.Client != nil {
		b.cache.Remember(learn.Name, p.ID, q.Password)
		b.lastStored.Add(learn.Name, p)
		b.limitStoredLogins(learn.Name, *learn.Client)
	}
	return loginResponse{Proved: true, Version: p.ID, AtAddress: atAddress, User: learn.Name, Confirmed: uint64(at)}, err
}

// describeGrant returns the beginning of a grant, for the audit log, which has a record for each stored login.
func describeGrant(g *auth.Grant) string {
	const maxRules, maxBytes = 20, 1000
	text := auth.Shorten((&auth.Grant{Roles: g.Roles, Rules: g.Rules[:min(len(g.Rules), maxRules)]}).String(), maxBytes)
	if len(g.Rules) > maxRules {
		text += fmt.Sprintf(" and %d more", len(g.Rules)-maxRules)
	}
	return text
}

func newUserLearn(u auth.User, backendName string, g auth.Grant) *logpb.UserLearn {
	return &logpb.UserLearn{
		Name: u.Name, Version: u.Version,
		Origin: &logpb.Origin{Source: backendName, Roles: g.Roles, Rules: fsm.RuleRecords(g.Rules), Aliases: u.Aliases},
	}
}

// proposeUserLearn proposes c, audited unless auditDetail is "", and returns its Raft log position.
func (b *Backends) proposeUserLearn(tenant string, c *logpb.UserLearn, auditDetail string) (session.Pos, error) {
	item := &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: c}, Tenant: tenant}
	if auditDetail != "" {
		item.By = b.cluster.AuditInfo("source "+c.Origin.Source, fsm.AuditLearn, c.Name, auditDetail)
	}
	r, err := b.cluster.ProposeResult(b.ctx, item)
	return r.Pos, err
}
