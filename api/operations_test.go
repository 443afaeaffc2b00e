package api

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// tagKey finds the keys of a tag.
var tagKey = regexp.MustCompile(`(\w+):"(?:[^"\\]|\\.)*"`)

// TestTags: a tag with a slip in it would be a route with other rights than meant, or
// a change that nobody finds in the audit.
func TestTags(t *testing.T) {
	known := strings.Fields("does get post rest pages audit role event again of limit defaults")
	for _, section := range reflect.ValueOf(Operations{}).Fields() {
		for f := range section.Type().Fields() {
			for _, key := range tagKey.FindAllStringSubmatch(string(f.Tag), -1) {
				if !slices.Contains(known, key[1]) {
					t.Errorf("%s has the tag %s, which nobody reads", f.Name, key[1])
				}
			}
			if limit := f.Tag.Get("limit"); limit != "" && (limit != fmt.Sprint(parseBodyLimit(limit)>>20, "MiB") || parseBodyLimit(limit) > MaxBodyLimit) {
				t.Errorf("%s has the limit %q, want a number of MiB up to %d", f.Name, limit, MaxBodyLimit>>20)
			}
			if named := f.Tag.Get("get")+f.Tag.Get("post") != ""; named == (f.Tag.Get("rest")+f.Tag.Get("pages") != "") {
				t.Errorf("%s needs either a name or a resource", f.Name)
			}
			if role := f.Tag.Get("role"); f.Tag.Get("does") == "" || role != "" && !Role(role).Valid() {
				t.Errorf("%s says not what it does, or has the role %q", f.Name, role)
			}
		}
	}
	changesNothing := []string{ // of the cluster
		"POST /v1/trace", "POST /v1/apply/plan", "POST /v1/user-sheets/plan",
		"POST /v1/acl/explain", "POST /v1/acl/preview", "POST /v1/publish/receipts",
	}
	for _, routes := range new(Operations).All() {
		if len(routes) == 0 {
			t.Error("an operation has no route")
		}
		reads := slices.ContainsFunc(routes, func(r *Endpoint) bool { return r.Method == "GET" })
		for _, r := range routes {
			if audited := r.Audit != ""; audited == (reads || slices.Contains(changesNothing, r.Pattern())) {
				t.Errorf("%s is audited: %v", r.Pattern(), audited)
			}
		}
	}
}

// The server's memory estimate does not count the members of an object inside an array.
func TestNoRequestHasAMapInAnArray(t *testing.T) {
	var visit func(name string, typ reflect.Type, inArray bool)
	visit = func(name string, typ reflect.Type, inArray bool) {
		switch typ.Kind() {
		case reflect.Map, reflect.Interface:
			if inArray {
				t.Errorf("%s has %s inside an array", name, typ)
			}
		case reflect.Slice, reflect.Pointer:
			visit(name, typ.Elem(), inArray || typ.Kind() == reflect.Slice)
		case reflect.Struct:
			for f := range typ.Fields() {
				if f.IsExported() {
					visit(name, f.Type, inArray)
				}
			}
		}
	}
	for operation, routes := range new(Operations).All() {
		request, _, _ := operation.Types()
		visit(routes[0].Pattern(), request, false)
	}
}
