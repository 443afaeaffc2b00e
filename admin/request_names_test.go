package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestEveryNameSurvivesARoute(t *testing.T) {
	for _, name := range []string{".", "..", "/", "-", "//", "a/../b", "%2F", "?client=x"} {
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
