//go:build linux

package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// markedSecret is a secret, and the part of it that must not appear anywhere.
type markedSecret struct{ text, mark string }

// markedSecrets returns one of each kind. Those that the node can issue are real.
func markedSecrets(s *harness.PeopleSite, n *harness.Node) []markedSecret {
	var join, code struct{ Token, Code string }
	n.DecodeCLI(&join, "token", "create")
	n.DecodeCLI(&code, "enrolment", "create", "sensors")
	s.AddPerson("dora", "api-viewer")
	cookie := s.LogIn("dora", "pw-dora", "viewer").HTTP.Jar.Cookies(&url.URL{Scheme: "https", Host: s.Web[n]})[0].Value
	bootstrap, err := harness.Command(n.T, "", "secret")
	s.Must(err)
	bootstrap = strings.TrimSpace(bootstrap)
	token, key, signature, password := n.NewAPIToken("marked", "admin"), "k"+rand.Text(), rand.Text(), "p"+rand.Text()
	return []markedSecret{
		{token, token[16:26]}, {join.Token, join.Token[48:58]}, {code.Code, code.Code[5:15]},
		{cookie, cookie[len(cookie)-16:]}, {bootstrap, bootstrap[len(bootstrap)-16:]},
		{"-----BEGIN PRIVATE KEY-----\n" + key + "\n-----END PRIVATE KEY-----\n", key[:10]},
		{"eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0." + signature, signature[:10]},
		{"https://app:" + password + "@127.0.0.1:1/x", password[:10]},
	}
}

// apiDocument is the OpenAPI document, which the node generates from the table of operations.
type apiDocument struct {
	Paths      map[string]map[string]apiOperation
	Components struct{ Schemas map[string]*apiSchema }
}

type apiOperation struct {
	Parameters  []struct{ Name, In string }
	RequestBody struct {
		Content map[string]struct{ Schema *apiSchema }
	}
}

type apiSchema struct {
	Ref                  string `json:"$ref"`
	Type                 any
	ContentEncoding      string
	Properties           map[string]*apiSchema
	Items                *apiSchema
	AnyOf, OneOf         []*apiSchema
	AdditionalProperties json.RawMessage
}

// validArguments take a request past the checks of the arguments that do not have the secret.
var validArguments = harness.Fields{
	"name": "probe", "user": "probe", "client": "probe", "value": "probe", "group": "probe", "subject": "user:probe",
	"kind": "user", "topic": "probe/a", "filter": "probe/#", "action": "publish", "role": "viewer", "key": "queue.max_age",
	"id": "1", "node": "absent", "what": "build.txt", "rules": []string{"allow both probe/#"}, "filters": []string{"probe/#"},
}

// secretFields are meant to hold a secret, which can have any form.
var secretFields = regexp.MustCompile(`\.(password\w*|hash|token|payload|secrets\.value|files\.value)$`)

// bodies calls yield with one value of the schema for each place at which text can stand.
func (d *apiDocument) bodies(s *apiSchema, at, text string, yield func(at string, body any)) {
	if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
		s = d.Components.Schemas[name]
	}
	for _, one := range slices.Concat(s.AnyOf, s.OneOf) {
		d.bodies(one, at, text, yield)
	}
	switch kind := fmt.Sprint(s.Type); {
	case s.ContentEncoding == "base64":
		yield(at, base64.StdEncoding.EncodeToString([]byte(text)))
	case strings.Contains(kind, "string"):
		yield(at, text)
	case s.Items != nil:
		d.bodies(s.Items, at, text, func(at string, item any) { yield(at, []any{item}) })
	case strings.Contains(kind, "object"):
		yield(at+".key", harness.Fields{text: "x"}) // an unknown field, unless it is a map
		if bytes.HasPrefix(s.AdditionalProperties, []byte("{")) {
			yield(at+".value", harness.Fields{"x": text})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		d.bodies(s.Properties[name], at+"."+name, text, func(at string, value any) { yield(at, s.validBody(harness.Fields{name: value})) })
	}
}

// validBody adds the valid arguments that body lacks.
func (s *apiSchema) validBody(body harness.Fields) harness.Fields {
	for name := range s.Properties {
		if valid, ok := validArguments[name]; ok && body[name] == nil {
			body[name] = valid
		}
	}
	return body
}

// markedRequest has a secret in the argument at.
type markedRequest struct {
	at, method, path string
	body             any
}

// requests returns one request for each argument of each route.
func (d *apiDocument) requests(text string) (all []markedRequest) {
	for _, pattern := range slices.Sorted(maps.Keys(d.Paths)) {
		if pattern == "/v1/openapi.json" || pattern == "/v1/session" || strings.HasPrefix(pattern, "/v1/session/oidc") {
			continue // these are not operations, and the socket does not have them
		}
		for method, o := range d.Paths[pattern] {
			method = strings.ToUpper(method)
			add := func(at, marked, query string, body any) {
				path := pattern
				for _, p := range o.Parameters {
					value := fmt.Sprint(validArguments[p.Name])
					if p.Name == marked {
						value = text
					}
					path = strings.Replace(path, "{"+p.Name+"}", url.PathEscape(value), 1)
				}
				all = append(all, markedRequest{method + " " + pattern + " " + at, method, path + query, body})
			}
			for _, p := range o.Parameters {
				if p.In == "path" {
					add("path "+p.Name, p.Name, "", nil)
				} else if p.In == "query" {
					add("query "+p.Name, "", "?"+url.Values{p.Name: {text}}.Encode(), nil)
				}
			}
			if len(o.Parameters) > 0 {
				add("unknown parameter", "", "?"+url.Values{text: {"x"}}.Encode(), nil)
			}
			for _, c := range o.RequestBody.Content {
				d.bodies(c.Schema, "body", text, func(at string, body any) { add(at, "", "", body) })
			}
		}
	}
	return all
}

// documents puts the secret into the files that some operations take as one argument.
func documents(text string) (all []markedRequest) {
	for _, format := range []string{"%q: 1", "owner: %q", "users:\n  %q: {}", "acls:\n  '*': [%q]", "settings:\n  queue.max_age: %q"} {
		all = append(all, markedRequest{format, "POST", "/v1/apply", harness.Fields{"text": fmt.Sprintf(format, text)}})
	}
	for _, format := range []string{"%q: 1", "name: %q", "name: probe\nfrom: [a]\nbridge:\n  url: %q\n  unknown: 1"} {
		all = append(all, markedRequest{format, "PUT", "/v1/connectors/probe", harness.Fields{"text": fmt.Sprintf(format, text)}})
	}
	return append(all, markedRequest{"unknown route", "GET", "/v1/absent/" + url.PathEscape(text), nil})
}

// errorsOf sends a request and returns the errors in its response. A successful response may
// repeat an argument to its sender.
func errorsOf(c *harness.Cluster, socket *http.Client, q markedRequest) string {
	var body []byte
	if q.body != nil {
		var err error
		body, err = json.Marshal(q.body)
		c.Must(err)
	}
	endless, limit := q.path == "/v1/trace" || strings.HasPrefix(q.path, "/v1/watch/"), harness.Patience
	if endless {
		limit = 50 * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(c.T.Context(), limit)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, q.method, "http://node"+q.path, bytes.NewReader(body))
	c.Must(err)
	answer, err := socket.Do(r)
	if err != nil && endless {
		return ""
	}
	c.Must(err)
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body) // a stream ends with the timeout
	if answer.StatusCode != http.StatusOK {
		return string(text)
	}
	if q.path == "/v1/acl/explain" || strings.HasPrefix(q.path, "/v1/bans?") {
		return "" // its reason is the answer, or the stored note of a ban
	}
	return strings.Join(errorFields.FindAllString(string(text), -1), "\n")
}

var errorFields = regexp.MustCompile(`"(error|message|problem|rejected|reason)":"(\\.|[^"\\])*"`)

// receiveSyslog returns the address of a syslog daemon, and a function that returns what it has got.
func receiveSyslog(t *testing.T) (address string, received func() string) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	setup.Must(t, err)
	var mu sync.Mutex
	var all []byte
	var reading sync.WaitGroup
	reading.Go(func() {
		for line := make([]byte, 4096); ; {
			n, _, err := conn.ReadFrom(line)
			if err != nil {
				return
			}
			mu.Lock()
			all = append(append(all, line[:n]...), '\n')
			mu.Unlock()
		}
	})
	t.Cleanup(func() { _ = conn.Close(); reading.Wait() })
	return conn.LocalAddr().String(), func() string {
		mu.Lock()
		defer mu.Unlock()
		return string(all)
	}
}

func TestNoSecretIsRecorded(t *testing.T) {
	t.Parallel()
	daemon, syslog := receiveSyslog(t)
	s, n := harness.NewAPISite(t, "--log.level", "debug", "--audit.syslog", "udp:"+daemon)
	viewer := n.NewAPIToken("guest", "viewer")
	var doc apiDocument
	s.Must(json.Unmarshal([]byte(strings.TrimPrefix(s.AskAs("", "GET", "openapi.json", nil), "status 200: ")), &doc))
	socket := n.SocketClient()
	arbitrary := markedSecret{"any-pass-" + rand.Text()[:12], ""}
	arbitrary.mark = arbitrary.text[9:]
	secrets := append(markedSecrets(s, n), arbitrary, markedSecret{mark: base64.StdEncoding.EncodeToString([]byte(arbitrary.text))[12:]})
	check := func(where, text string) {
		t.Helper()
		for line := range strings.Lines(text) {
			if slices.ContainsFunc(secrets, func(m markedSecret) bool { return strings.Contains(strings.ToLower(line), strings.ToLower(m.mark)) }) {
				t.Errorf("%s: %.400s", where, line)
			}
		}
	}

	sent := 0
	for _, secret := range secrets[:len(secrets)-2] {
		for _, q := range append(doc.requests(secret.text), documents(secret.text)...) {
			check(q.at, errorsOf(s.Cluster, socket, q))
			sent++
		}
		check("status 403", s.AskAs(viewer, "DELETE", "users/"+url.PathEscape(secret.text), nil))
		check("login", s.AskAs("", "POST", "session", harness.Fields{secret.text: "x"}))
		for _, args := range [][]string{{secret.text}, {"status", "--timeout", secret.text}, {"status", "--api", secret.text}, {"user", "rm", "--", secret.text}} {
			printed, err := n.TryCLI("", args...)
			check(fmt.Sprint("the command ", args[:len(args)-1]), fmt.Sprint(printed, err))
		}
	}
	fields := 0
	for _, q := range doc.requests(arbitrary.text) {
		if secretFields.MatchString(q.at) {
			check(q.at, errorsOf(s.Cluster, socket, q))
			fields++
		}
	}

	audit := n.CLI("audit", "list", "--limit", "10000", "-o", "json")
	for where, text := range map[string]string{"audit log": audit, "server log": n.Log(), "syslog": syslog()} {
		check(where, text)
		harness.Says(t, text, "[hidden]")
	}
	t.Logf("%d paths, %d requests with a recognisable secret, %d fields for secrets", len(doc.Paths), sent, fields)
	if sent < 300*(len(secrets)-2) || fields < 10 {
		t.Error("the OpenAPI document was not understood")
	}
}
