package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/admin/logins"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// sessionManager manages dashboard sessions and their cookies. A session is shared, which means stored in the
// cluster. If that fails it is local to one node, so that operators can log in during an outage. Either kind
// is checked against its credential for each request.
type sessionManager struct {
	access      Access
	auth        Authenticator
	store       LoginStore // may be nil
	auditor     Auditor    // may be nil
	localCookie string     // the cookie name of local sessions
	local       *logins.Registry
	log         *slog.Logger
}

// Cookies are named after the node or the cluster: several may share a host, and cookies ignore ports.
const (
	nodeCookiePrefix    = "__Host-mqcluster-"
	clusterCookiePrefix = "__Host-mqcluster_"
)

func newSessionManager(config Config, deps Deps, log *slog.Logger) *sessionManager {
	if deps.LocalLogins == nil {
		deps.LocalLogins, _ = logins.Open("") // there is no file that could fail
	}
	return &sessionManager{
		access: deps.Access, auth: deps.Authenticator, store: deps.Logins, auditor: deps.Auditor,
		localCookie: nodeCookiePrefix + config.Node, local: deps.LocalLogins, log: log,
	}
}

// newCookie returns a Secure, HttpOnly and SameSite=Strict cookie. An age of 0 deletes it.
func newCookie(name, value string, age time.Duration) *http.Cookie {
	return &http.Cookie{
		Name: name, Value: value, Path: "/", MaxAge: cmp.Or(int(age/time.Second), -1),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
}

// logIn begins a session and sets its cookie. It reports whether the session is local to this node.
func (s *sessionManager) logIn(ctx context.Context, w http.ResponseWriter, r *http.Request, who Identity) (local bool, err error) {
	life := cmp.Or(who.Lifetime, logins.MaxLifetime)
	if s.store != nil {
		text, id, hash := api.NewAPIToken()
		switch err := s.store.StoreLogin(ctx, id, hash, who); {
		case err == nil:
			s.endLocal(w, r)
			http.SetCookie(w, newCookie(s.sharedCookie(), strings.TrimPrefix(text, api.APITokenPrefix), life))
			return false, nil
		case who.Via != api.ViaToken && fault.KindOf(err) != fault.Unavailable:
			return false, err
		}
		if _, err := r.Cookie(s.sharedCookie()); err == nil { // it would take precedence
			http.SetCookie(w, newCookie(s.sharedCookie(), "", 0))
		}
	}
	http.SetCookie(w, newCookie(s.localCookie, s.beginLocal(who, time.Now()), life))
	return true, nil
}

func (s *sessionManager) sharedCookie() string { return clusterCookiePrefix + s.store.ClusterID() }

// authenticate returns the principal of the request's session, or errNoCredentials if it has no session cookie.
func (s *sessionManager) authenticate(r *http.Request) (api.Principal, error) {
	missing := errNoCredentials
	if id, who, sent := s.findShared(r); id != "" {
		err := s.checkCredential(r.Context(), who)
		if err == nil {
			return who.principal(), nil
		}
		if errors.Is(err, ErrLoginRevoked) {
			// If this fails, each node detects the revocation by itself.
			_ = s.endShared(r.Context(), id, &api.Asked{Actor: "node " + strings.TrimPrefix(s.localCookie, nodeCookiePrefix), Subject: who.Name, Detail: err.Error()})
		}
		missing = errSessionEnded
	} else if sent {
		missing = errSessionEnded
	}
	c, err := r.Cookie(s.localCookie)
	if err != nil {
		return api.Principal{}, missing
	}
	p, ok := s.findLocal(r.Context(), c.Value, time.Now())
	if !ok {
		return p, errSessionEnded
	}
	return p, nil
}

// findShared returns the request's session in the cluster; id is empty if there is none. sent reports
// whether the request has the cookie at all.
func (s *sessionManager) findShared(r *http.Request) (id string, who Identity, sent bool) {
	if s.store == nil {
		return "", who, false
	}
	c, err := r.Cookie(s.sharedCookie())
	if err != nil {
		return "", who, false
	}
	id, _, hash, ok := api.ParseAPIToken(api.APITokenPrefix + c.Value)
	if ok {
		who, ok = s.store.FindLogin(id, hash)
	}
	if !ok {
		id = ""
	}
	return id, who, true
}

// checkCredential returns an error if the token or account behind a session is no longer valid.
func (s *sessionManager) checkCredential(ctx context.Context, who Identity) error {
	if who.Via != api.ViaToken {
		return s.auth.ConfirmLogin(ctx, who)
	}
	if _, ok := s.access.APIToken(who.Subject); !ok {
		return errInvalidToken
	}
	return nil
}

// logOut ends the request's sessions. It deletes the cookies even if the cluster cannot end its session.
func (s *sessionManager) logOut(w http.ResponseWriter, r *http.Request) error {
	s.endLocal(w, r)
	for _, c := range r.Cookies() { // behind a load balancer, the next request may reach another node
		if strings.HasPrefix(c.Name, nodeCookiePrefix) && c.Name != s.localCookie {
			http.SetCookie(w, newCookie(c.Name, "", 0))
		}
	}
	id, who, sent := s.findShared(r)
	if sent {
		http.SetCookie(w, newCookie(s.sharedCookie(), "", 0))
	}
	if id == "" {
		return nil
	}
	p := who.principal()
	p.Tenant, _ = s.access.OwnerOfCaller(p).Tenant() // It only labels the audit record.
	if err := s.endShared(r.Context(), id, &api.Asked{Actor: p.Actor(), Tenant: p.Tenant, Subject: who.Name}); err != nil {
		return fault.Errorf(fault.Unavailable, "this browser is logged out, but the cluster could not delete the session, which expires within an hour: %v", err)
	}
	return nil
}

func (s *sessionManager) endShared(ctx context.Context, id string, a *api.Asked) error {
	a.Operation = "logout"
	// The logout must complete even if the user closes the tab at once.
	return s.audit(context.WithoutCancel(ctx), a, func(ctx context.Context) error { return s.store.EndLogin(ctx, id) })
}

func (s *sessionManager) audit(ctx context.Context, a *api.Asked, do func(context.Context) error) error {
	ctx = api.WithAsked(ctx, a)
	err := do(ctx)
	if s.auditor != nil {
		s.auditor.Audited(ctx, a, err)
	}
	return err
}

// beginLocal stores a local session and returns its secret. The entry is the ID of a token,
// or else the Identity as JSON.
func (s *sessionManager) beginLocal(who Identity, now time.Time) string {
	entry := who.Subject
	if who.Via != api.ViaToken {
		entry = string(marshalOrProblem(who))
	}
	secret, err := s.local.Begin(entry, now)
	s.logSaveError(err)
	return secret
}

// LocalIdentity decodes the entry of a local session. ok is false if its API token or lifetime has ended.
func LocalIdentity(access Access, entry string, now time.Time) (who Identity, ok bool) {
	if !strings.HasPrefix(entry, "{") {
		t, ok := access.APIToken(entry)
		return Identity{Name: t.Name, Role: t.Role, Via: api.ViaToken, Subject: entry}, ok
	}
	err := json.Unmarshal([]byte(entry), &who)
	return who, err == nil && (who.Lifetime == 0 || now.Sub(who.Proved) <= who.Lifetime)
}

// findLocal returns the principal of a local session, and ends the session if its credential was revoked.
func (s *sessionManager) findLocal(ctx context.Context, secret string, now time.Time) (api.Principal, bool) {
	entry := s.local.Find(secret, now)
	who, ok := LocalIdentity(s.access, entry, now)
	if entry == "" || !ok {
		return api.Principal{}, false
	}
	if s.checkCredential(ctx, who) != nil {
		s.logSaveError(s.local.End(secret))
		return api.Principal{}, false
	}
	p := who.principal()
	p.Local = true
	return p, true
}

func (s *sessionManager) endLocal(w http.ResponseWriter, r *http.Request) {
	if c, err := r.Cookie(s.localCookie); err == nil {
		s.logSaveError(s.local.End(c.Value))
		http.SetCookie(w, newCookie(s.localCookie, "", 0))
	}
}

func (s *sessionManager) logSaveError(err error) {
	if err != nil {
		s.log.Warn("dashboard sessions could not be saved; users must log in again after a restart", "err", err)
	}
}
