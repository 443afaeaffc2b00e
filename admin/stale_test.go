package admin

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestEveryReadSaysThatItIsStale(t *testing.T) {
	operations, reads := filled(api.Operations{}), 0
	for _, reason := range []string{"no lease", ""} {
		s := &Server{log: slog.New(slog.DiscardHandler), memory: newRequestMemory(0), stale: func() string { return reason }, streamCtx: t.Context()}
		m := s.newAPIMux(operations, api.Operations{})
		for pattern, r := range m.routes {
			// The header does not depend on the outcome, and a cancelled request ends a stream.
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			w := httptest.NewRecorder()
			m.ServeHTTP(w, httptest.NewRequestWithContext(ctx, r.Method, strings.NewReplacer("{", "", "...}", "", "}", "").Replace(r.Path), nil))
			want := ""
			if r.Audit == "" || r.Path == "/v1/backup" {
				want = reason
				reads++
			}
			if got := w.Result().Header.Get(api.HeaderStale); got != want {
				t.Errorf("%s: the header is %q, want %q", pattern, got, want)
			}
		}
	}
	if reads == 0 {
		t.Error("no route was checked")
	}
}

func TestClientReportsStaleAnswers(t *testing.T) {
	operations := filled(api.Operations{})
	operations.ShowDevice = func(context.Context, string) (api.Device, error) {
		return api.Device{}, fault.Errorf(fault.NotFound, "no record")
	}
	operations.ListBans = func(context.Context) ([]api.Ban, error) { return nil, fault.Errorf(fault.Unavailable, "no leader") }
	_, c, _ := open(t, Deps{Operations: operations, Stale: func() string { return "no lease" }})
	ctx := t.Context()
	for _, tt := range []struct {
		name string
		call func() error
		fail bool
		want []string
	}{
		{"list", func() error { _, err := c.FindUsers(ctx, api.UserQuery{}); return err }, false, []string{"no lease"}},
		{"not found", func() error { _, err := c.ShowDevice(ctx, "d"); return err }, true, []string{"no lease"}},
		{"backup", func() error { return c.Backup(ctx, api.BackupRequest{}, io.Discard) }, false, []string{"no lease"}},
		{"refused", func() error { _, err := c.ListBans(ctx); return err }, true, nil},
		{"status", func() error { _, err := c.Status(ctx); return err }, false, nil},
	} {
		var got []string
		c.OnStale = func(reason string) { got = append(got, reason) }
		if err := tt.call(); (err != nil) != tt.fail || !slices.Equal(got, tt.want) {
			t.Errorf("%s: reported %q, want %q: %v", tt.name, got, tt.want, err)
		}
	}
}

// withoutTargets returns operations that all fail because their target does not exist.
func withoutTargets(missing error) (o api.Operations) {
	for operation := range o.All() {
		if _, answer, endless := operation.Types(); answer != nil && !endless {
			operation.Func.Set(reflect.MakeFunc(operation.Func.Type(), func([]reflect.Value) []reflect.Value {
				return []reflect.Value{reflect.Zero(answer), reflect.ValueOf(&missing).Elem()}
			}))
		}
	}
	return o
}

func TestDeleteOfAMissingTarget(t *testing.T) {
	missing, checked := fault.Errorf(fault.NotFound, "there is no such thing"), 0
	for _, stale := range []string{"", "no lease"} {
		s := &Server{log: slog.New(slog.DiscardHandler), memory: newRequestMemory(0), stale: func() string { return stale }}
		m := s.newAPIMux(withoutTargets(missing), api.Operations{})
		for pattern, r := range m.routes {
			if r.Method != http.MethodDelete {
				continue
			}
			checked++
			want := http.StatusOK
			switch {
			case stale != "":
				want = http.StatusServiceUnavailable
			case slices.Contains([]string{"/v1/connectors/{name}/pause", "/v1/alarms/{id}/ack", "/v1/nodes/{node}/drain", "/v1/tenants/{name}/suspension"}, r.Path):
				want = http.StatusNotFound
			}
			w := httptest.NewRecorder()
			m.ServeHTTP(w, httptest.NewRequest(r.Method, strings.NewReplacer("{", "", "...}", "", "}", "").Replace(r.Path), nil))
			var answer api.Change
			if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code != want || answer.NotFound != (want == http.StatusOK) {
				t.Errorf("%s, stale %q: %d %s, want %d", pattern, stale, w.Code, w.Body, want)
			}
			if audited, _ := r.resolveNoOp(&answer, missing, stale); audited == nil {
				t.Errorf("%s is audited as done", pattern)
			}
		}
	}
	if checked == 0 {
		t.Error("no route was checked")
	}
}

func TestStaleNodeConfirmsOnlyCommits(t *testing.T) {
	post := &route{Endpoint: &api.Endpoint{Method: http.MethodPost, Audit: "x"}}
	put := &route{Endpoint: &api.Endpoint{Method: http.MethodPut, Audit: "x"}}
	invalid := fault.Errorf(fault.Invalid, "invalid")
	for _, tt := range []struct {
		name   string
		route  *route
		answer any
		err    error
		want   fault.Kind
	}{
		{"committed", post, &api.Change{Index: 7}, nil, ""},
		{"unchanged", post, &api.Change{}, nil, fault.Unavailable},
		{"no topic to clear", post, &api.RetainedCleared{}, nil, fault.Unavailable},
		{"nothing to roll back", post, &api.AclRolledBack{}, nil, fault.Unavailable},
		{"same retained message", put, &api.Published{}, nil, fault.Unavailable},
		{"missing", post, &api.Change{}, fault.Errorf(fault.NotFound, "no user"), fault.Unavailable},
		{"invalid", post, &api.Change{}, invalid, fault.Invalid},
		{"local to the node", post, &api.DrainResult{}, nil, ""},
		{"read", &route{Endpoint: &api.Endpoint{Method: http.MethodGet}}, &api.Change{}, nil, ""},
	} {
		if _, err := tt.route.resolveNoOp(tt.answer, tt.err, "no lease"); fault.KindOf(err) != tt.want {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		}
		if _, err := tt.route.resolveNoOp(tt.answer, tt.err, ""); !errors.Is(err, tt.err) {
			t.Errorf("%s, on a current node: %v", tt.name, err)
		}
	}
}

// A node that was down while a token was revoked still has that token.
func TestStaleNodeServesNoAdminOperation(t *testing.T) {
	t.Parallel()
	var stale atomic.Bool
	s := openBounded(t, Config{}, nil, func(d *Deps) {
		d.Operations = filled(api.Operations{})
		d.Stale = func() string {
			if stale.Load() {
				return "no lease"
			}
			return ""
		}
	})
	token, _ := s.tokens.add("a", api.RoleAdmin)
	backup := ask{method: "POST", path: "/v1/backup", body: `{"stale":true,"ca_key":true}`, token: token}
	s.wantStatus("a backup from a current node", backup, http.StatusOK)
	stale.Store(true)
	s.wantStatus("a backup from a stale node", backup, http.StatusServiceUnavailable)
	s.wantStatus("the status of a stale node", ask{method: "GET", path: "/v1/status", token: token}, http.StatusOK)
}
