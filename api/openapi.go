package api

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

var (
	// openAPIBase has the parts of the document that do not follow from Operations. It is written by hand.
	//go:embed openapi_base.json
	openAPIBase []byte
	// openAPIComments has the comments of the operations and wire types. make gen writes it.
	//go:embed openapi_comments.json
	openAPIComments []byte
)

// object is a JSON object; encoding/json sorts its keys.
type object = map[string]any

// docComment is a declaration's Go comment, parsed for the OpenAPI document.
type docComment struct {
	Text     string
	Required bool // in a request
	Enum     []string
}

// openAPIBuilder builds the OpenAPI document.
type openAPIBuilder struct {
	comments map[string]docComment // by names such as api.Acl, api.Acl.Rules and, for a path parameter, {client}
	schemas  object
	// inRequest is set while requests are described. Their objects and enumerations are closed, because
	// the server refuses anything else. Those of responses are open, because later releases extend them.
	inRequest bool
}

// OpenAPI returns the OpenAPI 3.1 document of the operations. openToTenants has the patterns of the endpoints that are also
// served for a single tenant.
func OpenAPI(openToTenants ...string) ([]byte, error) {
	var document object
	d := &openAPIBuilder{schemas: object{}}
	if err := errors.Join(json.Unmarshal(openAPIBase, &document), json.Unmarshal(openAPIComments, &d.comments)); err != nil {
		return nil, err
	}
	document["components"].(object)["schemas"] = d.schemas
	for _, v := range []any{Problem{}, Login{}, LoginMethods{}} {
		d.schema(reflect.TypeOf(v))
	}
	// Responses come first, so that a schema that is used in both directions is open.
	paths, operations := document["paths"].(object), map[*Endpoint]object{}
	for _, routes := range new(Operations).All() {
		for _, r := range routes {
			path := strings.ReplaceAll(r.Path, "...}", "}")
			if paths[path] == nil {
				paths[path] = object{}
			}
			operations[r] = d.operation(r)
			if slices.Contains(openToTenants, r.Pattern()) {
				operations[r]["x-tenant-path"] = TenantPath("{tenant}", path)
			}
			paths[path].(object)[strings.ToLower(r.Method)] = operations[r]
		}
	}
	d.inRequest = true
	d.schema(reflect.TypeFor[LoginRequest]())
	d.schema(reflect.TypeFor[PasswordChange]())
	for r, o := range operations {
		if parameters := d.parameters(r); len(parameters) > 0 {
			o["parameters"] = parameters
		}
		if body := d.requestBody(r); body != nil {
			o["requestBody"] = body
		}
	}
	return json.Marshal(document)
}

// operation describes an endpoint, except for its request.
func (d *openAPIBuilder) operation(r *Endpoint) object {
	request, answer, endless := r.Types()
	role := []Role{r.Role}
	o := object{
		"operationId": operationID(r), "tags": []string{r.section}, "summary": r.summary, "x-role": r.Role,
		"security": []object{{"token": role}, {"session": role}, {"certificate": role}},
	}
	text := d.comments["api."+r.name].Text + " Requires the role " + string(r.Role) + "."
	if r.Plain && r.Method == http.MethodGet && request != reflect.TypeFor[None]() {
		text += " To pass parameters, use POST."
	}
	o["description"] = strings.TrimSpace(text)

	content := object{}
	success := object{"description": "The result.", "content": object{r.MediaType(): content}}
	switch {
	case endless:
		event := d.schema(answer)
		o["x-data"] = event
		content["schema"] = object{
			"type": "string", "contentMediaType": r.MediaType(), "contentSchema": object{"type": "array", "items": event},
		}
		success["description"] = "One " + schemaName(answer) + " on each line, as JSON."
		if r.Event != "" {
			success["description"] = fmt.Sprintf("Server-sent events. The data of each event named %s is one %s as JSON. "+
				"An event named problem has a Problem, and ends the stream.", r.Event, schemaName(answer))
		}
	case r.Pages:
		content["schema"] = d.pageSchema(answer)
	case answer != nil:
		content["schema"] = d.schema(answer)
	}
	if r.Audit == "" || answer == nil {
		success["headers"] = object{HeaderStale: componentRef("headers", HeaderStale)}
	}
	responses := object{"200": success, "default": componentRef("responses", "Problem")}
	for _, status := range []string{"400", "401", "403", "429", "503"} {
		responses[status] = componentRef("responses", "Problem"+status)
	}
	o["responses"] = responses
	return o
}

// operationID returns a name such as getRetainedTopic.
func operationID(r *Endpoint) string {
	var b strings.Builder
	b.WriteString(strings.ToLower(r.Method))
	isSeparator := func(c rune) bool { return strings.ContainsRune("/{}.-", c) }
	for _, part := range strings.FieldsFunc(strings.TrimPrefix(r.Path, "/v1/"), isSeparator) {
		b.WriteString(strings.ToUpper(part[:1]) + part[1:])
	}
	return b.String()
}

// parameters describes the headers, the path and the query of a request.
func (d *openAPIBuilder) parameters(r *Endpoint) (all []object) {
	if r.Plain {
		return nil
	}
	if r.Idempotent {
		all = append(all, object{
			"name": "Idempotency-Key", "in": "header", "schema": object{"type": "string", "maxLength": 255},
			"description": "A unique text. If the same caller repeats a successful request with it on the same node " +
				"within ten minutes, the first response is returned again. With another body, the status is 409.",
		})
	}
	if r.HasWholeList() {
		all = append(all, object{
			"name": HeaderWholeList, "in": "header", "schema": object{"type": "boolean"},
			"description": "If true, the node ignores limit, and returns the rest of the list in one page.",
		})
	}
	add := func(in, name string, t reflect.Type, c docComment) {
		schema := d.addEnum(d.schema(t), c.Enum)
		all = append(all, object{"name": name, "in": in, "schema": schema, "description": c.Text, "required": c.Required})
	}
	addPath := func(name string, c docComment) {
		add("path", name, reflect.TypeFor[string](), docComment{c.Text + " Percent-encode it, with any slashes.", true, c.Enum})
		add("query", name, reflect.TypeFor[string](), d.comments["{"+InQuery+"}"])
	}
	request, answer, _ := r.Types()
	if request.Kind() == reflect.String {
		if name := r.PathParam(); name != "" {
			addPath(name, d.comments["{"+name+"}"])
		}
		request = reflect.TypeFor[None]()
	}
	types := []reflect.Type{request}
	if r.Pages {
		types = append(types, reflect.TypeFor[PageQuery]())
	}
	for _, t := range types {
		for f := range t.Fields() {
			c := d.commentOf(t, f.Name)
			if r.Pages && f.Name == "Sort" {
				if c.Enum = d.commentOf(answer.Elem(), "SortKey").Enum; c.Enum == nil {
					c.Text = "Not supported: this list has a fixed order."
				}
			}
			if part, name := f.Tag.Get("path"), f.Tag.Get("query"); r.HasPathParam(part) {
				addPath(part, c)
			} else if name != "" {
				add("query", name, f.Type, c)
			}
		}
	}
	if request == reflect.TypeFor[BackupReport]() { // Client does not fill in this path.
		add("path", "name", reflect.TypeFor[string](), docComment{"The name of the job. Only the body's name is used.", true, nil})
	}
	return all
}

// requestBody describes the body of a request, or returns nil if it needs none.
func (d *openAPIBuilder) requestBody(r *Endpoint) object {
	request, _, _ := r.Types()
	body := object{"required": !r.Defaults}
	switch {
	case r.TakesBody():
		body["x-max-bytes"] = r.BodyLimit
	case r.Method == http.MethodPut: // Clients that were generated from the document of 0.6.0 send this body.
		body = object{"description": "Ignored: the path has the name."}
	default:
		return nil
	}
	var schema object
	switch {
	case request.Kind() == reflect.String && r.Defaults:
		schema = d.schema(reflect.TypeFor[NameFilter]())
	case request.Kind() == reflect.String:
		schema = d.schema(reflect.TypeFor[Named]())
	case slices.ContainsFunc(slices.Collect(request.Fields()), r.isInPath):
		schema = d.structSchema(request, r)
	default:
		schema = d.schema(request)
	}
	body["content"] = object{MediaTypeJSON: object{"schema": schema}}
	return body
}

func (r *Endpoint) isInPath(f reflect.StructField) bool { return r.HasPathParam(f.Tag.Get("path")) }

// pageSchema adds the schema of one page of a list, and returns a reference to it.
func (d *openAPIBuilder) pageSchema(list reflect.Type) object {
	name := schemaName(list.Elem()) + "Page"
	page := d.structSchema(reflect.TypeFor[Page[string]](), new(Endpoint))
	page["properties"].(object)["items"].(object)["items"] = d.schema(list.Elem())
	d.schemas[name] = page
	return componentRef("schemas", name)
}

func componentRef(section, name string) object {
	return object{"$ref": "#/components/" + section + "/" + name}
}
