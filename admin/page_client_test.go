package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestClientReadsWholeLists(t *testing.T) {
	var all []api.Acl
	for i := range 2*api.MaxPageSize + 1 {
		all = append(all, api.Acl{Subject: fmt.Sprintf("user:%04d", i), Rules: []string{fmt.Sprint("allow both ", i)}})
	}
	o := api.Operations{Security: api.Security{ListAcls: func(context.Context) ([]api.Acl, error) { return all, nil }}}
	m := (&Server{memory: newRequestMemory(0)}).newAPIMux(o, api.Operations{})
	// A node of 0.6.0 ignores the header.
	for ignoresHeader, wantRequests := range map[bool]int32{false: 1, true: 3} {
		var requests atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1); ignoresHeader {
				r.Header.Del(api.HeaderWholeList)
			}
			m.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		c := api.NewRemoteClient(server.URL, "", nil)
		got, err := c.ListAcls(t.Context())
		require.NoError(t, err)
		if !cmp.Equal(got, all) || requests.Load() != wantRequests {
			t.Errorf("%d subjects in %d requests, want %d in %d", len(got), requests.Load(), len(all), wantRequests)
		}
		if one, err := c.AclOf(t.Context(), "user:2000"); err != nil || !cmp.Equal(one, all[2000]) {
			t.Errorf("the last subject is %+v: %v", one, err)
		}
		for _, similar := range []string{"user:200", "USER:2000", ""} {
			if one, err := c.AclOf(t.Context(), similar); !errors.Is(err, fault.ErrNotFound) {
				t.Errorf("%q has the rules %+v: %v", similar, one, err)
			}
		}
	}
}
