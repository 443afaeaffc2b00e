package admin

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A page of another site cannot have a browser start work with its certificate, also
// where the work changes nothing.
func TestForeignPagesStartNothing(t *testing.T) {
	s := openSecured(t)
	anna := s.issue("anna")
	token, _ := s.tokens.add("o", api.RoleOperator)
	for _, tt := range []struct {
		site, token string
		status      int
	}{
		{"cross-site", "", 403}, {"same-site", "", 403}, {"same-origin", "", 200}, {"none", "", 200}, {"", "", 200},
		{"cross-site", token, 200}, // no browser adds one by itself
	} {
		for _, path := range []string{"/v1/verify", "/v1/overview"} {
			a := ask{method: "GET", path: path, token: tt.token, cert: &anna, header: map[string]string{}}
			if tt.site != "" {
				a.header["Sec-Fetch-Site"] = tt.site
			}
			if got := s.status(a); got != tt.status {
				t.Errorf("%s, %q: %d, want %d", path, tt.site, got, tt.status)
			}
		}
	}
}

// Text that is not UTF-8 is refused and not stored as something else, and who sends too
// much learns how much that is.
func TestRequestsThatCannotBeTaken(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("a", api.RoleAdmin)
	for _, tt := range []struct {
		method, path, body string
		says               string // "": it is taken
	}{
		{"POST", "/v1/user/add", `{"name":"a` + "\xff" + `"}`, "not valid UTF-8"},
		{"POST", "/v1/user/add", `{"name":"a\ud83d"}`, "not valid UTF-8"},
		{"POST", "/v1/user/add", `{"name":"a\ud83d\n"}`, "not valid UTF-8"},
		{"POST", "/v1/user/add", `{"name":"a\udc00\ud83d"}`, "not valid UTF-8"},
		{"POST", "/v1/user/add", `{"name":"a\ud83d\ude00\\ud83d"}`, ""},
		{"PUT", "/v1/acls/user:a", `{"rules":["` + "\xff" + `"]}`, "not valid UTF-8"},
		{"PUT", "/v1/users/%ff", `{}`, "not valid UTF-8"},
		{"POST", "/v1/user/add", `{"name":"` + strings.Repeat("x", api.DefaultBodyLimit) + `"}`, "exceeds the limit of 262144 bytes"},
		{"PUT", "/v1/acls/user:a", `{"rules":["` + strings.Repeat("x", api.MaxBodyLimit) + `"]}`, "exceeds the limit of 16777216 bytes"},
		{"POST", "/v1/publish", `{"text":"` + strings.Repeat("x", api.MaxBodyLimit) + `"}`, "exceeds the limit of 25165824 bytes"},
		{"POST", "/v1/session", `{"token":"` + strings.Repeat("x", maxLoginBytes) + `"}`, "exceeds the limit of 4096 bytes"},
	} {
		r := s.do(ask{method: tt.method, path: tt.path, body: tt.body, token: token})
		if tt.says == "" {
			if r.StatusCode != http.StatusOK {
				t.Errorf("%s %.80s: %s", tt.path, tt.body, r.Status)
			}
			continue
		}
		var p api.Problem
		require.NoError(t, json.NewDecoder(r.Body).Decode(&p))
		if p.Status != http.StatusBadRequest || !strings.Contains(p.Detail, tt.says) || strings.Contains(p.Detail, "same version") {
			t.Errorf("%s %.80s: %+v", tt.path, tt.body, p)
		}
	}
}
