package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/admin/web"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
)

const (
	maxRequests     = 64 // concurrent, not counting streams
	maxStreams      = 64 // concurrent
	requestRate     = 50 // per second and principal
	requestBurst    = 200
	failureBurst    = 10 // failed authentications per address, then one per failureInterval
	failureInterval = 6 * time.Second
)

// maxWaiting limits the requests that wait for the reply of a device. Each holds one of MaxConns connections.
const maxWaiting = 200

// networkAPI is the handler of the TLS listener. It serves the dashboard, EST and the authenticated API.
type networkAPI struct {
	server   *Server
	node     string
	access   Access
	certs    certVerifier
	mux      *apiMux
	web, est http.Handler
	sessions *sessionManager
	origins  *http.CrossOriginProtection

	setPassword PasswordChanger // may be nil

	failures    *ratelimit.Keyed[netip.Addr]
	requests    *ratelimit.Keyed[string]
	bodyBytes   *ratelimit.Keyed[string] // by principal, for bodies above smallBodyBytes
	largeBodies *httplimit.Slots[string] // for bodies above largeBodyBytes
	waiting     *httplimit.Slots[string] // see maxWaiting
}

// openNetworkAPI starts the TLS listener. ctx limits the start, and base is the context of its requests.
func (s *Server) openNetworkAPI(ctx, base context.Context, config Config, deps Deps, mux *apiMux) error {
	if deps.TLS == nil || deps.Access == nil {
		return errMissingTLSOrAccess
	}
	listener, err := deps.Listen(ctx, config.APIListen)
	if err != nil {
		return fmt.Errorf("cannot open the API listener: set api.listen to a free address: %w", err)
	}
	s.api = listener
	conns := cmp.Or(config.APIConns, MaxConns)
	secure := &networkAPI{
		server: s, node: config.Node, access: deps.Access, certs: certVerifier{deps.TLS}, mux: mux, web: web.Handler(), est: deps.Enrolment,
		sessions: newSessionManager(config, deps, s.log), origins: http.NewCrossOriginProtection(),
		failures:  ratelimit.New[netip.Addr](rate.Every(failureInterval), failureBurst, ratelimit.TrackedKeys),
		requests:  ratelimit.New[string](requestRate, requestBurst, ratelimit.TrackedKeys),
		bodyBytes: ratelimit.New[string](bodyByteRate, bodyBurst, ratelimit.TrackedKeys), largeBodies: httplimit.NewSlots[string](maxLargeBodies),
		waiting: httplimit.NewSlots[string](max(1, conns*maxWaiting/MaxConns)), setPassword: deps.ChangePassword,
	}
	bounded := s.limits.Listener(listener, "api", conns)
	s.serve(base, tls.NewListener(s.withProxyProtocol(bounded, config.ProxyFrom), secure.certs.listenerConfig()), secure)
	return nil
}

// withProxyProtocol takes the client's address from the PROXY header that the trusted networks must send.
// From any other address, such a header fails the TLS handshake.
func (s *Server) withProxyProtocol(l net.Listener, trusted []netip.Prefix) net.Listener {
	return &proxyproto.Listener{Listener: l, ReadHeaderTimeout: s.headerTimeout, ConnPolicy: func(c proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		from, _ := netip.ParseAddrPort(c.Upstream.String()) // no network contains the zero address
		if slices.ContainsFunc(trusted, func(p netip.Prefix) bool { return p.Contains(from.Addr().Unmap()) }) {
			return proxyproto.REQUIRE, nil
		}
		return proxyproto.SKIP, nil
	}}
}

// ServeHTTP verifies any client certificate, and dispatches to EST, the dashboard's files, logins or the API.
func (s *networkAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	est := s.est != nil && strings.HasPrefix(r.URL.Path, "/.well-known/est/")
	if err := s.certs.verify(r); err != nil {
		if !est || strings.HasSuffix(r.URL.Path, "/simplereenroll") {
			h.Set("Connection", "close")
			s.refuse(w, r, err)
			return
		}
		r = withoutCertificate(r)
	}
	if est {
		s.est.ServeHTTP(w, r)
		return
	}
	if !strings.HasPrefix(r.URL.Path, "/v1/") {
		s.web.ServeHTTP(w, r)
		return
	}
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	switch {
	case r.URL.Path == "/v1/session":
		s.serveSession(w, r)
	case r.Method == http.MethodPost && r.URL.Path == "/v1/session/password":
		s.servePasswordChange(w, r)
	case r.Method == http.MethodGet && r.URL.Path == "/v1/session/methods":
		writeJSON(w, http.StatusOK, s.sessions.auth.LoginMethods())
	case r.Method == http.MethodGet && r.URL.Path == api.OIDCStartPath:
		s.startOIDC(w, r)
	case r.Method == http.MethodGet && r.URL.Path == api.OIDCCallbackPath:
		s.finishOIDC(w, r)
	case r.URL.Path == "/v1/openapi.json":
		s.mux.serveOpenAPI(w, r)
	default:
		s.serveRoute(w, r)
	}
}

// requestStagger spaces out one principal's concurrent requests. It is about the CPU time of the largest page.
const requestStagger = 10 * time.Millisecond

// serveRoute authenticates and authorises an API request, applies the limits, and runs its operation.
func (s *networkAPI) serveRoute(w http.ResponseWriter, r *http.Request) {
	found := s.mux.routeOf(r)
	role, streams := api.RoleViewer, false
	if found != nil {
		role = found.Role
		_, _, streams = found.Types()
	}
	p, err := s.admitRequest(r)
	if err == nil {
		err = cmp.Or(checkTenantRoute(p, found, r), p.Require(role, "this operation"))
	}
	if err != nil {
		s.server.auditDenied(r, found, p, err)
		s.refuse(w, r, err)
		return
	}
	slots, stagger := s.server.requests, requestStagger
	if streams {
		slots = s.server.streams
	} else if found != nil && found.Audit == api.AuditRequest {
		slots, stagger = s.waiting, 0 // They use no CPU while they wait.
	}
	if err := s.acquireSlot(slots, p); err != nil {
		w.Header().Set("Retry-After", "1")
		w.Header().Set("Connection", "close") // Or the caller's idle connections would take the place of others'.
		s.refuse(w, r, err)
		return
	}
	defer slots.Release(p.LimitKey())
	if err := s.confirmAdmin(p, role, r); err != nil {
		s.refuse(w, r, err)
		return
	}
	others := slots.InUse() - 1
	if !backoff.Sleep(r.Context(), slots.Stagger(p.LimitKey(), stagger)) {
		return
	}
	body := &throttledBody{ReadCloser: r.Body, ctx: r.Context(), principal: p.LimitKey(), s: s}
	defer body.releaseSlot()
	r.Body = http.MaxBytesReader(w, body, api.MaxBodyLimit)
	ctx := api.WithConcurrency(api.WithPrincipal(r.Context(), p), others)
	ctx = context.WithValue(ctx, bodyKey{}, body)
	if streams {
		ctx = context.WithValue(ctx, recheckKey{}, func() bool { return s.isStillAuthorized(p, role, r) })
	}
	s.mux.ServeHTTP(w, r.WithContext(ctx))
}

// acquireSlot takes a concurrency slot for p without waiting, or returns an error that names the limit.
func (s *networkAPI) acquireSlot(slots *httplimit.Slots[string], p api.Principal) error {
	switch slots.TryAcquire(p.LimitKey()) {
	case httplimit.FullForOne:
		s.server.limits.Metrics.CountRefusal(httplimit.Principal)
		return fault.Errorf(fault.TooMany, "%s has reached the limit of %d concurrent requests on this node: read the pending responses first", p.Name, slots.MaxPerKey())
	case httplimit.FullForAll:
		s.server.limits.Metrics.CountRefusal(httplimit.Requests)
		return fault.Errorf(fault.Unavailable, "too many requests are in progress on this node: try again, or use another node")
	}
	return nil
}

// admitRequest authenticates a request, and refuses it if it is cross-site or exceeds the principal's rate.
func (s *networkAPI) admitRequest(r *http.Request) (api.Principal, error) {
	p, cookie, err := s.authenticate(r)
	if err != nil {
		return p, err
	}
	// A browser adds cookies and certificates to the requests of any page, but never a bearer token.
	if cookie && !s.passesCSRFCheck(r) || p.Via == "certificate" && s.origins.Check(r) != nil || r.Header.Get("Authorization") == "" && isCrossOrigin(r) {
		return p, fault.Errorf(fault.Denied, "cross-site request refused: use this node's dashboard, or an API token")
	}
	if !s.requests.Allow(p.LimitKey()) {
		return p, fault.Errorf(fault.TooMany, "%s exceeded %d requests per second: reduce the request rate", p.Name, requestRate)
	}
	return p, nil
}

// isCrossOrigin reports whether a page of another origin made the request, according to Sec-Fetch-Site. It
// applies to reads too: that page cannot see the response, but could cause load on the node.
func isCrossOrigin(r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	return site == "cross-site" || site == "same-site"
}

// passesCSRFCheck reports whether a request with a cookie only reads, or provably comes from this node's pages.
func (s *networkAPI) passesCSRFCheck(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return true
	}
	if r.Header.Get("Sec-Fetch-Site") == "" && r.Header.Get("Origin") == "" {
		return false
	}
	return s.origins.Check(r) == nil
}

// refuse logs and writes an error. An address with too many failed authentications gets status 429 instead.
func (s *networkAPI) refuse(w http.ResponseWriter, r *http.Request, err error) {
	switch fault.KindOf(err) {
	case fault.Unauthenticated:
		switch {
		case errors.Is(err, errNoCredentials), errors.Is(err, errSessionEnded):
		case s.failures.Allow(httplimit.SourceAddr(r.RemoteAddr)):
			s.server.log.Warn("API authentication failed", "address", r.RemoteAddr, "err", err)
		default:
			err = fault.Errorf(fault.TooMany, "too many failed authentication attempts from this address: wait a minute")
		}
	case fault.Denied:
		s.server.log.Warn("API request refused", "address", r.RemoteAddr, "path", r.URL.Path, "err", err)
	}
	if fault.KindOf(err) == fault.TooMany && w.Header().Get("Retry-After") == "" {
		w.Header().Set("Retry-After", "6")
	}
	writeError(w, err)
}

// recheckKey is the context key for the function that hasStreamAccess calls.
type recheckKey struct{}

// hasStreamAccess reports whether the credentials that started the stream of ctx are still valid.
func hasStreamAccess(ctx context.Context) bool {
	f, ok := ctx.Value(recheckKey{}).(func() bool)
	return !ok || f()
}
