package backend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/dial"
)

// ldapBackend checks logins at an LDAP directory with one or more servers. Each login has its own connection,
// because a bind changes the identity of the connection.
type ldapBackend struct {
	config.LDAPSource
	policy      lockoutPolicy
	binds       *BindTracker
	dial        func(ctx context.Context, address string, patience time.Duration) (ldapConn, error)
	firstServer atomic.Int32 // index of the server to try first
}

// ldapConn is the subset of *ldap.Conn that is used here, so that tests can replace it.
type ldapConn interface {
	SimpleBind(*ldap.SimpleBindRequest) (*ldap.SimpleBindResult, error)
	Search(*ldap.SearchRequest) (*ldap.SearchResult, error)
	Close() error
}

func newLDAPBackend(c config.LDAPSource, m *BindTracker) *ldapBackend {
	d := &ldapBackend{LDAPSource: c, policy: lockoutPolicy{c.MaxFailures, c.LockoutWindow}, binds: m}
	d.dial = d.connect
	return d
}

func (d *ldapBackend) toBackend(requests int, timeout time.Duration) *Backend {
	g := newBackend(auth.FromLDAP, d.check, requests, timeout)
	g.onRecovered = d.binds.clearRefusals
	if g.lockout = d.lockoutStatus; d.hasServiceAccount() {
		g.lookup, g.groups = d.lookup, d.findGroups
	}
	return g
}

func (d *ldapBackend) hasServiceAccount() bool { return d.PasswordFile != "" }

func (d *ldapBackend) check(ctx context.Context, l Login) (Account, error) {
	if len(l.Password) == 0 {
		return Account{}, ErrDenied // such a bind would succeed anonymously [RFC 4513, 5.1.2]
	}
	return d.onAnyServer(ctx, func(c ldapConn) (Account, error) { return d.authenticate(ctx, c, l) })
}

func (d *ldapBackend) authenticate(ctx context.Context, c ldapConn, l Login) (a Account, err error) {
	name := l.User
	if strings.Contains(d.BindDN, "%u") {
		name, err = d.bindByName(ctx, c, l)
	} else {
		err = d.bindService(ctx, c)
	}
	if err != nil {
		return a, err
	}
	u, err := d.resolveUser(c, name)
	if err == nil {
		err = u.checkUsable(time.Now())
	}
	if err == nil && d.hasServiceAccount() {
		a, err = d.readAccount(c, u) // while still bound as the service account
	}
	if err == nil {
		// This is needed even after bindByName, because the entry found may not be the one that was bound.
		err = d.bindEntry(ctx, c, u, l.Password)
	}
	if err == nil && !d.hasServiceAccount() {
		a, err = d.readAccount(c, u)
	}
	return a, err
}

// lookup reads a user's account as the service account. name must be the directory's own name for the user,
// because an alias might resolve to someone else.
func (d *ldapBackend) lookup(ctx context.Context, name string) (Account, error) {
	return d.onAnyServer(ctx, func(c ldapConn) (Account, error) {
		if err := d.bindService(ctx, c); err != nil {
			return Account{}, err
		}
		u, err := d.findUser(c, name)
		if errors.Is(err, ErrDenied) && !errors.Is(err, ErrAccountDenied) {
			return Account{}, errorOfKind(ErrAccountDenied, "%v", err)
		} else if err != nil {
			return Account{}, err
		}
		if err := u.checkUsable(time.Now()); err != nil {
			return Account{}, err
		}
		if u.state().locked {
			return Account{}, errorOfKind(ErrAccountDenied, accountLocked)
		}
		return d.readAccount(c, u)
	})
}

func (d *ldapBackend) readAccount(c ldapConn, u userEntry) (Account, error) {
	roles, err := d.findRoles(c, u)
	return Account{Name: u.name, Grant: auth.Grant{Roles: roles}, PasswordSet: u.state().passwordVersion}, err
}

// bindService binds as bind_dn if that is a service account. These binds run one at a time, so that a
// password that has just become stale costs one failure, however many logins are in flight.
func (d *ldapBackend) bindService(ctx context.Context, c ldapConn) error {
	if !d.hasServiceAccount() {
		return nil
	}
	password, err := readSecretFile(d.PasswordFile)
	if err != nil {
		return errorOfKind(errServiceAccount, "cannot read password_file: %v", err)
	}
	written := "" // so that touching the file retries an account that was unlocked
	if info, err := os.Stat(d.PasswordFile); err == nil {
		written = info.ModTime().UTC().String()
	}
	return d.binds.withRecord(ctx, serviceAccountKey, func(r *bindRecord) error {
		return d.binds.tryServiceBind(r, d.policy, d.URL+" "+d.BindDN+" "+written, password, func() error { return simpleBind(c, d.BindDN, password) })
	})
}

// bindEntry binds as a user whose entry is known, with lockout protection. Failures count by DN, not by name.
func (d *ldapBackend) bindEntry(ctx context.Context, c ldapConn, u userEntry, password []byte) error {
	dn := strings.ToLower(u.DN)
	return d.binds.withRecord(ctx, "dn "+dn, func(r *bindRecord) error {
		err := r.tryBind(bindAttempt{
			lockoutPolicy: d.policy, password: d.binds.digest(d.URL, dn, string(password)),
			bind: func() error { return simpleBind(c, u.DN, string(password)) },
			// Read the entry again, because another login of this user may have failed while this one waited.
			readState: func(again bool) (accountState, error) {
				if again {
					if err := d.bindService(ctx, c); err != nil {
						return accountState{}, err
					}
				}
				e, err := readEntry(c, u.DN, userAttributes()...)
				return userEntry{Entry: cmp.Or(e, u.Entry)}.state(), err
			},
		})
		if r.seen.locked && (errors.Is(err, ErrDenied) || errors.Is(err, auth.ErrBusy)) {
			return errorOfKind(ErrAccountDenied, accountLocked)
		}
		return err
	})
}

// bindByName binds as the user by filling in the %u template in bind_dn, and returns the name that succeeded.
func (d *ldapBackend) bindByName(ctx context.Context, c ldapConn, l Login) (string, error) {
	err := errorOfKind(ErrDenied, unknownDomainMessage)
	for _, n := range d.bindNames(l.User) {
		err = d.binds.withRecord(ctx, "name "+n.account, func(r *bindRecord) error {
			return r.tryBind(bindAttempt{
				lockoutPolicy: d.policy, password: d.binds.digest(d.URL, strings.ToLower(n.bind), string(l.Password)),
				bind:      func() error { return simpleBind(c, n.bind, string(l.Password)) },
				readState: func(bool) (accountState, error) { return accountState{}, nil },
			})
		})
		if !errors.Is(err, errWrongPassword) && !errors.Is(err, auth.ErrBusy) {
			return n.user, err
		}
	}
	return "", err
}

// maxSearchEntries limits the entries that one search returns, and the groups of one user.
const maxSearchEntries = 1000

func searchSubtree(c ldapConn, base, filter string, attributes ...string) ([]*ldap.Entry, error) {
	r, err := c.Search(&ldap.SearchRequest{
		BaseDN: base, Scope: ldap.ScopeWholeSubtree, Filter: filter, Attributes: attributes,
		SizeLimit: maxSearchEntries, EnforceSizeLimit: true,
	})
	if err != nil {
		return nil, fmt.Errorf("search below %s: %w", base, err)
	}
	return r.Entries, nil
}

// readEntry returns the entry with the given DN, or nil if it does not exist or is hidden.
func readEntry(c ldapConn, dn string, attributes ...string) (*ldap.Entry, error) {
	r, err := c.Search(&ldap.SearchRequest{BaseDN: dn, Scope: ldap.ScopeBaseObject, Filter: "(objectClass=*)", Attributes: attributes})
	switch {
	case ldap.IsErrorAnyOf(err, ldap.LDAPResultNoSuchObject, ldap.LDAPResultInsufficientAccessRights), err == nil && len(r.Entries) == 0:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read %q: %w", dn, err)
	}
	return r.Entries[0], nil
}

func eqFilter(attribute, value string) string {
	return "(" + attribute + "=" + ldap.EscapeFilter(value) + ")"
}

// onAnyServer connects and runs do, trying each server in turn from the one that last responded.
func (d *ldapBackend) onAnyServer(ctx context.Context, do func(ldapConn) (Account, error)) (Account, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	servers := append([]string{d.URL}, d.FallbackURLs...)
	first := int(d.firstServer.Load())
	var failures []string
	for i := range servers {
		at := (first + i) % len(servers)
		a, err := d.onServer(ctx, servers[at], stepTimeout(ctx, len(servers)-i), do)
		if err == nil || errors.Is(err, ErrDenied) || errors.Is(err, auth.ErrBusy) || errors.Is(err, errServiceAccount) || len(servers) == 1 {
			return a, err
		}
		d.firstServer.CompareAndSwap(int32(at), int32((at+1)%len(servers)))
		if failures = append(failures, servers[at]+": "+err.Error()); ctx.Err() != nil {
			break
		}
	}
	return Account{}, errors.New(strings.Join(failures, "; "))
}

// stepTimeout returns how long one server may take to connect or to respond to one request. It is at least a
// third of the time left in ctx, so that a long list of fallback servers does not rule out a slow one.
func stepTimeout(ctx context.Context, serversLeft int) time.Duration {
	end, ok := ctx.Deadline()
	switch {
	case !ok:
		return time.Minute
	case serversLeft == 1:
		return time.Until(end) + time.Second // ctx ends first
	}
	return time.Until(end) / time.Duration(min(serversLeft, 3))
}

func (d *ldapBackend) onServer(ctx context.Context, address string, timeout time.Duration, do func(ldapConn) (Account, error)) (Account, error) {
	c, err := d.dial(ctx, address, timeout)
	if err != nil {
		return Account{}, err
	}
	defer c.Close()
	return do(c)
}

// connect opens a TLS connection to one LDAP server. It is closed when ctx ends.
func (d *ldapBackend) connect(ctx context.Context, address string, timeout time.Duration) (ldapConn, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	settings, err := newTLSConfig(d.CAFile)
	if err != nil {
		return nil, err
	}
	settings.ServerName = u.Hostname()
	startTLS, port := u.Scheme == "ldap", "636"
	if startTLS {
		port = "389"
	}
	opening, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := dial.Dial(opening, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)))
	if err != nil {
		return nil, err
	}
	hangUp := func() { _ = raw.Close() }
	context.AfterFunc(ctx, hangUp)
	stop := context.AfterFunc(opening, hangUp)
	conn, err := startTLSSession(raw, settings, startTLS)
	if inTime := stop(); err == nil {
		conn.SetTimeout(timeout)
		return conn, nil
	} else if !inTime {
		return nil, errors.New("the server is not responding")
	}
	return nil, fmt.Errorf("TLS failed, %s: %w", cmp.Or(certificateAdvice(err), "check the port and ca_file"), err)
}

func startTLSSession(raw net.Conn, settings *tls.Config, startTLS bool) (*ldap.Conn, error) {
	if !startTLS {
		secure := tls.Client(raw, settings)
		if err := secure.Handshake(); err != nil {
			return nil, err
		}
		raw = secure
	}
	conn := ldap.NewConn(raw, !startTLS)
	if conn.Start(); startTLS {
		if err := conn.StartTLS(settings); err != nil {
			_ = conn.Close()
			return nil, err
		}
	}
	return conn, nil
}
