package admin

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
)

func TestTenantGetsOnlyItsOwnTable(t *testing.T) {
	list := func(context.Context) ([]api.RoleUsage, error) { return nil, nil }
	var park, tenants api.Operations
	park.ListRoles, tenants.ListRoles = list, list
	park.ResumeTenant = func(context.Context, string) (api.Change, error) { return api.Change{}, nil }
	park.ListBans = func(context.Context) ([]api.Ban, error) { return nil, nil } // It stands for an operation that is added later.
	mux := new(Server).newAPIMux(park, tenants)
	for request, open := range map[string]bool{
		"GET /v1/tenants/acme/roles": true, "GET /v1/roles": false, "GET /v1/bans": false, "GET /v1/tenants/acme/bans": false,
		"GET /v1/tenants/acme2/roles": false, "GET /v1/tenants/acme%2Fx/roles": false, "DELETE /v1/tenants/acme/suspension": false,
	} {
		method, path, _ := strings.Cut(request, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
		if err := checkTenantRoute(api.Principal{Tenant: "acme"}, mux.routeOf(r), r); (err == nil) != open {
			t.Errorf("%s: %v", request, err)
		}
	}
}

func TestWaitingRequestsLeaveConnectionsForOthers(t *testing.T) {
	const conns = 16
	s := openBounded(t, Config{APIConns: conns}, prometheus.NewRegistry(), func(d *Deps) {
		d.Operations.Request = func(context.Context, api.DeviceRequest) (api.RequestResult, error) {
			<-t.Context().Done()
			return api.RequestResult{}, nil
		}
	})
	greedy, _ := s.tokens.add("greedy", api.RoleOperator)
	other, _ := s.tokens.add("other", api.RoleViewer)
	const body = `{"topic":"a","reply_topic":"b"}`
	for i := range 2 * conns {
		from := fmt.Sprint("127.0.0.", 2+i)
		c := tls.Client(dialFrom(t, from, s.server.APIAddr().String()), &tls.Config{RootCAs: s.pool, ServerName: "localhost"})
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		_, err := fmt.Fprintf(c, "POST /v1/request HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s", greedy, len(body), body)
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
	}
	reach(t, "refusals", 2*conns-conns*maxWaiting/MaxConns/2, func() float64 {
		return counted(t, s.server.limits.Metrics.Refused.WithLabelValues(httplimit.Principal))
	})
	if got := s.status(ask{method: "GET", path: "/v1/acls", token: other}); got != http.StatusOK {
		t.Errorf("another caller got the status %d", got)
	}
}
