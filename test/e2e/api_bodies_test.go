//go:build linux

package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
)

// What docs/reference/api.md allows a request with limits.memory at 256 MiB.
const (
	smallNodeBytes    = 8 << 20
	smallNodeElements = 65_536
)

// bodySchema is the part of an OpenAPI schema that is needed to fill a body.
type bodySchema struct {
	Ref             string `json:"$ref"`
	Type            any
	ContentEncoding string
	Items           *bodySchema
	Properties      map[string]bodySchema
}

// bodyRoute is a route that takes a body.
type bodyRoute struct {
	method, path string
	required     bool
	limit        int
	fields       map[string]bodySchema
}

func (r bodyRoute) String() string { return r.method + " " + r.path }

// bodySite is one small node, with an API client.
type bodySite struct {
	*harness.Cluster
	node *harness.Node
	url  string
	http *http.Client
}

func (s *bodySite) send(token, method, path, body string) (status int, answer string) {
	path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(strings.NewReplacer("{kind}", "client", "{subject}", "role:scratch").Replace(path), "scratch")
	r, err := http.NewRequestWithContext(s.T.Context(), method, s.url+path, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	r.Header.Set("Authorization", "Bearer "+token)
	response, err := s.http.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(text)
}

// token returns a new admin token, which has its own allowance of requests and bytes.
func (s *bodySite) token() string {
	return strings.TrimSpace(s.node.CLI("api-token", "create", "--name", "bodies", "--role", "admin", "--quiet"))
}

// routes reads the OpenAPI document, which the node generates from the table of operations.
func (s *bodySite) routes() (all []bodyRoute) {
	var document struct {
		Paths map[string]map[string]struct {
			RequestBody struct {
				Required bool
				Limit    int `json:"x-max-bytes"`
				Content  map[string]struct{ Schema bodySchema }
			}
		}
		Components struct{ Schemas map[string]bodySchema }
	}
	_, text := s.send("", "GET", "/v1/openapi.json", "")
	s.Must(json.Unmarshal([]byte(text), &document))
	for path, methods := range document.Paths {
		for method, operation := range methods {
			body := operation.RequestBody
			schema := body.Content["application/json"].Schema
			if name, is := strings.CutPrefix(schema.Ref, "#/components/schemas/"); is {
				schema = document.Components.Schemas[name]
			}
			if body.Limit > 0 {
				all = append(all, bodyRoute{strings.ToUpper(method), path, body.Required, min(body.Limit, smallNodeBytes), schema.Properties})
			}
		}
	}
	slices.SortFunc(all, func(a, b bodyRoute) int { return strings.Compare(a.String(), b.String()) })
	return all
}

// stored returns what a mistaken request could change.
func (s *bodySite) stored() string {
	state := s.node.CLI("export") + s.node.CLI("retained", "get", "#", "-o", "json")
	for _, kind := range []string{"ban", "token", "enrolment", "cert"} {
		state += s.node.CLI(kind, "list", "-o", "json")
	}
	// An expiry or a publish time is stored in cluster time. Its wall time moves when the leader corrects the offset between the two.
	return regexp.MustCompile(`"(expires_at|expires|at)": *"[^"]*"`).ReplaceAllString(state, "expires")
}

// smallestElements returns bodies of exactly the route's limit. Each fills one field with the
// smallest elements that it takes: as many as the bytes allow, and as many as the node admits.
func (r bodyRoute) smallestElements() (bodies []string) {
	fill := func(name, unit string, count int, wrap func(string) string) {
		for _, n := range slices.Compact([]int{min(count, (r.limit-100)/len(unit)*3/4), (r.limit - 100) / len(unit)}) {
			body := fmt.Sprintf(`{%q:%s}`, name, wrap(strings.Repeat(unit, n)))
			if len(body) <= r.limit {
				bodies = append(bodies, body+strings.Repeat(" ", r.limit-len(body)))
			}
		}
	}
	list := func(last string) func(string) string { return func(s string) string { return "[" + s + last + "]" } }
	const most = smallNodeElements - 10
	for _, name := range slices.Sorted(maps.Keys(r.fields)) {
		switch f := r.fields[name]; {
		case f.Items != nil && f.Items.Ref != "":
			fill(name, "{},", most, list("{}"))
		case f.Items != nil:
			fill(name, `"",`, most, list(`""`))
		case name == "secrets" || name == "files":
			fill(name, `"":"",`, most, func(s string) string { return "{" + s + `"":""}` })
		case name == "text" && f.ContentEncoding == "" && r.fields["qos"].Type == nil:
			fill(name, "a,", 2*most, func(s string) string { return `"users: {` + s + `}"` })
		case name == "text" && f.ContentEncoding != "", name == "file" && f.ContentEncoding != "":
			for unit, count := range map[string]int{"a:\n": most, ",": 16 * most} {
				fill(name, unit, count, func(s string) string { return `"` + base64.StdEncoding.EncodeToString([]byte(s)) + `"` })
			}
		}
	}
	if len(bodies) == 0 {
		fill("unknown", "0,", most, list("0"))
	}
	return bodies
}

// connectMeanwhile connects and publishes as a new device until stop is called.
func (s *bodySite) connectMeanwhile() (stop func()) {
	done, connects := make(chan struct{}), 0
	var device sync.WaitGroup
	device.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); ; connects++ {
			select {
			case <-done:
				return
			case <-tick:
			}
			c, _, err := s.node.TryConnect(harness.Clean("device"))
			if err != nil {
				s.T.Errorf("a device was refused: %v", err)
				return
			}
			_ = c.Disconnect(0) // only the login matters
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		device.Wait()
		if s.T.Logf("%d devices connected meanwhile", connects); connects == 0 {
			s.T.Error("no device connected")
		}
	})
}

// Every route gets an empty body, bodies at its limit, and one byte more.
func TestRequestBodies(t *testing.T) {
	t.Parallel()
	address := harness.FreeAddress(t)
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: append([]string{"--limits.memory", "256MiB", "--api.listen", address}, harness.CheapHashes...)})
	s := &bodySite{Cluster: c, node: c.Nodes[0], url: "https://" + address, http: harness.HTTPClient(t, c.ClientTLS)}
	s.node.CLI("acl", "set", "role:scratch", "allow publish plant/#")
	s.node.CLI("retained", "set", "scratch", "kept")
	// A new node replaces its mesh key in its first seconds, which adds a certificate to the list.
	harness.AwaitLog(t, s.node, "a certificate was renewed")
	before := s.stored()
	stop := s.connectMeanwhile()
	defer stop()

	routes, sent := s.routes(), 0
	var withDefaults []bodyRoute
	token := s.token()
	for i, r := range routes {
		if !r.required {
			withDefaults = append(withDefaults, r)
		} else if status, answer := s.send(token, r.method, r.path, ""); status != http.StatusBadRequest {
			t.Errorf("%s with an empty body: status %d, %.200s", r, status, answer)
		}
		bodies := r.smallestElements()
		for j, body := range bodies {
			if r.limit > 1<<20 && j%3 == 0 || i%20 == 0 {
				token = s.token()
			}
			if status, answer := s.send(token, r.method, r.path, body); status == 0 || status >= 500 || strings.Contains(answer, "body exceeds the limit") {
				t.Errorf("%s with %.40s at its limit: status %d, %.200s", r, body, status, answer)
			}
		}
		status, answer := s.send(token, r.method, r.path, bodies[0]+" ")
		if status != http.StatusBadRequest || !strings.Contains(answer, fmt.Sprintf("exceeds the limit of %d bytes", r.limit)) {
			t.Errorf("%s with one byte more: status %d, %.200s", r, status, answer)
		}
		sent += len(bodies) + 2
	}
	s.sendLargeOnesTogether(routes)
	stop()
	if t.Logf("%d routes, %d bodies", len(routes), sent); len(routes) < 60 {
		t.Errorf("only %d routes take a body", len(routes))
	}
	if diff := cmp.Diff(before, s.stored()); diff != "" {
		t.Errorf("the stored state has changed (-before +after):\n%.5000s", diff)
	}
	if log := s.node.Tail(100_000); strings.Contains(log, "refusing all new clients") {
		t.Error("the node refused new clients")
	}

	// These routes need no parameters, so an empty body asks for their action. Drains come last.
	token = s.token()
	for _, drains := range []bool{false, true} {
		for _, r := range withDefaults {
			if strings.HasSuffix(r.path, "/drain") != drains {
				continue
			}
			if status, answer := s.send(token, r.method, r.path, ""); status == 0 || status >= 500 || strings.Contains(answer, "body is empty") {
				t.Errorf("%s with an empty body: status %d, %.200s", r, status, answer)
			}
		}
	}
}

// sendLargeOnesTogether sends the costliest requests that change nothing, many at once.
func (s *bodySite) sendLargeOnesTogether(routes []bodyRoute) {
	// The node serves them one after another, so the last one waits for all.
	s.http.Timeout = 4 * harness.Patience
	var senders sync.WaitGroup
	for _, r := range routes {
		if !slices.Contains([]string{"/v1/acl/test", "/v1/apply/plan", "/v1/user-sheets/plan"}, r.path) {
			continue
		}
		token := s.token()
		for _, body := range r.smallestElements() {
			for _, body := range []string{body, strings.TrimSpace(body), strings.TrimSpace(body)} {
				senders.Go(func() {
					if status, answer := s.send(token, r.method, r.path, body); status == 0 || status == http.StatusInternalServerError {
						s.T.Errorf("%s beside others: status %d, %.200s", r, status, answer)
					}
				})
			}
		}
	}
	senders.Wait()
}
