package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// route is an endpoint of the API, with the methods that serve it.
type route struct {
	*api.Endpoint
	forTenants bool // it is in the tenants' table
}

// apiMux is an http.ServeMux that can also look up the route of a request.
type apiMux struct {
	http.ServeMux
	routes  map[string]*route // by pattern
	openAPI func() ([]byte, error)
}

// newAPIMux returns a mux that serves the operations of the park and those of the tenants.
func (s *Server) newAPIMux(park, tenants api.Operations) *apiMux {
	m := &apiMux{routes: map[string]*route{}}
	m.addTable(s, park, false)
	m.addTable(s, tenants, true)
	for _, pattern := range removedRoutes {
		method, path, _ := strings.Cut(pattern, " ")
		m.HandleFunc(pattern, refuseRemoved)
		m.HandleFunc(method+" "+api.TenantPath("{"+tenantParam+"}", path), refuseRemoved)
	}
	m.openAPI = sync.OnceValues(m.buildOpenAPI)
	m.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/tenants/") {
			refuseForTenant(w, r)
			return
		}
		writeError(w, fault.Errorf(fault.NotFound, "this node does not support %s %s: use the same version of mqcluster as the node", r.Method, r.URL.Path))
	})
	return m
}

// removedRoutes are the routes of 0.6.0 for which the usual response would mislead. The commands of 0.6.0 take
// "not found" to mean that there was nothing to remove, and the last path would be read as the topic "list".
var removedRoutes = []string{
	"POST /v1/session/kick", "POST /v1/session/end", "POST /v1/user/remove", "POST /v1/acl/set", "POST /v1/ban/remove",
	"GET /v1/retained/list",
}

func refuseRemoved(w http.ResponseWriter, r *http.Request) {
	p := toProblem(fault.Errorf(fault.Invalid, "this node no longer supports %s %s: use the same version of mqcluster as the node, or see /v1/openapi.json", r.Method, r.URL.Path))
	p.Status, p.Title = http.StatusMethodNotAllowed, http.StatusText(http.StatusMethodNotAllowed)
	w.Header().Set("Allow", "")
	writeBody(w, mediaTypeProblem, p.Status, marshalOrProblem(p))
}

// addTable adds the derived operations to o, and serves all that are implemented.
func (m *apiMux) addTable(s *Server, o api.Operations, forTenants bool) {
	deriver{&o}.derive(s.log)
	for _, endpoints := range o.All() {
		for _, endpoint := range endpoints {
			r := &route{endpoint, forTenants}
			pattern, handler := r.Pattern(), r.handler(s)
			if handler == nil {
				continue
			}
			if r.Idempotent {
				handler = withIdempotency(r, s.memory, handler)
			}
			if forTenants {
				pattern, handler = r.Method+" "+api.TenantPath("{"+tenantParam+"}", r.Path), confineToTenant(handler)
			}
			m.routes[pattern] = r
			m.HandleFunc(pattern, s.markStale(r, handler))
		}
	}
}

func (m *apiMux) routeOf(r *http.Request) *route {
	_, pattern := m.Handler(r)
	return m.routes[pattern]
}

func (r *route) isUnpagedList() bool { return r.Plain && strings.HasSuffix(r.Path, "/list") }

func (r *route) pathParams() (names []string) {
	for segment := range strings.SplitSeq(r.Path, "/") {
		if strings.HasPrefix(segment, "{") {
			names = append(names, strings.Trim(segment, "{.}"))
		}
	}
	return names
}

// newRequest returns a pointer to a zero value of the operation's request type.
func (r *route) newRequest() reflect.Value {
	request, _, _ := r.Types()
	return reflect.New(request)
}

// call runs the operation. It returns a pointer to the response, or nil if the operation has none.
func (r *route) call(ctx context.Context, args ...reflect.Value) (response any, err error) {
	results := r.Func.Call(append([]reflect.Value{reflect.ValueOf(ctx)}, args...)[:r.Func.Type().NumIn()])
	if len(results) == 2 {
		p := reflect.New(results[0].Type())
		p.Elem().Set(results[0])
		response = p.Interface()
	}
	err, _ = results[len(results)-1].Interface().(error)
	return response, err
}

// handler returns the HTTP handler of the route, or nil if its operation is not implemented.
func (r *route) handler(s *Server) http.HandlerFunc {
	switch _, response, streams := r.Types(); {
	case r.Func.IsNil():
		return nil
	case streams:
		return r.watchHandler(s)
	case response == nil:
		return r.downloadHandler(s)
	}
	return func(w http.ResponseWriter, req *http.Request) {
		response, err := r.execute(s, w, req)
		if err != nil {
			writeError(w, err)
			return
		}
		writeJSON(w, http.StatusOK, response)
	}
}

// execute decodes a request, runs and audits the operation, and returns the response or one page of it.
func (r *route) execute(s *Server, w http.ResponseWriter, req *http.Request) (any, error) {
	q := r.newRequest()
	var page api.PageQuery
	memory := &reservation{requestMemory: s.memory}
	defer memory.release()
	if err := r.readRequest(w, req, memory, q.Interface(), &page); err != nil {
		return nil, err
	}
	if secret, is := q.Elem().Interface().(api.SecretHolder); is {
		defer secret.WipeSecrets()
	}
	// The server's read deadline would cancel a long operation, such as a slow drain. Clearing it fails only
	// on a connection without deadlines.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	// The size of the list is not known until it is in memory, so it counts as large.
	whole := r.HasWholeList() && req.Header.Get(api.HeaderWholeList) == "true"
	if whole || r.isUnpagedList() {
		if err := awaitLargeSlot(req.Context()); err != nil {
			return nil, err
		}
	}
	if list, is := q.Interface().(api.LimitedQuery); is && r.Pages {
		list.SetPage(page)
	}
	warnings := passwordWarnings(q.Interface())
	ctx, done := s.beginAudit(req.Context(), r, q.Elem().Interface())
	stale := s.staleReason()
	result, err := r.call(ctx, q.Elem())
	audited, err := r.resolveNoOp(result, err, stale)
	done(audited)
	if change, is := result.(api.ChangeResult); is && err == nil {
		change.Warn(warnings...)
	}
	response := reflect.ValueOf(result).Elem().Interface()
	if whole {
		page.Limit = max(reflect.ValueOf(response).Len(), 1)
	}
	if err == nil && r.Pages && (page.Sort != "" || page.Reverse) {
		return selectSortedPage(response, page)
	}
	if err == nil && r.Pages {
		return selectPage(response, page), nil
	}
	return response, err
}

const mediaTypeProblem = "application/problem+json"

// toProblem converts an error to an RFC 9457 problem. Text that wraps a *fault.Error stays in the message.
func toProblem(err error) api.Problem {
	if fault.KindOf(err) == "" && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)) {
		err = fault.Timeout.New()
	}
	e := fault.Public(err)
	return api.Problem{
		Type: "urn:mqcluster:problem:" + string(e.Kind), Title: http.StatusText(e.Kind.Status()), Status: e.Kind.Status(),
		Detail: e.Msg, Kind: e.Kind, Error: e.Msg, Code: e.Code, Args: e.Args,
	}
}

func writeError(w http.ResponseWriter, err error) {
	p := toProblem(err)
	if p.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="mqcluster"`)
	}
	writeBody(w, mediaTypeProblem, p.Status, marshalOrProblem(p))
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	text, err := json.Marshal(value)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	writeBody(w, api.MediaTypeJSON, status, text)
}

func writeBody(w http.ResponseWriter, mediaType string, status int, text []byte) {
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	// A write fails only if the client has gone. The newline is written separately to avoid copying text.
	if _, err := w.Write(text); err == nil {
		_, _ = w.Write([]byte{'\n'})
	}
}

// marshalOrProblem returns v as one line of JSON. If v cannot be encoded, it returns that error as a problem.
func marshalOrProblem(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		text, _ = json.Marshal(toProblem(err)) // a problem can always be encoded
	}
	return text
}

func (m *apiMux) buildOpenAPI() ([]byte, error) {
	var openToTenants []string
	for _, r := range m.routes {
		if r.forTenants {
			openToTenants = append(openToTenants, r.Pattern())
		}
	}
	return api.OpenAPI(openToTenants...)
}

func (m *apiMux) serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		w.WriteHeader(http.StatusMethodNotAllowed)
		return
	}
	text, err := m.openAPI()
	if err != nil {
		writeError(w, err)
		return
	}
	writeBody(w, api.MediaTypeJSON, http.StatusOK, text)
}
