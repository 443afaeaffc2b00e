package admin

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// Who sends much waits, and who sends little does not; one principal leaves slots for
// others.
func TestBodiesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &networkAPI{bodyBytes: ratelimit.New[string](bodyByteRate, bodyBurst, ratelimit.TrackedKeys), largeBodies: httplimit.NewSlots[string](maxLargeBodies)}
		read := func(ctx context.Context, by string, size int) *throttledBody {
			b := &throttledBody{ReadCloser: io.NopCloser(strings.NewReader(strings.Repeat("x", size))), ctx: ctx, principal: by, s: s}
			if n, err := io.Copy(io.Discard, b); err == nil && n != int64(size) {
				t.Errorf("%d bytes of %d", n, size)
			}
			return b
		}
		began := time.Now()
		for range 100 {
			read(t.Context(), "a", smallBodyBytes)
		}
		first, second := read(t.Context(), "a", api.MaxBodyLimit/2), read(t.Context(), "a", api.MaxBodyLimit/2)
		if took := time.Since(began); took != 0 {
			t.Errorf("they waited for %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if third := read(ctx, "a", 2*largeBodyBytes); third.hasSlot || ctx.Err() == nil {
			t.Error("one principal has three places")
		}
		read(t.Context(), "b", 2*largeBodyBytes).releaseSlot()
		first.releaseSlot()
		second.releaseSlot()
		began = time.Now()
		for range 4 {
			read(t.Context(), "a", api.MaxBodyLimit).releaseSlot()
		}
		if took := time.Since(began); took < 6*time.Second || took > 12*time.Second {
			t.Errorf("%d MiB took %v", 4*api.MaxBodyLimit>>20, took)
		}
	})
}

// A listing waits while the slots for large bodies are taken; a page does not.
func TestListingsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &networkAPI{largeBodies: httplimit.NewSlots[string](maxLargeBodies)}
		certs := func(context.Context) ([]api.Cert, error) { return nil, nil }
		found := func(context.Context, api.UserQuery) ([]api.User, error) { return nil, nil }
		server := &Server{memory: newRequestMemory(0)}
		routes := server.newAPIMux(api.Operations{Security: api.Security{ListCerts: certs}, Management: api.Management{FindUsers: found}}, api.Operations{}).routes
		listing, page := routes["GET /v1/cert/list"], routes["GET /v1/users"]
		header := http.Header{}
		ask := func(by string, r *route) (*throttledBody, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			b := &throttledBody{ctx: ctx, principal: by, s: s}
			request := httptest.NewRequestWithContext(context.WithValue(ctx, bodyKey{}, b), r.Method, r.Path, nil)
			request.Header = header
			_, err := r.execute(server, httptest.NewRecorder(), request)
			return b, err
		}
		first, err := ask("a", listing)
		require.NoError(t, err)
		for i, tt := range []struct {
			by    string
			route *route
			waits bool
		}{{"a", listing, false}, {"a", listing, true}, {"a", page, false}, {"b", listing, false}} {
			if _, err := ask(tt.by, tt.route); (err != nil) != tt.waits {
				t.Errorf("request %d, of %s at %s: %v", i, tt.by, tt.route.Path, err)
			}
		}
		header.Set(api.HeaderWholeList, "true")
		if _, err := ask("a", page); err == nil {
			t.Error("a whole list did not wait")
		}
		first.releaseSlot()
		if _, err := ask("a", listing); err != nil {
			t.Errorf("after an answer was read: %v", err)
		}
	})
}

// A body of any form comes whole through the server.
func TestLargeBody(t *testing.T) {
	s := openSecured(t)
	token, _ := s.tokens.add("a", api.RoleAdmin)
	r := s.do(ask{method: "PUT", path: "/v1/acls/user:a", body: `{"rules":["allow both ` + strings.Repeat("x", 3<<20) + `"]}`, token: token})
	if r.StatusCode != http.StatusOK {
		t.Errorf("%s", r.Status)
	}
}
