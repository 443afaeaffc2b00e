package fsm

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// subjectsOf returns the fields of st that are subjects, which are those that embed *common.
func subjectsOf(t *testing.T, st *state) (all []reflect.Value) {
	t.Helper()
	for field, v := range reflect.ValueOf(st).Elem().Fields() {
		if v.Kind() != reflect.Struct {
			continue
		}
		if _, ok := field.Type.FieldByName("common"); ok {
			all = append(all, v)
		}
	}
	if len(all) < 12 {
		t.Fatalf("found only %d subjects", len(all))
	}
	return all
}

// pathToWholeState returns the fields that lead from typ to the applier, the state or the store, other than through an
// interface. It returns "" if there are none.
func pathToWholeState(typ reflect.Type, seen map[reflect.Type]bool) string {
	if slices.Contains([]reflect.Type{reflect.TypeFor[applier](), reflect.TypeFor[state](), reflect.TypeFor[Store]()}, typ) {
		return " is " + typ.Name()
	}
	if seen[typ] {
		return ""
	}
	seen[typ] = true
	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return pathToWholeState(typ.Elem(), seen)
	case reflect.Struct:
		for field := range typ.Fields() {
			if path := pathToWholeState(field.Type, seen); path != "" {
				return "." + field.Name + path
			}
		}
	}
	return ""
}

func TestSubjectsReachOnlyWhatTheyDeclare(t *testing.T) {
	const maxInterfaceMethods = 6
	if got := pathToWholeState(reflect.TypeFor[struct{ *state }](), map[reflect.Type]bool{}); got != ".state is state" {
		t.Fatalf("the path to an embedded state is %q", got)
	}
	for _, subject := range subjectsOf(t, newState("a")) {
		name := subject.Type().Name()
		if path := pathToWholeState(subject.Type(), map[reflect.Type]bool{}); path != "" {
			t.Errorf("%s%s: declare an interface with the methods that the subject calls", name, path)
		}
		for field, v := range subject.Fields() {
			if v.Kind() != reflect.Interface {
				continue
			}
			if n := field.Type.NumMethod(); n > maxInterfaceMethods {
				t.Errorf("%s.%s has %d methods, want at most %d", name, field.Name, n, maxInterfaceMethods)
			}
			if v.IsNil() {
				t.Errorf("connectSubjects does not set %s.%s", name, field.Name)
			}
		}
	}
}

// A method of the applier or of the state may touch anything, so new code belongs to a subject.
func TestApplierAndStateDoNotGrow(t *testing.T) {
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	methods := map[string]int{}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				methods[types.ExprString(f.Recv.List[0].Type)]++
			}
		}
	}
	for receiver, limit := range map[string]int{"*applier": 200, "*state": 50} {
		if n := methods[receiver]; n == 0 || n > limit {
			t.Errorf("%s has %d methods, want 1 to %d: see \"Subjects\" in DESIGN.md", receiver, n, limit)
		}
	}
}
