package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestEveryNameSurvivesARoute(t *testing.T) {
	for _, name := range []string{".", "..", "/", "-", "//", "a/../b", "%2F", "?client=x", "", "list", "a#b", "100%", "一号/温度计", "a b+c"} {
		var client string
		var queue api.QueueQuery
		for _, tt := range []struct {
			path       string
			send, into any
		}{{"/v1/devices/{client}", name, &client}, {"/v1/sessions/{client}/messages", api.QueueQuery{Client: name, Limit: 3}, &queue}} {
			r, m := &route{Endpoint: &api.Endpoint{Method: http.MethodGet, Path: tt.path}}, http.NewServeMux()
			m.HandleFunc(r.Pattern(), func(w http.ResponseWriter, req *http.Request) {
				if err := r.readRequest(w, req, &reservation{requestMemory: newRequestMemory(0)}, tt.into, nil); err != nil {
					t.Error(err)
				}
			})
			target, _, err := r.Encode(tt.send)
			require.NoError(t, err)
			m.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), r.Method, target, nil))
		}
		if client != name || queue.Client != name || queue.Limit != 3 {
			t.Errorf("%q arrived as %q and %+v", name, client, queue)
		}
	}
}

// The commands send these operations to the routes of resources, which have the name in the path.
func TestEveryNameReachesItsOperation(t *testing.T) {
	var got []string
	change := func(_ context.Context, name string) (api.Change, error) {
		got = append(got, name)
		return api.Change{Index: 1}, nil
	}
	o := filled(api.Operations{})
	o.EndSession, o.RemoveUser = change, change
	o.SetAcl = func(ctx context.Context, a api.Acl) (api.Change, error) { return change(ctx, a.Subject) }
	o.RemoveBan = func(ctx context.Context, b api.BanRequest) (api.Change, error) { return change(ctx, b.Value) }
	o.KickClient = func(_ context.Context, name string) (api.Kicked, error) {
		got = append(got, name)
		return api.Kicked{}, nil
	}
	o.RetainedAt = func(_ context.Context, topic string) (api.RetainedMessage, error) {
		got = append(got, topic)
		return api.RetainedMessage{}, nil
	}
	o.Publish = func(_ context.Context, m api.Message) (api.Published, error) {
		got = append(got, m.Topic)
		return api.Published{}, nil
	}
	_, c, _ := open(t, Deps{Operations: o})
	ctx, errOf := t.Context(), func(_ any, err error) error { return err }
	for _, name := range []string{"", ".", "..", "/", "-", "//", "/a/", "a/../b", "%2F", "100%", "a#b", "?x=1", "list", "一号/温度计", strings.Repeat("温", 21_845)} {
		got = nil
		err := errors.Join(
			errOf(c.EndSession(ctx, name)), errOf(c.RemoveUser(ctx, name)), errOf(c.KickClient(ctx, name)),
			errOf(c.SetAcl(ctx, api.Acl{Subject: name, Rules: []string{}})),
			errOf(c.RemoveBan(ctx, api.BanRequest{Kind: "client", Value: name})),
			errOf(c.RetainedAt(ctx, name)),
			errOf(c.PutRetained(ctx, api.Message{Topic: name, Text: "x", Expiry: new(uint32(0))})),
		)
		if err != nil || !slices.Equal(got, slices.Repeat([]string{name}, 7)) {
			t.Errorf("%.40q arrived as %.40q: %.400v", name, got, err)
		}
	}
}

func TestRemovedRoutesReachNoOperation(t *testing.T) {
	released, err := os.ReadFile("../api/testdata/released.txt")
	require.NoError(t, err)
	all := filled(api.Operations{})
	tenants := api.Operations{Clients: all.Clients, Messages: all.Messages, Security: all.Security}
	m := (&Server{memory: newRequestMemory(0)}).newAPIMux(all, tenants)
	removed := 0
	for line := range strings.Lines(string(released)) {
		pattern, is := strings.CutSuffix(line, ": deprecated\n")
		if !is {
			continue
		}
		removed++
		method, path, _ := strings.Cut(pattern, " ")
		if r := m.routeOf(httptest.NewRequestWithContext(t.Context(), method, api.TenantPath("acme", path), nil)); r != nil {
			t.Errorf("for a tenant, %s is taken for %s", pattern, r.Pattern())
		}
		w := httptest.NewRecorder()
		m.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(`{"name":"a"}`)))
		var p api.Problem
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &p))
		// The commands of 0.6.0 would report the removal of something that is "not found" as a success.
		wantStatus, wantKind := http.StatusNotFound, fault.NotFound
		if slices.Contains(removedRoutes, pattern) {
			wantStatus, wantKind = http.StatusMethodNotAllowed, fault.Invalid
		}
		if w.Code != wantStatus || p.Kind != wantKind || !strings.Contains(p.Detail, pattern) {
			t.Errorf("%s: status %d, %+v", pattern, w.Code, p)
		}
	}
	if removed != 23 {
		t.Errorf("%d routes were checked, want 23", removed)
	}
}
