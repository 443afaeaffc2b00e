package admin

import (
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/admin/logins"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func (s *secured) login(token string) []*http.Cookie {
	s.t.Helper()
	r := s.do(ask{method: "POST", path: "/v1/session", body: `{"token":"` + token + `"}`})
	if r.StatusCode != 200 {
		s.t.Fatalf("login: %d", r.StatusCode)
	}
	return r.Cookies()
}

func TestDashboardSession(t *testing.T) {
	s := openSecured(t)
	token, id := s.tokens.add("o", api.RoleOperator)
	cookies := s.login(token)
	if len(cookies) != 1 {
		t.Fatal(cookies)
	}
	c := cookies[0]
	if !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || !strings.HasPrefix(c.Name, "__Host-") || c.Path != "/" || c.Domain != "" {
		t.Errorf("cookie %+v", c)
	}
	if strings.Contains(c.Value, token) || strings.Contains(c.Value, id) {
		t.Error("the cookie holds the token")
	}
	same := map[string]string{"Sec-Fetch-Site": "same-origin"}
	for _, tt := range []struct {
		name   string
		header map[string]string
		method string
		status int
	}{
		{"read", nil, "GET", 200},
		{"change by a page of the node", same, "PUT", 200},
		{"change by its origin", map[string]string{"Origin": s.url}, "PUT", 200},
		{"change by another site", map[string]string{"Sec-Fetch-Site": "cross-site"}, "PUT", 403},
		{"change by a neighbour", map[string]string{"Sec-Fetch-Site": "same-site"}, "PUT", 403},
		{"change by another origin", map[string]string{"Origin": "https://evil.example"}, "PUT", 403},
		{"change by who knows", nil, "PUT", 403},
	} {
		if got := s.status(ask{method: tt.method, path: "/v1/nodes/a/drain", cookies: cookies, header: tt.header}); got != tt.status {
			t.Errorf("%s: %d, want %d", tt.name, got, tt.status)
		}
	}
	// A certificate goes along by itself as a cookie does.
	anna := s.issue("anna")
	s.wantStatus("a change by another site with a certificate", ask{method: "PUT", path: "/v1/nodes/a/drain", cert: &anna, header: map[string]string{"Sec-Fetch-Site": "cross-site"}}, 403)
	s.wantStatus("a login by another site", ask{method: "POST", path: "/v1/session", body: `{"token":"` + token + `"}`, header: map[string]string{"Origin": "https://evil.example"}}, 403)
	s.wantStatus("an operator's session added a user", ask{method: "PUT", path: "/v1/users/x", body: "{}", cookies: cookies, header: same}, 403)
	other := s.login(token)
	s.wantStatus("log out", ask{method: "DELETE", path: "/v1/session", cookies: other, header: same}, 204)
	s.wantStatus("after logging out", ask{method: "GET", path: "/v1/overview", cookies: other}, 401)
	s.tokens.drop(id)
	s.wantStatus("after its token went", ask{method: "GET", path: "/v1/overview", cookies: cookies}, 401)
}

// TestDashboardSessionOutlivesTheNode: who looks at a node that is started again goes on looking,
// who has logged out is out for good.
func TestDashboardSessionOutlivesTheNode(t *testing.T) {
	tokens := &fakeTokens{}
	_, id := tokens.add("o", api.RoleOperator)
	file := filepath.Join(t.TempDir(), "logins.json")
	start := func() *sessionManager {
		book, err := logins.Open(file)
		require.NoError(t, err)
		return newSessionManager(Config{Node: "a"}, Deps{Access: tokens, LocalLogins: book}, slog.New(slog.DiscardHandler))
	}
	now, first := time.Now(), start()
	stays, gone := first.beginLocal(Identity{Via: api.ViaToken, Subject: id}, now), first.beginLocal(Identity{Via: api.ViaToken, Subject: id}, now)
	require.NoError(t, first.local.End(gone))
	again := start()
	if p, ok := again.findLocal(t.Context(), stays, now); !ok || p.Name != "o" || p.Role != api.RoleOperator {
		t.Errorf("after a restart: %+v, %t", p, ok)
	}
	if _, ok := again.findLocal(t.Context(), gone, now); ok {
		t.Error("who logged out is back")
	}
	tokens.drop(id)
	if _, ok := start().findLocal(t.Context(), stays, now); ok {
		t.Error("a session outlives its token")
	}
}

func TestWrongCredentialsAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openInMemory(t)
		good, _ := s.tokens.add("v", api.RoleViewer)
		last := 0
		for range failureBurst + 1 {
			last = s.status(ask{method: "GET", path: "/v1/overview", token: "MQA1.abc.def"})
		}
		if last != http.StatusTooManyRequests {
			t.Errorf("after %d wrong tokens: %d", failureBurst+1, last)
		}
		s.wantStatus("a login", ask{method: "POST", path: "/v1/session", body: `{"token":"MQA1.abc.def"}`}, http.StatusTooManyRequests)
		// Who has a good token is not locked out by a neighbour.
		s.wantStatus("a good token from the same address", ask{method: "GET", path: "/v1/overview", token: good}, 200)
	})
}
