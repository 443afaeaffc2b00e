package api

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func decodedDocument(t *testing.T) (document, schemas object) {
	t.Helper()
	text, err := OpenAPI()
	if err := errors.Join(err, json.Unmarshal(text, &document)); err != nil {
		t.Fatal(err)
	}
	return document, member(document, "components", "schemas")
}

// member returns a nested object, or nil.
func member(o object, names ...string) object {
	for _, name := range names {
		o, _ = o[name].(object)
	}
	return o
}

// eachObject visits v and all objects below it.
func eachObject(at string, v any, visit func(at string, o object)) {
	switch v := v.(type) {
	case object:
		visit(at, v)
		for _, name := range slices.Sorted(maps.Keys(v)) {
			eachObject(at+" "+name, v[name], visit)
		}
	case []any:
		for i, item := range v {
			eachObject(at+" "+strconv.Itoa(i), item, visit)
		}
	}
}

func TestOpenAPIDescribesEverything(t *testing.T) {
	document, _ := decodedDocument(t)
	goName := regexp.MustCompile(`\b[A-Z][a-z]+[A-Z]\w*`)
	properNames, checked := []string{"QoS", "KiB", "MiB", "GiB", "OpenID", "OpenAPI"}, 0
	check := func(at string, o object) {
		checked++
		text, _ := o["description"].(string)
		if text == "" || text[0] == ' ' {
			t.Errorf("%s has no description: add a comment, and run make gen", at)
		}
		for _, name := range goName.FindAllString(text, -1) {
			if !slices.Contains(properNames, name) {
				t.Errorf("%s has the Go name %s in its description: use the JSON name", at, name)
			}
		}
	}
	eachObject("", document, func(at string, o object) {
		if in, _ := o["in"].(string); in != "" {
			check(at, o)
		}
		if properties := member(o, "properties"); o["type"] == "object" && properties != nil {
			check(at, o)
			for name := range properties {
				check(at+" "+name, member(properties, name))
			}
		}
	})
	if checked < 1500 {
		t.Errorf("only %d descriptions were checked", checked)
	}
}

// A client that was generated from this document must accept the responses of later releases.
func TestOpenAPIResponsesAreOpen(t *testing.T) {
	document, schemas := decodedDocument(t)
	seen := map[string]bool{}
	var check func(at string, o object)
	check = func(at string, o object) {
		if o["additionalProperties"] == false || o["enum"] != nil {
			t.Errorf("%s is closed", at)
		}
		ref, _ := o["$ref"].(string)
		if name, is := strings.CutPrefix(ref, "#/components/schemas/"); is && !seen[name] {
			seen[name] = true
			eachObject(name, schemas[name], check)
		}
	}
	eachObject("", document, func(at string, o object) { eachObject(at, o["responses"], check) })
	if len(seen) < 150 || !seen["Problem"] || !seen["ApplyEvent"] {
		t.Errorf("only %d schemas of responses were found", len(seen))
	}
	for name := range schemas {
		if !seen[name] && member(schemas, name)["additionalProperties"] != false {
			t.Errorf("the request %s allows unknown fields, which the server refuses", name)
		}
	}
}

func TestOpenAPIDeclaresHeadersAndPathParameters(t *testing.T) {
	document, _ := decodedDocument(t)
	for _, routes := range new(Operations).All() {
		for _, r := range routes {
			path := strings.ReplaceAll(r.Path, "...}", "}")
			o, unfilled, idempotent := member(document, "paths", path, strings.ToLower(r.Method)), path, false
			eachObject("", o["parameters"], func(_ string, p object) {
				idempotent = idempotent || p["in"] == "header" && p["name"] == "Idempotency-Key"
				if p["in"] == "path" && p["required"] == true {
					unfilled = strings.Replace(unfilled, "{"+p["name"].(string)+"}", "x", 1)
				}
			})
			if strings.Contains(unfilled, "{") || idempotent != r.Idempotent {
				t.Errorf("%s: the parameters give %s, and Idempotency-Key is declared: %v", r.Pattern(), unfilled, idempotent)
			}
			if r.Method == "GET" && member(o, "responses", "200", "headers", HeaderStale) == nil {
				t.Errorf("%s does not declare %s", r.Pattern(), HeaderStale)
			}
		}
	}
}

// A value that is added to a block of constants must be added to the comment of its field too.
func TestOpenAPIEnumeratesTheConstants(t *testing.T) {
	var comments map[string]docComment
	paths, _ := filepath.Glob("*.go") // the patterns are valid
	more, _ := filepath.Glob("connector/*.go")
	if err := json.Unmarshal(openAPIComments, &comments); err != nil {
		t.Fatal(err)
	}
	enums := [][]string{{string(RoleViewer), string(RoleOperator), string(RoleAdmin)}}
	for _, c := range comments {
		enums = append(enums, c.Enum)
	}
	word, blocks := regexp.MustCompile(`^"[a-z0-9_-]+"$`), 0
	for _, path := range append(paths, more...) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if block, is := decl.(*ast.GenDecl); !is || block.Tok != token.CONST || len(block.Specs) < 2 {
				continue
			}
			var values []string
			for node := range ast.Preorder(decl) {
				if literal, is := node.(*ast.BasicLit); is && word.MatchString(literal.Value) {
					values = append(values, strings.Trim(literal.Value, `"`))
				}
			}
			blocks += min(len(values), 1)
			if !slices.ContainsFunc(enums, func(enum []string) bool {
				return !slices.ContainsFunc(values, func(v string) bool { return !slices.Contains(enum, v) })
			}) {
				t.Errorf("%s: no comment enumerates all of %q", path, values)
			}
		}
	}
	if blocks < 20 {
		t.Errorf("only %d blocks of constants were found", blocks)
	}
}

func TestOpenAPIHasAFieldOnlyOnTheRouteThatTakesIt(t *testing.T) {
	document, _ := decodedDocument(t)
	for action, want := range map[string]bool{"discard": true, "retry": false} {
		o := document
		for _, name := range []string{"paths", "/v1/shares/{name}/" + action, "post", "requestBody", "content", MediaTypeJSON, "schema", "properties"} {
			o = member(o, name)
		}
		if o["position"] == nil || (o["backlog"] != nil) != want {
			t.Errorf("%s has the fields %v", action, o)
		}
	}
}
