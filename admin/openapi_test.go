package admin

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// bodies are requests that the fakes can answer.
var bodies = map[string]string{
	"POST /v1/publish": `{"topic":"a","text":"x"}`, "PUT /v1/retained/{topic...}": `{"text":"x"}`,
	"POST /v1/api-tokens": `{"name":"x","role":"viewer"}`, "PUT /v1/users/{user}": `{"roles":["r"]}`,
	"POST /v1/acls/{subject}/edit": `{"after":[]}`, "POST /v1/acl/preview": `{"after":[]}`,
	"POST /v1/acl/rollback": `{"version":1}`,
	"POST /v1/acl/add":      `{"rules":[]}`, "PUT /v1/acls/{subject}": `{"rules":["allow both #"]}`, "PUT /v1/bans/{kind}/{value}": `{"reason":"noise"}`,
}

// closeSchemas takes away the room that the document leaves for later releases: this release must send
// only what it describes. The fakes leave most enumerated fields empty, but no role.
var closeSchemas = strings.NewReplacer(
	`"type":"object"`, `"type":"object","unevaluatedProperties":false`,
	`"x-extensible-enum":["viewer",`, `"enum":["viewer",`,
	`"x-extensible-enum":[`, `"enum":["",`,
)

// TestAnswersFitOpenAPI asks every route, and holds what it answers against the
// document: the answer itself, and the problem where the request is wrong.
func TestAnswersFitOpenAPI(t *testing.T) {
	s := openSecured(t)
	text, err := io.ReadAll(s.do(ask{method: "GET", path: "/v1/openapi.json"}).Body)
	require.NoError(t, err)
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(closeSchemas.Replace(string(text))))
	require.NoError(t, err)
	compiler := jsonschema.NewCompiler()
	compiler.AssertFormat()
	require.NoError(t, compiler.AddResource("openapi.json", doc))
	check := func(pointer string, body io.Reader) {
		t.Helper()
		schema, err := compiler.Compile("openapi.json#" + pointer)
		if err != nil {
			t.Fatalf("%s: %v", pointer, err)
		}
		value, err := jsonschema.UnmarshalJSON(body)
		if err != nil {
			t.Fatalf("%s: %v", pointer, err)
		}
		if err := schema.Validate(value); err != nil {
			t.Errorf("%s: %v", pointer, err)
		}
	}
	fill := strings.NewReplacer("{node}", "a", "{client}", "c", "{user}", "u", "{subject}", "user:u", "{id}", "none", "{kind}", "address", "{value}", "10.0.0.0%2F8", "{topic...}", "a%2Fb")
	for _, routes := range new(api.Operations).All() {
		for _, r := range routes {
			path := "/paths/" + strings.NewReplacer("...}", "}", "/", "~1").Replace(r.Path) + "/" + strings.ToLower(r.Method)
			token, _ := s.tokens.add(r.Pattern(), api.RoleAdmin) // one token for all routes would exceed its rate limit
			address := fill.Replace(r.Path)
			if r.Pattern() == "GET /v1/retained/{topic...}" {
				s.status(ask{method: "PUT", path: address, body: `{"text":"x"}`, token: token})
			}
			if r.Path == "/v1/watch/messages" {
				address += "?filter=a"
			}
			body := bodies[r.Pattern()]
			if body == "" && r.TakesBody() && !r.Defaults {
				body = "{}"
			}
			response := s.do(ask{method: r.Method, path: address, body: body, token: token})
			if response.StatusCode != http.StatusOK {
				text, _ := io.ReadAll(response.Body)
				t.Errorf("%s: %s %s", r.Pattern(), response.Status, text)
				continue
			}
			if r.MediaType() != api.MediaTypeJSON {
				lines := bufio.NewScanner(response.Body)
				for lines.Scan() {
					if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
						check(path+"/x-data", strings.NewReader(data))
						break
					}
				}
				_ = response.Body.Close()
				continue
			}
			check(path+"/responses/200/content/application~1json/schema", response.Body)
			if !r.Plain {
				wrong := s.do(ask{method: r.Method, path: fill.Replace(r.Path) + "?nonsense=1", body: bodies[r.Pattern()], token: token})
				if wrong.StatusCode != http.StatusBadRequest {
					t.Errorf("%s with an unknown parameter: %s", r.Pattern(), wrong.Status)
				}
				check("/components/schemas/Problem", wrong.Body)
			}
		}
	}
}
