package admin

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// logText gathers what is logged.
type logText struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// secured is an API on the network.
type secured struct {
	t       *testing.T
	url     string
	tokens  *fakeTokens
	cluster *fakeCluster
	ops     *fake
	book    *auditBook
	log     *logText
	pool    *x509.CertPool
	server  *Server
	// dial connects to the server. It is nil on the real network.
	dial func(ctx context.Context, network, address string) (net.Conn, error)
	// issue makes a client certificate.
	issue func(name string) tls.Certificate
}

func openSecured(t *testing.T) *secured {
	t.Helper()
	return openBounded(t, Config{}, nil)
}

func openInMemory(t *testing.T) *secured {
	host := memnet.New(0, 0).NewHost("a")
	s := openBounded(t, Config{}, nil, listenOn(host))
	s.dial = host.DialContext
	return s
}

// listenOn makes a server listen on a network in memory, for tests on virtual time.
func listenOn(host *memnet.Host) func(*Deps) {
	return func(d *Deps) {
		d.Listen = func(ctx context.Context, address string) (net.Listener, error) {
			return host.Listen(ctx, "tcp", address)
		}
	}
}

// openBounded opens an API with other limits, which counts in r.
func openBounded(t *testing.T, config Config, r prometheus.Registerer, more ...func(*Deps)) *secured {
	t.Helper()
	config.Node, config.APIListen = "a", "127.0.0.1:0"
	s := &secured{t: t, tokens: &fakeTokens{certs: map[string]api.Role{"anna": api.RoleOperator}}, cluster: &fakeCluster{}, ops: &fake{}, book: &auditBook{}, log: &logText{}, pool: x509.NewCertPool()}
	ca := certificate(t, nil, "ca")
	s.pool.AddCert(ca.Leaf)
	s.issue = func(name string) tls.Certificate { return *certificate(t, ca, name) }
	deps := Deps{
		Registerer: r, Authenticator: noLogins{},
		Operations: s.operations(), Auditor: s.book, Access: s.tokens, Logger: slog.New(slog.NewTextHandler(s.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		TLS: &tls.Config{
			Certificates: []tls.Certificate{s.issue("localhost")},
			ClientCAs:    s.pool, ClientAuth: tls.VerifyClientCertIfGiven, MinVersion: tls.VersionTLS12,
		},
	}
	for _, change := range more {
		change(&deps)
	}
	var err error
	s.server, err = Open(t.Context(), config, deps)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := s.server.Close(); err != nil {
			t.Error(err)
		}
	})
	s.url = "https://" + s.server.APIAddr().String()
	return s
}

// certificate issues one for localhost. Without a CA, it makes a CA.
func certificate(t *testing.T, ca *tls.Certificate, name string) *tls.Certificate {
	t.Helper()
	c := testcert.Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{"localhost"}, IsCA: ca == nil, BasicConstraintsValid: ca == nil,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, ca)
	return &c
}

// ask is one request.
type ask struct {
	method, path, body, token string
	header                    map[string]string
	cookies                   []*http.Cookie
	cert                      *tls.Certificate
}

func (s *secured) do(c ask) *http.Response {
	s.t.Helper()
	response, err := s.try(c)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = response.Body.Close() })
	return response
}

// try is do for other goroutines; the caller closes the body.
func (s *secured) try(c ask) (*http.Response, error) {
	r, err := http.NewRequestWithContext(s.t.Context(), c.method, s.url+c.path, strings.NewReader(c.body))
	if err != nil {
		return nil, err
	}
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	for k, v := range c.header {
		r.Header.Set(k, v)
	}
	for _, k := range c.cookies {
		r.AddCookie(k)
	}
	settings := &tls.Config{RootCAs: s.pool, ServerName: "localhost"}
	if c.cert != nil {
		settings.Certificates = []tls.Certificate{*c.cert}
	}
	transport := &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true, DialContext: s.dial}
	return transport.RoundTrip(r) // redirects are not followed
}

func (s *secured) status(c ask) int {
	s.t.Helper()
	return s.do(c).StatusCode
}

func (s *secured) wantStatus(what string, c ask, want int) {
	s.t.Helper()
	if got := s.status(c); got != want {
		s.t.Errorf("%s: status %d, want %d", what, got, want)
	}
}

func TestWhoMayDoWhat(t *testing.T) {
	s := openSecured(t)
	viewer, _ := s.tokens.add("v", api.RoleViewer)
	operator, _ := s.tokens.add("o", api.RoleOperator)
	admin, _ := s.tokens.add("a", api.RoleAdmin)
	anna, eve := s.issue("anna"), s.issue("eve")
	for _, tt := range []struct {
		name   string
		ask    ask
		status int
	}{
		{"nobody", ask{method: "GET", path: "/v1/overview"}, 401},
		{"an unknown path, nobody", ask{method: "GET", path: "/v1/nonsense"}, 401},
		{"a wrong token", ask{method: "GET", path: "/v1/overview", token: viewer[:len(viewer)-20] + admin[len(admin)-20:]}, 401},
		{"no token at all", ask{method: "GET", path: "/v1/overview", token: "hello"}, 401},
		{"another scheme", ask{method: "GET", path: "/v1/overview", header: map[string]string{"Authorization": "Basic " + viewer}}, 401},
		{"a token in the address", ask{method: "GET", path: "/v1/overview?token=" + viewer}, 401},
		{"viewer reads", ask{method: "GET", path: "/v1/overview", token: viewer}, 200},
		{"viewer reads as the program", ask{method: "POST", path: "/v1/status", token: viewer}, 200},
		{"viewer drains", ask{method: "PUT", path: "/v1/nodes/a/drain", token: viewer}, 403},
		{"viewer publishes", ask{method: "POST", path: "/v1/publish", body: `{"topic":"a"}`, token: viewer}, 403},
		{"operator drains", ask{method: "PUT", path: "/v1/nodes/a/drain", token: operator}, 200},
		{"operator ends a session", ask{method: "DELETE", path: "/v1/sessions/c", token: operator}, 200},
		{"operator adds a user", ask{method: "PUT", path: "/v1/users/x", body: `{}`, token: operator}, 403},
		{"operator adds a user as the program", ask{method: "POST", path: "/v1/user/add", body: `{"name":"x"}`, token: operator}, 403},
		{"operator makes a token", ask{method: "POST", path: "/v1/api-tokens", body: `{"name":"x","role":"admin"}`, token: operator}, 403},
		{"operator removes a member", ask{method: "POST", path: "/v1/leave", body: `{}`, token: operator}, 403},
		{"operator issues a certificate", ask{method: "POST", path: "/v1/cert/issue", body: `{"name":"x"}`, token: operator}, 403},
		{"admin adds a user", ask{method: "PUT", path: "/v1/users/x", body: `{}`, token: admin}, 200},
		{"admin, unknown path", ask{method: "GET", path: "/v1/nonsense", token: admin}, 404},
		{"a certificate of an operator", ask{method: "PUT", path: "/v1/nodes/a/drain", cert: &anna}, 200},
		{"the same where an admin is needed", ask{method: "PUT", path: "/v1/users/x", body: `{}`, cert: &anna}, 403},
		{"a certificate of somebody without a role", ask{method: "GET", path: "/v1/overview", cert: &eve}, 403},
		{"a good certificate with a wrong token", ask{method: "GET", path: "/v1/overview", cert: &anna, token: "MQA1.x.y"}, 401},
	} {
		if got := s.status(tt.ask); got != tt.status {
			t.Errorf("%s: %d, want %d", tt.name, got, tt.status)
		}
	}
	for _, secret := range []string{viewer, operator, admin} {
		if strings.Contains(s.log.String(), secret[len(secret)-20:]) {
			t.Error("a token is in the log")
		}
	}
}

// What changes something is an admin's unless somebody has decided otherwise.
func TestRolesOfRoutes(t *testing.T) {
	s := openSecured(t)
	m := s.server.newAPIMux(s.operations(), api.Operations{})
	want := map[string]api.Role{
		"POST /v1/drain": api.RoleOperator, "POST /v1/balance": api.RoleOperator,
		"PUT /v1/nodes/{node}/drain": api.RoleOperator, "DELETE /v1/nodes/{node}/drain": api.RoleOperator,
		"DELETE /v1/clients/{client}": api.RoleOperator, "DELETE /v1/sessions/{client}": api.RoleOperator,
		"POST /v1/publish": api.RoleOperator, "PUT /v1/retained/{topic...}": api.RoleOperator, "DELETE /v1/retained/{topic...}": api.RoleOperator,
		"POST /v1/session/purge":             api.RoleOperator,
		"GET /v1/sessions/{client}/messages": api.RoleOperator,
		"GET /v1/shares/{name}/refused":      api.RoleOperator, "POST /v1/shares/{name}/retry": api.RoleOperator, "POST /v1/shares/{name}/discard": api.RoleOperator,
		"POST /v1/delayed/clear-overdue": api.RoleOperator, "POST /v1/delayed/publish": api.RoleOperator,
		"POST /v1/delayed/clear": api.RoleOperator, "POST /v1/retained/clear": api.RoleOperator,
		"POST /v1/sessions/end": api.RoleOperator, "POST /v1/retained/clear-old": api.RoleOperator,
		"POST /v1/trace": api.RoleOperator, "GET /v1/debug/{what}": api.RoleOperator, "GET /v1/verify": api.RoleOperator, "POST /v1/verify": api.RoleOperator,

		"POST /v1/alarms/{id}/ack": api.RoleOperator, "DELETE /v1/alarms/{id}/ack": api.RoleOperator, "POST /v1/alarms/test": api.RoleOperator,
		"POST /v1/silences": api.RoleOperator, "DELETE /v1/silences/{id}": api.RoleOperator,

		"GET /v1/login-test":     api.RoleAdmin,    // it reads the directory
		"GET /v1/export":         api.RoleOperator, // it has the whole definitions of connectors
		"GET /v1/config/devices": api.RoleAdmin, "POST /v1/config/devices": api.RoleAdmin,
		"GET /v1/config/plan": api.RoleAdmin, "POST /v1/config/plan": api.RoleAdmin, // it reads files that the request names
		"GET /v1/source/test": api.RoleAdmin, "POST /v1/source/test": api.RoleAdmin, // it tries passwords without a limit
		"GET /v1/verify/history": api.RoleOperator, "POST /v1/verify/history": api.RoleOperator,
		"GET /v1/messages": api.RoleOperator, "GET /v1/topics/series": api.RoleOperator, // both read histories
		"POST /v1/publish/report": api.RoleOperator,

		"POST /v1/request": api.RoleOperator, "GET /v1/delayed": api.RoleOperator, "DELETE /v1/delayed/{position}": api.RoleOperator,

		"GET /v1/connectors/{name}/definition": api.RoleOperator, // like the export

		"POST /v1/acl/preview": api.RoleAdmin, // every node checks all its clients
		"POST /v1/acl/explain": api.RoleViewer, "POST /v1/publish/receipts": api.RoleViewer,
	}
	reads := map[string]bool{}
	for p, r := range m.routes {
		if r.Method == "GET" {
			if want[p] == "" {
				reads[r.Path] = true
			}
			if want[p] == "" && r.Role != api.RoleViewer {
				t.Errorf("%s needs %s", p, r.Role)
			}
		}
	}
	for p, r := range m.routes {
		role := api.RoleAdmin
		if want[p] != "" {
			role = want[p]
		}
		if r.Method == "POST" && reads[r.Path] && r.Plain {
			role = api.RoleViewer // the program reads with POST
		}
		if r.Method != "GET" && r.Role != role {
			t.Errorf("%s needs %s, want %s", p, r.Role, role)
		}
	}
}

// operations are all there are.
func (s *secured) operations() api.Operations {
	o, c := s.ops.operations(), s.cluster
	o.Overview, o.History, o.PlanDrain, o.BeginDrain, o.EndDrain, o.Routes = c.Overview, c.History, c.PlanDrain, c.BeginDrain, c.EndDrain, c.Routes
	o.Connections, o.WatchClients, o.SessionPage = c.Connections, c.WatchClients, c.SessionPage
	o.Publish, o.Retained, o.RetainedAt, o.Tail, o.Topics = c.Publish, c.Retained, c.RetainedAt, c.Tail, c.Topics
	o.CreateAPIToken, o.ListAPITokens, o.RemoveAPIToken = s.tokens.CreateAPIToken, s.tokens.ListAPITokens, s.tokens.RemoveAPIToken
	o.ListLogins = func(context.Context) ([]api.LoginInfo, error) {
		return []api.LoginInfo{{Name: "anna", Role: api.RoleViewer}}, nil
	}
	return filled(o)
}

func TestProblems(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("a", api.RoleAdmin)
	for _, tt := range []struct {
		ask    ask
		status int
		kind   fault.Kind
	}{
		{ask{method: "GET", path: "/v1/clients?limit=5000", token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/clients?limit=x", token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/clients?colour=red", token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/watch/messages", token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/watch/messages?filter=a/%23/b", token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/retained/none", token: token}, 404, fault.NotFound},
		{ask{method: "PUT", path: "/v1/retained/a", body: `{"text":"x","payload":"eA=="}`, token: token}, 400, fault.Invalid},
		{ask{method: "PUT", path: "/v1/retained/a", body: `{}`, token: token}, 400, fault.Invalid},
		{ask{method: "PUT", path: "/v1/acls/user:a", body: `{"rules":[],"x":1}`, token: token}, 400, fault.Invalid},
		{ask{method: "POST", path: "/v1/api-tokens", body: `{"name":"x","role":"king"}`, token: token}, 400, fault.Invalid},
		{ask{method: "GET", path: "/v1/overview"}, 401, fault.Unauthenticated},
	} {
		r := s.do(tt.ask)
		var p api.Problem
		require.NoError(t, json.NewDecoder(r.Body).Decode(&p))
		if r.StatusCode != tt.status || p.Status != tt.status || p.Kind != tt.kind || p.Detail == "" || p.Type != "urn:mqcluster:problem:"+string(tt.kind) {
			t.Errorf("%s %s: %d %+v", tt.ask.method, tt.ask.path, r.StatusCode, p)
		}
		if got := r.Header.Get("Content-Type"); got != "application/problem+json" {
			t.Errorf("%s: %s", tt.ask.path, got)
		}
		if tt.status == 401 && r.Header.Get("WWW-Authenticate") == "" {
			t.Error("401 without WWW-Authenticate")
		}
	}
}

func TestWritesMayBeRepeated(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("a", api.RoleAdmin)
	key := func(k string) map[string]string { return map[string]string{"Idempotency-Key": k} }
	publish := func(k, body string) (int, string) {
		r := s.do(ask{method: "POST", path: "/v1/publish", body: body, token: token, header: key(k)})
		text, _ := io.ReadAll(r.Body)
		return r.StatusCode, string(text)
	}
	_, first := publish("k", `{"topic":"a","text":"1"}`)
	status, again := publish("k", `{"topic":"a","text":"1"}`)
	if status != 200 || first != again || s.cluster.count() != 1 {
		t.Errorf("%d %q %q, published %d", status, first, again, s.cluster.count())
	}
	if status, _ := publish("k", `{"topic":"a","text":"2"}`); status != 409 {
		t.Errorf("one key for two messages: %d", status)
	}
	if status, _ := publish("k2", `{"topic":"a","text":"2"}`); status != 200 || s.cluster.count() != 2 {
		t.Errorf("another key: %d", status)
	}
	for range 2 {
		s.wantStatus("retain", ask{method: "PUT", path: "/v1/retained/plant%2Fa", body: `{"text":"x","qos":1}`, token: token}, 200)
	}
	if s.cluster.count() != 3 {
		t.Errorf("the same retained message was published %d times", s.cluster.count()-2)
	}
	for range 2 {
		s.wantStatus("clear", ask{method: "DELETE", path: "/v1/retained/plant/a", token: token}, 200)
	}
	if s.cluster.count() != 4 {
		t.Errorf("cleared %d times", s.cluster.count()-3)
	}
	_, id := s.tokens.add("x", api.RoleViewer)
	for range 2 {
		s.wantStatus("remove a token", ask{method: "DELETE", path: "/v1/api-tokens/" + id, token: token}, 200)
	}
}

// A stream ends when the token of who watches is removed, and when the node closes.
func TestWatchEnds(t *testing.T) { synctest.Test(t, testWatchEnds) }

func testWatchEnds(t *testing.T) {
	s := openInMemory(t)
	token, id := s.tokens.add("v", api.RoleViewer)
	r := s.do(ask{method: "GET", path: "/v1/watch/overview", token: token})
	if r.StatusCode != 200 || r.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatal(r.Status)
	}
	lines := bufio.NewScanner(r.Body)
	seen := false
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "data: {\"cluster_id\"") && !seen {
			seen = true
			s.tokens.drop(id)
		}
		if strings.HasPrefix(lines.Text(), "event: problem") {
			break
		}
	}
	if !seen || lines.Err() != nil {
		t.Fatal("no overview came, or the stream did not end with a problem", lines.Err())
	}
	token, _ = s.tokens.add("v", api.RoleViewer)
	r = s.do(ask{method: "GET", path: "/v1/watch/messages?filter=a%2F%23", token: token})
	start := time.Now()
	if err := s.server.Close(); err != nil {
		t.Error(err)
	}
	if took := time.Since(start); took >= closeTimeout {
		t.Errorf("closing waited %v for who watches", took)
	}
	_, _ = io.Copy(io.Discard, r.Body) // it ends
}

func TestWatchBeginsWhenItListens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openInMemory(t)
		token, _ := s.tokens.add("v", api.RoleViewer)
		start := time.Now()
		r := s.do(ask{method: "GET", path: "/v1/watch/clients", token: token})
		if took := time.Since(start); r.StatusCode != 200 || took < subscribeDelay || took >= 2*subscribeDelay {
			t.Errorf("%s after %v, want 200 after %v", r.Status, took, subscribeDelay)
		}
		time.Sleep(2 * subscribeDelay) // until the handler has ended
	})
}

// The dashboard may load nothing from elsewhere, and is only read.
func TestDashboardFiles(t *testing.T) {
	s := openSecured(t)
	r := s.do(ask{method: "GET", path: "/"})
	policy := r.Header.Get("Content-Security-Policy")
	for _, want := range []string{"default-src 'none'", "script-src 'self'", "style-src 'self'", "frame-ancestors 'none'"} {
		if !strings.Contains(policy, want) {
			t.Errorf("policy %q", policy)
		}
	}
	if strings.Contains(policy, "unsafe") || strings.Contains(policy, "http") {
		t.Errorf("policy %q", policy)
	}
	tag := r.Header.Get("ETag")
	s.wantStatus("again", ask{method: "GET", path: "/", header: map[string]string{"If-None-Match": tag}}, 304)
	s.wantStatus("a file that is none", ask{method: "GET", path: "/../server.go"}, 404)
	s.wantStatus("POST", ask{method: "POST", path: "/"}, 405)
}

// The program works over the network as it does over the socket.
func TestRemoteClient(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("a", api.RoleAdmin)
	c := api.NewRemoteClient(strings.Replace(s.url, "127.0.0.1", "localhost", 1), token, &tls.Config{RootCAs: s.pool})
	if st, err := c.Status(t.Context()); err != nil || st.Node != "a" {
		t.Error(st, err)
	}
	if _, err := c.RemoveUser(t.Context(), "x"); err != nil {
		t.Error(err)
	}
	made, err := c.CreateAPIToken(t.Context(), api.APITokenRequest{Name: "x", Role: api.RoleViewer})
	require.NoError(t, err)
	all, err := c.ListAPITokens(t.Context())
	if err != nil || len(all) != 2 {
		t.Error(all, err)
	}
	weak := api.NewRemoteClient(strings.Replace(s.url, "127.0.0.1", "localhost", 1), made.Token, &tls.Config{RootCAs: s.pool})
	if _, err := weak.RemoveUser(t.Context(), "x"); err == nil || !strings.Contains(err.Error(), "role") {
		t.Error("a viewer:", err)
	}
	if change, err := c.RemoveAPIToken(t.Context(), made.ID); err != nil || change.Index == 0 {
		t.Error(change, err)
	}
	if change, err := c.RemoveAPIToken(t.Context(), made.ID); err != nil || change.Index != 0 {
		t.Error(change, err)
	}
	strange := api.NewRemoteClient(s.url, token, &tls.Config{RootCAs: x509.NewCertPool()})
	if _, err := strange.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "--ca-file") {
		t.Error("an unknown CA:", err)
	}
}
