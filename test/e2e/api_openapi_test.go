//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// specSchema is what a client reads of a request's schema.
type specSchema struct {
	Ref                  string `json:"$ref"`
	Required, Enum       []string
	Properties           map[string]specSchema
	Items                *specSchema
	AdditionalProperties any
}

type specOperation struct {
	Parameters []struct {
		Name, In string
		Required bool
		Schema   specSchema
	}
	RequestBody struct {
		Description string
		Content     map[string]struct{ Schema specSchema }
	}
}

// specSite is a node with a client that knows only its OpenAPI document, and values to fill in.
type specSite struct {
	*harness.PeopleSite
	node   *harness.Node
	token  string
	target string // the URL of a webhook
	http   *http.Client
	spec   struct {
		Paths      map[string]map[string]specOperation
		Components struct{ Schemas map[string]specSchema }
	}
	closed             *jsonschema.Compiler // of the document without its room for later releases
	omitted, enumCases int
}

// connector returns the definition of a connector without its name.
func (s *specSite) connector() string {
	return "from: [probe/#]\nwebhook: {url: '" + s.target + "'}\n"
}

// sampleValues are valid values by field name. The objects that they name exist.
var sampleValues = harness.Fields{
	"name": "probe", "tenant": "probe", "user": "probe", "client": "probe", "group": "probe", "subject": "role:probe", "id": "999999",
	"topic": "probe/a", "filter": "probe/#", "action": "publish", "role": "viewer", "key": "queue.max_age",
	"kind": "user", "value": "127.9.9.9", "what": "build.txt", "position": "1.0", "before": "1h", "older_than": "1h", "strategy": "topic",
	"rules": []string{"allow both probe/#"}, "after": []string{"allow both probe/#"}, "text": "users: {}",
	"uses": 1, "ttl_ns": time.Hour, "lifetime_ns": time.Hour, "expiry_s": 3600, "file": []byte("sheet:secret\n"),
}

// prepareRoute brings about the state that a route needs, and returns the values that replace sampleValues.
func (s *specSite) prepareRoute(route string) (values harness.Fields) {
	var made struct{ ID, Serial, Version string }
	create := func(method, path string, body any) {
		var response string
		harness.Await(s.T, time.Minute, func() bool { // The test sends requests faster than a token's rate limit allows.
			response = s.AskAs(s.token, method, path, body)
			return !strings.HasPrefix(response, "status 429")
		}, func() string { return response })
		text, ok := strings.CutPrefix(response, "status 200: ")
		if !ok {
			s.T.Fatalf("%s %s: %s", method, path, response)
		}
		s.Must(json.Unmarshal([]byte(text), &made))
	}
	switch route {
	case "POST /v1/acl/add", "POST /v1/user/add":
		return harness.Fields{"name": "added", "subject": "role:added"}
	case "POST /v1/acl/preview", "POST /v1/acls/{subject}/edit":
		return harness.Fields{"subject": "role:edited"}
	case "POST /v1/acl/rollback":
		var versions []struct{ Version uint64 }
		s.node.DecodeCLI(&versions, "acl", "history")
		return harness.Fields{"version": versions[len(versions)-1].Version}
	case "POST /v1/request":
		return harness.Fields{"reply_topic": "probe/reply"}
	case "POST /v1/session/password":
		create("PUT", "users/person", harness.Fields{"password_text": "before", "roles": []string{"api-viewer"}})
		return harness.Fields{"user": "person", "password": "before", "new_password": "after"}
	case "POST /v1/token/revoke":
		create("POST", "token/create", nil)
		return harness.Fields{"name": made.ID}
	case "POST /v1/cert/revoke":
		create("POST", "cert/issue", harness.Fields{"name": "probe"})
		return harness.Fields{"name": made.Serial}
	case "POST /v1/backup-file":
		key, err := age.GenerateX25519Identity() //nolint:staticcheck // Operators have such keys.
		s.Must(err)
		return harness.Fields{"recipient": key.Recipient().String()}
	case "POST /v1/import":
		return harness.Fields{"name": "imported", "client": "imported"}
	case "PUT /v1/connectors/{name}", "POST /v1/connectors/{name}/trial":
		return harness.Fields{"text": "name: probe\n" + s.connector()}
	case "PUT /v1/connectors/{name}/definition":
		create("GET", "connectors/probe/definition", nil)
		return harness.Fields{"text": s.connector(), "if_version": made.Version}
	}
	if strings.HasPrefix(route, "DELETE ") {
		return harness.Fields{"name": "absent", "user": "absent", "client": "absent", "subject": "role:absent", "topic": "absent"}
	}
	return nil
}

// alternatives lists the objects that need more than their required fields, as their descriptions say.
// Each alternative must work by itself.
func (s *specSite) alternatives(at string) []harness.Fields {
	switch at {
	case "POST /v1/session":
		return []harness.Fields{{"token": s.token}, {"user": "probe", "password": "secret"}}
	case "POST /v1/tenants/{name}/move":
		return []harness.Fields{{"users": []string{"probe"}, "dry_run": true}, {"roles": []string{"api-viewer"}, "dry_run": true}}
	case "POST /v1/request":
		return []harness.Fields{{"wait_ms": 1}} // only to save the default wait
	case "POST /v1/sessions/end":
		return []harness.Fields{{"user": "probe", "dry_run": true}, {"away_for": "1h"}}
	case "PUT /v1/alarms/webhook":
		return []harness.Fields{{"url": s.target}}
	case "POST /v1/silences":
		return []harness.Fields{{"for_ns": time.Hour}, {"device": "probe"}}
	case "GET /v1/receipts/missed":
		return []harness.Fields{{"topic": "probe/a"}}
	case "POST /v1/trace":
		return []harness.Fields{{"client": "probe"}, {"filter": "probe/#"}}
	case "PUT /v1/retained/{topic}":
		return []harness.Fields{{"text": "1"}, {"payload": []byte("1")}}
	case "POST /v1/setting/set":
		return []harness.Fields{{"value": "24h"}, {"unset": true}}
	case "PUT /v1/backup-jobs/{name}":
		return []harness.Fields{{"interval_ns": time.Hour}, {"forget": true}}
	case "POST /v1/user/import users":
		return []harness.Fields{{"no_password": true}, {"password_text": "secret"}}
	case "POST /v1/import retained":
		return []harness.Fields{{"payload": []byte("1")}}
	case "POST /v1/import sessions queue", "POST /v1/import sessions incoming":
		return []harness.Fields{{"qos": 2, "packet_id": 1}}
	}
	return []harness.Fields{{}}
}

// companions returns the other fields that a value of an enumeration needs.
func companions(at, name string, value any) harness.Fields {
	switch {
	case at == "GET /v1/devices":
		return harness.Fields{"sessions": true}
	case value == "cpu.pprof":
		return harness.Fields{"seconds": 1}
	case value == "table":
		return harness.Fields{"file": []byte("name,password\nsheet,secret\n")}
	case name == "salt_position":
		return harness.Fields{"hash_algorithm": "sha256", "file": []byte("user_id,password_hash\nhashed," + strings.Repeat("ab", 32) + "\n")}
	}
	return nil
}

// specResult is the outcome of a request. A problem in a stream and a failed item of an import count as errors.
type specResult struct {
	status int
	text   string
}

// send makes a request, repeats it while the node asks for that, and validates the response.
func (s *specSite) send(route string, parameters harness.Fields, body any) (result specResult) {
	method, path, _ := strings.Cut(route, " ")
	pointer := "/paths/" + strings.ReplaceAll(path, "/", "~1") + "/" + strings.ToLower(method)
	query := url.Values{}
	for name, value := range parameters {
		if strings.Contains(path, "{"+name+"}") {
			path = strings.Replace(path, "{"+name+"}", url.PathEscape(fmt.Sprint(value)), 1)
		} else {
			query.Set(name, fmt.Sprint(value))
		}
	}
	var text []byte
	if body != nil {
		var err error
		text, err = json.Marshal(body)
		s.Must(err)
	}
	if !poll.Until(time.Minute, 50*time.Millisecond, func() bool {
		address := "https://" + s.Web[s.node] + path + "?" + query.Encode()
		r, err := http.NewRequestWithContext(s.T.Context(), method, address, bytes.NewReader(text))
		s.Must(err)
		r.Header.Set("Authorization", "Bearer "+s.token)
		r.Header.Set("Sec-Fetch-Site", "same-origin")
		response, err := s.http.Do(r)
		s.Must(err)
		defer response.Body.Close()
		result = s.read(route, pointer, response)
		return result.status != http.StatusTooManyRequests && result.status != http.StatusServiceUnavailable
	}) {
		s.T.Fatalf("%s: %v", route, result)
	}
	return result
}

func (s *specSite) read(route, pointer string, response *http.Response) specResult {
	result, kind := specResult{status: response.StatusCode}, response.Header.Get("Content-Type")
	if strings.HasSuffix(kind, "json") {
		text, err := io.ReadAll(response.Body)
		s.Must(err)
		if result.text = string(text); result.status != http.StatusOK {
			s.validate(route, "/components/schemas/Problem", result.text)
			return result
		}
		s.validate(route, pointer+"/responses/200/content/application~1json/schema", result.text)
		if strings.Contains(result.text, `"state":"failed"`) {
			result.status = http.StatusBadRequest
		}
		return result
	}
	if kind != "text/event-stream" && route != "POST /v1/trace" {
		return result
	}
	lines, event := bufio.NewScanner(response.Body), ""
	for lines.Buffer(nil, 1<<20); lines.Scan(); {
		if name, is := strings.CutPrefix(lines.Text(), "event: "); is {
			event = name
		}
		data := strings.TrimPrefix(lines.Text(), "data: ")
		if !strings.HasPrefix(data, "{") {
			continue
		}
		if result.text = data; event == "problem" {
			var problem struct{ Status int }
			s.Must(json.Unmarshal([]byte(data), &problem))
			s.validate(route, "/components/schemas/Problem", data)
			return specResult{problem.Status, data}
		}
		s.validate(route, pointer+"/x-data", data)
		if strings.Contains(route, "/watch/") || route == "POST /v1/trace" { // these never end
			return result
		}
	}
	s.Must(lines.Err())
	return result
}

func (s *specSite) validate(route, pointer, text string) {
	schema, err := s.closed.Compile("openapi.json#" + pointer)
	s.Must(err)
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	s.Must(err)
	if err := schema.Validate(value); err != nil {
		s.T.Errorf("%s: %v\n%.500s", route, err, text)
	}
}

func (s *specSite) resolve(schema specSchema) specSchema {
	if name, is := strings.CutPrefix(schema.Ref, "#/components/schemas/"); is {
		return s.spec.Components.Schemas[name]
	}
	return schema
}

func merged(all ...harness.Fields) harness.Fields {
	out := harness.Fields{}
	for _, some := range all {
		maps.Copy(out, some)
	}
	return out
}

// requiredOnly returns an object with just the required fields of a schema.
func (s *specSite) requiredOnly(schema specSchema, values harness.Fields) harness.Fields {
	object := harness.Fields{}
	for _, name := range schema.Required {
		if object[name] = values[name]; values[name] == nil {
			s.T.Fatalf("there is no sample value for the required field %s", name)
		}
	}
	return object
}

// checkObject tries the fields of an object, and those of the objects in it. send puts it into a request.
func (s *specSite) checkObject(at string, schema specSchema, values harness.Fields, send func(harness.Fields) specResult) {
	least, alternatives := s.requiredOnly(schema, values), s.alternatives(at)
	valid := merged(least, alternatives[0])
	// A schema that responses use too is open, and requires what they always have. That is exact only for a whole body.
	if isNested := strings.Count(at, " ") > 1; isNested && schema.AdditionalProperties != false {
		schema.Required = nil
	}
	for _, name := range schema.Required {
		without := merged(valid)
		delete(without, name)
		if s.omitted++; send(without).status < 400 {
			s.T.Errorf("%s: %s is required, but the server accepts a request without it", at, name)
		}
	}
	for _, alternative := range alternatives {
		// A refusal above proves something only if this request succeeds. Without required fields, it must just be valid.
		got := send(merged(least, alternative))
		if got.status == http.StatusBadRequest || got.status >= 500 || len(schema.Required) > 0 && got.status >= 400 {
			s.T.Errorf("%s with only the required fields and %v: %v", at, alternative, got)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(schema.Properties)) {
		field := schema.Properties[name]
		with := func(value any) specResult {
			return send(merged(valid, companions(at, name, value), harness.Fields{name: value}))
		}
		switch {
		case field.Enum != nil:
			s.checkEnum(at+" "+name, field.Enum, with)
		case field.Ref != "":
			s.checkObject(at+" "+name, s.resolve(field), values, func(o harness.Fields) specResult { return with(o) })
		case field.Items != nil && field.Items.Ref != "":
			s.checkObject(at+" "+name, s.resolve(*field.Items), values, func(o harness.Fields) specResult { return with([]harness.Fields{o}) })
		}
	}
}

var offeredValues = regexp.MustCompile(`use one of (\w+(?:, \w+)+)"`)

func (s *specSite) checkEnum(at string, values []string, with func(any) specResult) {
	if at == "POST /v1/ca/retire algorithm" {
		return // it shares its schema with the rotation, and ignores this field
	}
	refusal := with("nonsense")
	if refusal.status < 400 {
		s.T.Errorf("%s accepts a value outside its enumeration", at)
	}
	if offered := offeredValues.FindStringSubmatch(refusal.text); offered != nil {
		for value := range strings.SplitSeq(offered[1], ", ") {
			if !slices.Contains(values, value) {
				s.T.Errorf("%s: the server offers %s, which the enumeration lacks", at, value)
			}
		}
	}
	for _, value := range values {
		if strings.HasPrefix(value, "rsa") && value != "rsa-2048" {
			continue // such a key can take many seconds to generate
		}
		got := with(value)
		if s.enumCases++; got.status == http.StatusBadRequest {
			s.T.Errorf("%s refuses %s: %v", at, value, got)
		}
	}
}

func (s *specSite) checkOperation(route string, o specOperation) {
	values := merged(sampleValues, harness.Fields{"node": s.node.ID}, s.prepareRoute(route))
	parameters, inPath := specSchema{Properties: map[string]specSchema{}}, harness.Fields{}
	for _, p := range o.Parameters {
		switch {
		case p.In == "path":
			parameters.Properties[p.Name], inPath[p.Name] = p.Schema, values[p.Name]
		case p.In == "query" && inPath[p.Name] == nil:
			if parameters.Properties[p.Name] = p.Schema; p.Required {
				parameters.Required = append(parameters.Required, p.Name)
			}
		}
	}
	content, hasBody := o.RequestBody.Content["application/json"]
	if !hasBody || strings.HasPrefix(o.RequestBody.Description, "Ignored") {
		s.checkObject(route, parameters, values, func(p harness.Fields) specResult { return s.send(route, merged(inPath, p), nil) })
		return
	}
	s.checkObject(route, s.resolve(content.Schema), values, func(body harness.Fields) specResult { return s.send(route, inPath, body) })
}

// makeTraffic gives the streams something to report until stop is called.
func (s *specSite) makeTraffic() (stop func()) {
	done := make(chan struct{})
	var device sync.WaitGroup
	device.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			// After a failure, the stream waits for the next attempt.
			if c, _, err := s.node.TryConnect(harness.Clean("noise")); err == nil {
				_ = c.Publish(rawmqtt.Publish{Topic: "probe/a", Payload: []byte("1")})
				_ = c.Disconnect(0)
			}
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		device.Wait()
	})
}

// The server accepts every request that has only the fields that the document requires, refuses it if one
// is left out, and takes exactly the enumerated values. Its responses have only what the document describes.
func TestOpenAPIMatchesTheServer(t *testing.T) {
	t.Parallel()
	site, n := harness.NewAPISite(t)
	s := &specSite{PeopleSite: site, node: n, token: n.NewAPIToken("spec", "admin"), http: harness.HTTPClient(t, site.ClientTLS)}
	s.http.Timeout = 2 * time.Minute
	target := harness.StartHTTPServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.target = target.URL

	document := strings.TrimPrefix(s.AskAs("", "GET", "openapi.json", nil), "status 200: ")
	s.Must(json.Unmarshal([]byte(document), &s.spec))
	closed, err := jsonschema.UnmarshalJSON(strings.NewReader(strings.NewReplacer(
		`"type":"object"`, `"type":"object","unevaluatedProperties":false`, `"x-extensible-enum":`, `"enum":`).Replace(document)))
	s.Must(err)
	s.closed = jsonschema.NewCompiler()
	s.closed.AssertFormat()
	s.Must(s.closed.AddResource("openapi.json", closed))

	n.Connect(harness.Persistent("probe", 3600)).Sub(rawmqtt.Subscription{Filter: "probe/#", Options: 1})
	for path, body := range map[string]harness.Fields{
		"users/probe":        {"password_text": "secret", "roles": []string{"api-viewer"}},
		"histories/probe":    {"filters": []string{"probe/#"}, "receipts": true, "expect_every_ns": time.Hour},
		"connectors/probe":   {"text": "name: probe\n" + s.connector()},
		"retained/probe%2Fa": {"text": "1"},
		"tenants/probe":      {},
	} {
		harness.Says(t, s.AskAs(s.token, "PUT", path, body), "status 200")
	}
	stop := s.makeTraffic()
	defer stop()

	// Other requests would fail after these.
	last := []string{"POST /v1/ca/rotate", "PUT /v1/nodes/{node}/drain", "POST /v1/drain", "POST /v1/leave"}
	var routes []string
	for _, path := range slices.Sorted(maps.Keys(s.spec.Paths)) {
		for _, method := range slices.Sorted(maps.Keys(s.spec.Paths[path])) {
			// OpenID Connect redirects to a provider.
			if route := strings.ToUpper(method) + " " + path; !slices.Contains(last, route) && !strings.Contains(path, "/oidc") {
				routes = append(routes, route)
			}
		}
	}
	for _, route := range append(routes, last...) {
		method, path, _ := strings.Cut(route, " ")
		s.checkOperation(route, s.spec.Paths[path][strings.ToLower(method)])
	}
	t.Logf("%d operations, %d required fields left out, %d enumerated values", len(routes)+len(last), s.omitted, s.enumCases)
	if len(routes) < 170 || s.omitted < 50 || s.enumCases < 100 {
		t.Error("the OpenAPI document was not understood")
	}
}
