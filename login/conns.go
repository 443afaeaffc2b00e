package login

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"errors"
	"iter"
	"maps"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// connRegistry records how each open connection logged in, so that it can be closed when it loses access.
// Logins and sweeps read their accessState under mu. So a change is seen by one or the other, and no sweep
// checks a login against an older state than the one that admitted it.
type connRegistry struct {
	mu sync.Mutex
	// Whoever changes all, or the login in one of its records, holds loginsMu too. So read need not wait for a sweep.
	loginsMu sync.RWMutex
	all      map[connKey]*connRecord
	// expiries has the connections whose access expires, by Unix time.
	expiries wakeup.Schedule[*connRecord]
	// An admitted connection waits in byConfirmed until its confirmation is old, and in byRechecked for the pause
	// after a recheck. Slots are those past times in seconds since start, so changed settings apply at once.
	byConfirmed, byRechecked wakeup.Schedule[*connRecord]
	start                    time.Time
	visits                   atomic.Uint64
}

// scan returns all records, and counts them as visited. The caller holds mu.
func (s *connRegistry) scan() iter.Seq[*connRecord] {
	s.visits.Add(uint64(len(s.all)))
	return maps.Values(s.all)
}

// take removes and returns the records that are due, and counts them as visited. The caller holds mu.
func (s *connRegistry) take(from *wakeup.Schedule[*connRecord], slot int64) []*connRecord {
	due := from.Take(slot)
	s.visits.Add(uint64(len(due)))
	return due
}

// ConnectionVisits counts the connections that access checks, backend rechecks and other scans have visited.
func (a *Authenticator) ConnectionVisits() uint64 { return a.conns.visits.Load() }

// connKey identifies a connection by the fields that broker.Credentials also has.
type connKey struct {
	listener string
	remote   netip.AddrPort
	number   uint64
}

// connRecord is an open connection with its credentials. It is guarded by connRegistry.mu.
type connRecord struct {
	conn     net.Conn
	remote   netip.AddrPort
	listener *config.Listener    // the settings when the client connected; nil if unknown
	cert     *x509.Certificate   // nil without one
	chain    []*x509.Certificate // as the client sent it, beginning with cert
	serial   string              // of cert
	client   string              // the stored ID; empty before the login
	owner    tenancy.Owner
	profile  []byte // see CompleteProfile
	authResult
	admitted  bool      // the login succeeded
	revoked   bool      // it has lost its access, and is being disconnected
	rechecked time.Time // when its last backend recheck began
}

// revokedConn is a copy of the record of a connection that has lost its access, with the reason.
type revokedConn struct {
	connRecord
	why error
}

var errConnClosed = errors.New("the connection is closed")

// TrackConn registers a connection that listener l has accepted; call forget when it closes. If its certificate
// was revoked since the TLS handshake, the login refuses it and reports why.
func (a *Authenticator) TrackConn(c net.Conn, ci broker.ConnInfo, l *config.Listener) (forget func()) {
	return a.conns.add(c, ci, l)
}

// add registers a connection, and returns a function that unregisters it.
func (s *connRegistry) add(c net.Conn, ci broker.ConnInfo, l *config.Listener) (forget func()) {
	key, p := connKey{ci.Listener, ci.Remote, ci.Number}, &connRecord{conn: c, remote: ci.Remote, listener: l}
	if len(ci.Certificates) > 0 {
		p.cert, p.chain, p.serial = ci.Certificates[0], ci.Certificates, mtls.Serial(ci.Certificates[0])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loginsMu.Lock()
	defer s.loginsMu.Unlock()
	if s.all == nil {
		s.all = map[connKey]*connRecord{}
	}
	s.all[key] = p
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.loginsMu.Lock()
		defer s.loginsMu.Unlock()
		if s.all[key] == p {
			delete(s.all, key)
		}
		s.expiries.Remove(p)
		s.byConfirmed.Remove(p)
		s.byRechecked.Remove(p)
	}
}

// admit runs the access check for a login, and stores the login in the connection's record if it passes.
func (s *connRegistry) admit(c broker.Credentials, e authResult, state func() accessState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.all[connKey{c.Listener, c.Address, c.Conn}]
	if p == nil || p.revoked {
		return errConnClosed
	}
	next, f := *p, state()
	next.authResult, next.admitted = e, true
	if !p.admitted { // A client that authenticates again must stay in its tenant.
		next.owner, _ = f.ownerOfConn(&next) // checkAccess reports the error, unless the credentials are at fault.
		tenant, known := next.owner.Tenant()
		next.client = tenancy.ClientID(tenant, c.ClientID)
		if ban, ok := f.bans.Client(next.client); ok && known && f.policy.HasTenants() {
			return ban.Err()
		}
	}
	until, err := f.checkAccess(&next)
	if err == nil {
		s.loginsMu.Lock()
		*p = next
		s.loginsMu.Unlock()
		if !until.IsZero() {
			s.expiries.Add(p, until.Unix())
		}
		s.byConfirmed.Add(p, math.MinInt64) // startRechecks moves it to its slot
	}
	return err
}

// read calls f with the record of a connection, if it is open. f must not block, and must not use revoked or rechecked.
func (s *connRegistry) read(c broker.Credentials, f func(*connRecord)) {
	s.loginsMu.RLock()
	defer s.loginsMu.RUnlock()
	if p := s.all[connKey{c.Listener, c.Address, c.Conn}]; p != nil {
		f(p)
	}
}

func (s *connRegistry) listenerOf(c broker.Credentials) (l *config.Listener) {
	s.read(c, func(p *connRecord) { l = p.listener })
	return l
}

func (s *connRegistry) userOf(c broker.Credentials) (user string, admitted bool) {
	s.read(c, func(p *connRecord) { user, admitted = p.user, p.admitted })
	return user, admitted
}

// hasLoginFrom reports whether any client is logged in from an address, as normalised by problems.Source.
func (s *connRegistry) hasLoginFrom(source netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p := range s.scan() {
		if problems.Source(p.remote.Addr()) == source && p.admitted {
			return true
		}
	}
	return false
}

// CountClientsOf returns how many clients are logged in with a certificate that names issuer as its CA.
func (a *Authenticator) CountClientsOf(issuer *x509.Certificate) (n int) {
	a.conns.mu.Lock()
	defer a.conns.mu.Unlock()
	for p := range a.conns.scan() {
		if p.admitted && !p.revoked && p.cert != nil && bytes.Equal(p.cert.RawIssuer, issuer.RawSubject) {
			n++
		}
	}
	return n
}

type connectedUser struct {
	address netip.Addr
	client  string
	auth.Credential
}

func (s *connRegistry) connectedUsers() []connectedUser {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]connectedUser, 0, len(s.all))
	for p := range s.scan() {
		if p.admitted {
			_, sent := tenancy.SplitClientID(p.client)
			out = append(out, connectedUser{p.remote.Addr(), sent, auth.Credential{User: p.user, Version: p.passwordID}})
		}
	}
	return out
}

// sweepExpired is like sweep, but checks only the connections whose access may have expired.
func (s *connRegistry) sweepExpired(state func() accessState) []revokedConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := state()
	return s.checkEach(slices.Values(s.take(&s.expiries, f.now.Unix())), f)
}

// sweep runs the access check on all connections. It marks and returns those that fail, each only once.
func (s *connRegistry) sweep(state func() accessState) []revokedConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkEach(s.scan(), state())
}

func (s *connRegistry) checkEach(records iter.Seq[*connRecord], f accessState) (lost []revokedConn) {
	for p := range records {
		if p.revoked {
			continue
		}
		until, err := f.checkAccess(p)
		if p.revoked = err != nil; p.revoked {
			lost = append(lost, revokedConn{*p, err})
		} else if !until.IsZero() {
			s.expiries.Add(p, until.Unix())
		}
	}
	return lost
}

// startRechecks returns the connections whose last backend confirmation is older than before, and whose last
// recheck is older than since. It records now as the start of their recheck.
func (s *connRegistry) startRechecks(before, since, now time.Time) map[*connRecord]authResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := map[*connRecord]authResult{}
	s.start = cmp.Or(s.start, now)
	// Both differences are to now, so that a step of the wall clock does not delay a recheck.
	slot := func(t time.Time) int64 { return int64((now.Sub(s.start) + t.Sub(now)) / time.Second) }
	for _, p := range append(s.take(&s.byConfirmed, slot(before)), s.take(&s.byRechecked, slot(since))...) {
		switch {
		case p.revoked:
		case !p.confirmed.Before(before):
			s.byConfirmed.Add(p, slot(p.confirmed))
		default:
			if p.rechecked.Before(since) {
				p.rechecked, due[p] = now, p.authResult
			}
			s.byRechecked.Add(p, slot(p.rechecked))
		}
	}
	return due
}

// finishRecheck stores the result of a backend recheck, and reports whether the connection must be closed.
func (s *connRegistry) finishRecheck(p *connRecord, confirmed time.Time, err error) (_ revokedConn, end bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loginsMu.Lock()
	defer s.loginsMu.Unlock()
	end = err != nil && !p.revoked
	p.confirmed, p.revoked = confirmed, p.revoked || end
	return revokedConn{*p, err}, end
}

func (s *connRegistry) copyAdmitted() []connRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]connRecord, 0, len(s.all))
	for p := range s.scan() {
		if p.admitted && !p.revoked {
			all = append(all, *p)
		}
	}
	return all
}

// sampleLogins returns the logins of up to backend.SampleSize distinct connected users, chosen at random.
func (s *connRegistry) sampleLogins(include func(authResult) bool) (logins []backend.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := map[string]bool{}
	for p := range s.scan() {
		if !p.admitted || p.revoked || seen[p.user] || !include(p.authResult) {
			continue
		}
		l := backend.Login{User: p.user}
		if p.login != nil {
			l = *p.login
		}
		if seen[p.user], logins = true, append(logins, l); len(logins) == backend.SampleSize {
			break
		}
	}
	return logins
}
