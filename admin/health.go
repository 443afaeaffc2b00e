package admin

import (
	"bytes"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Health provides the result of /readyz, and must not block. /livez needs none, because a fatal error ends the process.
type Health interface {
	Ready() api.Readiness
}

// healthHandler serves /livez, /readyz and /metrics.
func (s *Server) healthHandler(health Health, isMember func(address string) bool, gatherer prometheus.Gatherer) http.Handler {
	mux := http.NewServeMux()
	if health != nil {
		mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
			// A host asks with its node's mesh address, so that it does not take the floating address after it was removed.
			if address := r.URL.Query().Get("member"); address != "" && (isMember == nil || !isMember(address)) {
				writeError(w, fault.Errorf(fault.NotFound, "that node is not a member of this cluster"))
				return
			}
			writeJSON(w, http.StatusOK, map[string]bool{"live": true})
		})
		mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
			ready, status := health.Ready(), http.StatusOK
			switch {
			case (ready.Draining || ready.Refusing) && ready.Lease && ready.CaughtUp && r.URL.Query().Get("draining") == "404":
				// With http-check disable-on-404, HAProxy sends no new clients here but keeps existing
				// connections, until the node disconnects them.
				status = http.StatusNotFound
			case ready.Ready():
			default:
				status = http.StatusServiceUnavailable
			}
			writeJSON(w, status, struct {
				Ready bool `json:"ready"`
				api.Readiness
			}{ready.Ready(), ready})
		})
	}
	if gatherer != nil {
		mux.Handle("GET /metrics", s.metricsHandler(gatherer))
	}
	return mux
}

const (
	maxScrapes = 2 // concurrent; others wait
	// scrapeWaitTimeout is how long a scrape waits for its turn: half of Prometheus's default timeout.
	scrapeWaitTimeout = 5 * time.Second
)

// metricsHandler serves /metrics. At most maxScrapes gather at a time, and each releases its slot before it
// sends the response, so that a slow reader does not block other scrapes.
func (s *Server) metricsHandler(g prometheus.Gatherer) http.Handler {
	gather := promhttp.HandlerFor(g, promhttp.HandlerOpts{})
	slots := make(chan struct{}, maxScrapes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
		case <-r.Context().Done():
			return
		case <-time.After(scrapeWaitTimeout):
			s.limits.Metrics.CountRefusal(httplimit.Scrape)
			http.Error(w, "too many concurrent metrics requests on this node: scrape less often", http.StatusServiceUnavailable)
			return
		}
		a := &bufferedResponse{header: w.Header(), status: http.StatusOK}
		func() {
			defer func() { <-slots }()
			gather.ServeHTTP(a, r)
		}()
		a.send(w)
	})
}

// bufferedResponse is an http.ResponseWriter that holds the status and body until send is called.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (g *bufferedResponse) Header() http.Header         { return g.header }
func (g *bufferedResponse) WriteHeader(status int)      { g.status = status }
func (g *bufferedResponse) Write(p []byte) (int, error) { return g.body.Write(p) }

func (g *bufferedResponse) send(w http.ResponseWriter) {
	w.WriteHeader(g.status)
	_, _ = w.Write(g.body.Bytes()) // it fails only if the client has gone
}
