package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const maxLoginBytes = 4 << 10

// serveSession serves /v1/session: POST logs in to the dashboard, GET shows the session and DELETE logs out.
func (s *networkAPI) serveSession(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxLoginBytes)
	switch r.Method {
	case http.MethodPost, http.MethodGet:
		p, err := s.loginOrAdmit(w, r)
		if err != nil {
			s.refuse(w, r, err)
			return
		}
		writeJSON(w, http.StatusOK, api.Login{Principal: p, Node: s.node, Local: p.Local})
	case http.MethodDelete:
		if !s.passesCSRFCheck(r) {
			s.refuse(w, r, fault.Errorf(fault.Denied, "cross-site request refused"))
			return
		}
		if err := s.sessions.logOut(w, r); err != nil {
			s.refuse(w, r, err)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Allow", "DELETE, GET, POST")
		p := toProblem(fault.Errorf(fault.Invalid, "use POST to create a session, GET to show it and DELETE to end it"))
		p.Type, p.Title, p.Status = "about:blank", "Method Not Allowed", http.StatusMethodNotAllowed
		writeBody(w, mediaTypeProblem, p.Status, marshalOrProblem(p))
	}
}

// loginOrAdmit returns the caller of a GET. For a POST, it logs in with the token or password in the body.
func (s *networkAPI) loginOrAdmit(w http.ResponseWriter, r *http.Request) (api.Principal, error) {
	if r.Method == http.MethodGet {
		return s.admitRequest(r)
	}
	if s.origins.Check(r) != nil {
		return api.Principal{}, fault.Errorf(fault.Denied, "cross-site login refused: use this node's dashboard")
	}
	const how = `send {"token":"MQA1.…"} or {"user":"…","password":"…"}`
	var q api.LoginRequest
	if err := readJSON(w, r, maxLoginBytes, &q); err != nil {
		return api.Principal{}, fault.Errorf(fault.Invalid, "invalid login request (%v): %s", err, how)
	}
	if q.User == "" && q.Password == "" {
		p, err := authenticateToken(s.access, strings.TrimSpace(q.Token))
		if err == nil && !s.requests.Allow(p.Key()) {
			err = errLoginRate
		}
		return s.finishLogin(w, r, Identity{Name: p.Name, Role: p.Role, Via: api.ViaToken, Subject: p.ID, Proved: time.Now()}, err)
	}
	switch {
	case q.Token != "" || q.User == "" || q.Password == "":
		return api.Principal{}, fault.Errorf(fault.Invalid, "invalid login request: %s", how)
	case !s.allowLoginAttempt(r):
		return api.Principal{}, errLoginRate
	}
	who, err := s.sessions.auth.PasswordLogin(r.Context(), httplimit.SourceAddr(r.RemoteAddr), q.User, []byte(q.Password))
	return s.finishLogin(w, r, who, err)
}

var errLoginRate = fault.Errorf(fault.TooMany, "too many login requests: wait a few seconds")

// allowLoginAttempt rate-limits logins by address, which limits the work that is possible without credentials.
func (s *networkAPI) allowLoginAttempt(r *http.Request) bool {
	return s.requests.Allow("login\x00" + httplimit.SourceAddr(r.RemoteAddr).String())
}

// finishLogin begins a session if authentication returned no err, and audits the login. Wrong credentials are
// not audited: anybody could fill the audit log with them, and the name may be a mistyped password.
func (s *networkAPI) finishLogin(w http.ResponseWriter, r *http.Request, who Identity, err error) (api.Principal, error) {
	if err != nil && fault.KindOf(err) != fault.Denied {
		return api.Principal{}, err
	}
	p, detail := who.principal(), "from "+httplimit.SourceAddr(r.RemoteAddr).String()
	if err == nil {
		p, err = s.withTenant(p)
	}
	if who.Role != "" {
		detail = fmt.Sprintf("as %s %s", who.Role, detail)
	}
	if who.Group != "" {
		detail += fmt.Sprintf(", group %q", who.Group)
	}
	if who.Via == api.ViaOIDC { // users can often change their name at the provider
		detail += fmt.Sprintf(", subject %q", who.Subject)
	}
	record := &api.Asked{Actor: p.Actor(), Tenant: p.Tenant, Operation: "login", Subject: who.Name, Detail: detail}
	err = s.sessions.audit(r.Context(), record, func(ctx context.Context) error {
		if err == nil {
			p.Local, err = s.sessions.logIn(ctx, w, r, who)
		}
		return err
	})
	if err == nil {
		s.server.log.Info("login", "name", p.Name, "role", string(p.Role), "via", p.Via, "address", r.RemoteAddr)
	}
	return p, err
}

const (
	oidcCookie  = "__Host-mqcluster.oidc"
	oidcTimeout = 15 * time.Minute // for the user to log in at the provider
)

// newOIDCCookie returns the cookie of an OpenID Connect login in progress. It is Lax because the provider's
// redirect is a cross-site navigation, which does not carry Strict cookies. The session cookie can stay
// Strict: the page that follows is public, and its own requests are same-site.
func newOIDCCookie(secret string, age time.Duration) *http.Cookie {
	c := newCookie(oidcCookie, secret, age) //nolint:gosec // Lax on purpose, see above
	c.SameSite = http.SameSiteLaxMode
	return c
}

func (s *networkAPI) startOIDC(w http.ResponseWriter, r *http.Request) {
	if !s.allowLoginAttempt(r) {
		s.failOIDC(w, r, errLoginRate)
		return
	}
	secret := rand.Text() + rand.Text()
	to, err := s.sessions.auth.StartOIDC(r.Context(), secret)
	if err != nil {
		s.failOIDC(w, r, err)
		return
	}
	http.SetCookie(w, newOIDCCookie(secret, oidcTimeout))
	redirect(w, to)
}

func (s *networkAPI) finishOIDC(w http.ResponseWriter, r *http.Request) {
	flow, err := r.Cookie(oidcCookie)
	switch {
	case err != nil || flow.Value == "":
		err = fault.Errorf(fault.Invalid, "the browser has not started a login at this address in the last %d minutes", int(oidcTimeout.Minutes()))
	case !s.allowLoginAttempt(r):
		err = errLoginRate
	default:
		var who Identity
		who, err = s.sessions.auth.FinishOIDC(r.Context(), flow.Value, r.URL.Query())
		if fault.KindOf(err) != fault.Invalid { // a stray callback must not cancel the real login
			http.SetCookie(w, newOIDCCookie("", 0))
		}
		_, err = s.finishLogin(w, r, who, err)
	}
	if err != nil {
		s.failOIDC(w, r, err)
		return
	}
	redirect(w, "/")
}

// failOIDC redirects to the login page with only the kind of error, so that no link can put text on that page.
func (s *networkAPI) failOIDC(w http.ResponseWriter, r *http.Request, err error) {
	if s.failures.Allow(httplimit.SourceAddr(r.RemoteAddr)) {
		s.server.log.Warn("OpenID Connect login failed", "address", r.RemoteAddr, "err", err)
	}
	redirect(w, "/#login-error="+string(toProblem(err).Kind))
}

func redirect(w http.ResponseWriter, to string) {
	w.Header().Set("Location", to)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusSeeOther)
}

// Identity is the authenticated user of a dashboard session. It is stored with the session and has no secret.
type Identity struct {
	Name string   `json:"name"`
	Role api.Role `json:"role"`
	Via  string   `json:"via"`
	// Subject is unique within Via: the ID of a token, a user name, or a provider's sub claim.
	Subject string `json:"subject"`
	// Version changes with the credential, and Group is the group that granted the role.
	Version string    `json:"version,omitempty"`
	Group   string    `json:"group,omitempty"`
	Proved  time.Time `json:"proved"`
	// Lifetime, if not 0, replaces logins.MaxLifetime.
	Lifetime time.Duration `json:"lifetime,omitempty"`
}

func (who Identity) principal() api.Principal {
	return api.Principal{Name: who.Name, Role: who.Role, Via: who.Via, ID: who.Subject}
}

// Authenticator checks dashboard logins by password or OpenID Connect. For a known user without an API role,
// it returns the Identity together with an error of the kind fault.Denied.
type Authenticator interface {
	LoginMethods() api.LoginMethods
	// PasswordLogin gives the same error for an unknown name as for a wrong password.
	PasswordLogin(ctx context.Context, from netip.Addr, name string, password []byte) (Identity, error)
	// StartOIDC returns the provider's URL to which the browser is redirected. Only that browser may know
	// the secret, with which any node can finish the login.
	StartOIDC(ctx context.Context, secret string) (string, error)
	// FinishOIDC takes the query of the callback. An error of the kind fault.Invalid means that
	// the callback does not belong to the secret.
	FinishOIDC(ctx context.Context, secret string, callback url.Values) (Identity, error)
	// ConfirmLogin returns an error if a session is no longer valid. It may wait for an LDAP lookup.
	ConfirmLogin(ctx context.Context, who Identity) error
}

// ErrLoginRevoked is wrapped by an error of ConfirmLogin that holds for every node, as opposed
// to one that follows from this node's configuration.
var ErrLoginRevoked = errors.New("access was revoked")

// LoginStore keeps dashboard sessions in the replicated state.
type LoginStore interface {
	ClusterID() string
	// StoreLogin and EndLogin return when the other nodes have the change. They fail with
	// fault.Unavailable without a quorum.
	StoreLogin(ctx context.Context, id string, hash []byte, who Identity) error
	EndLogin(ctx context.Context, id string) error
	// FindLogin returns a session that has not expired, and postpones its idle timeout.
	FindLogin(id string, hash []byte) (Identity, bool)
}
