package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// A program that was written against 0.6.0 finds its paths, methods, IDs, roles, names in the audit log,
// parameters, and fields with their types. The operations that its document marked as deprecated are gone.
func TestReleasedAPI(t *testing.T) {
	text, err := OpenAPI()
	if err != nil {
		t.Fatal(err)
	}
	now, err := promises(text)
	if err != nil {
		t.Fatal(err)
	}
	for _, routes := range new(Operations).All() {
		for _, r := range routes {
			k := r.Method + " " + strings.ReplaceAll(r.Path, "...}", "}")
			now[k] = append(now[k], "audit="+r.Audit, "audit=") // a route may begin to be audited
		}
	}
	released, err := os.ReadFile("testdata/released.txt") // a line for each method and path
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(released)) {
		operation, all, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if all == "deprecated" {
			if now[operation] != nil {
				t.Errorf("%s was deprecated, and still exists", operation)
			}
			continue
		}
		for promise := range strings.FieldsSeq(all) {
			if !slices.Contains(now[operation], promise) {
				t.Errorf("%s had %s", operation, promise)
			}
		}
	}
}

// openAPIOperation is what promises reads of an operation.
type openAPIOperation struct {
	ID         string `json:"operationId"`
	Role       string `json:"x-role"`
	Parameters []struct{ Name, In string }
	Request    openAPIBody `json:"requestBody"`
	Responses  map[string]openAPIBody
	Event      *openAPISchema `json:"x-data"`
}

type openAPIBody struct {
	Content map[string]struct{ Schema *openAPISchema }
}

type openAPISchema struct {
	Ref        string `json:"$ref"`
	Type       any
	Properties map[string]*openAPISchema
	Items      *openAPISchema
	Values     *json.RawMessage `json:"additionalProperties"`
}

// promises lists, by method and path, what an OpenAPI document says that programs may rely
// on.
func promises(text []byte) (map[string][]string, error) {
	var doc struct {
		Paths      map[string]map[string]openAPIOperation
		Components struct{ Schemas map[string]*openAPISchema }
	}
	if err := json.Unmarshal(text, &doc); err != nil {
		return nil, err
	}
	out := map[string][]string{}
	for path, item := range doc.Paths {
		for method, o := range item {
			all := []string{"id=" + o.ID, "role=" + o.Role}
			for _, p := range o.Parameters {
				all = append(all, p.In+"="+p.Name)
			}
			walk := func(mark string, s *openAPISchema) { all = append(all, fieldsOf(doc.Components.Schemas, s, mark)...) }
			for _, c := range o.Request.Content {
				walk(">", c.Schema)
			}
			for kind, c := range o.Responses["200"].Content {
				all = append(all, "kind="+kind)
				walk("<", c.Schema)
			}
			walk("event", o.Event)
			out[strings.ToUpper(method)+" "+path] = all
		}
	}
	return out, nil
}

// fieldsOf lists a schema and all below it, each with its type.
func fieldsOf(named map[string]*openAPISchema, s *openAPISchema, at string) []string {
	if s == nil {
		return nil
	}
	if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
		return fieldsOf(named, named[name], at)
	}
	kind := s.Type
	if all, ok := kind.([]any); ok {
		kind = all[0]
	}
	out := []string{fmt.Sprint(at, ":", kind)}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		out = append(out, fieldsOf(named, s.Properties[name], at+"."+name)...)
	}
	return append(out, fieldsOf(named, s.Items, at+"[]")...)
}
