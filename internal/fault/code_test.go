package fault

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestCodeSurvivesWrapping(t *testing.T) {
	exists := UserExists.New("ann")
	var remote Error
	text, _ := json.Marshal(From(fmt.Errorf("row 2: %w", exists)))
	if err := json.Unmarshal(text, &remote); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		err  error
		kind Kind
		code Code
		args Args
	}{
		{exists, Conflict, UserExists, Args{"name": "ann"}},
		{As(Invalid, exists), Invalid, UserExists, Args{"name": "ann"}},
		{Errorf(Denied, "no (%w)", exists), Denied, UserExists, Args{"name": "ann", Before: "no (", After: ")"}},
		{fmt.Errorf("node b: %w", &remote), Conflict, UserExists, Args{"name": "ann", Before: "node b: row 2: "}},
		{Errorf(Denied, "no: %v", exists), Denied, "denied", Args{}},
		{As(Invalid, Public(Errorf(Denied, "no"))), Invalid, "invalid", Args{}},
		{errors.New("disk"), Internal, "internal", Args{}},
	} {
		got := Public(c.err)
		if want := (&Error{Kind: c.kind, Code: c.code, Args: c.args, Msg: c.err.Error()}); !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, want %#v", got, want)
		}
		if d, ok := Definitions[got.Code]; ok && d.Sentence(got.Args) != got.Msg {
			t.Errorf("the code and arguments of %q give %q", got.Msg, d.Sentence(got.Args))
		}
	}
	if args := From(exists).Args; len(args) != 1 {
		t.Errorf("wrapping has changed the original: %v", args)
	}
}

func TestSentenceInsideAnotherKeepsItsCode(t *testing.T) {
	inner := UserExists.New("ann")
	err := AtLine.New(3, AtKey.New("users", fmt.Errorf("%w!", inner))) //nolint:revive // the text after it is the point
	if want := `line 3: users: user "ann" exists already!`; err.Error() != want || !errors.Is(err, inner) || KindOf(err) != Conflict {
		t.Errorf("got %q of the kind %q", err, KindOf(err))
	}
	coded := CodedOf(err)
	if args, found := coded.Find(UserExists); coded.Code != AtLine || !found || args["name"] != "ann" || args[After] != "!" {
		t.Errorf("the inner code is lost: %v", coded)
	}
	if _, found := coded.Find(NoLeader); found {
		t.Error("a code was found that the error does not have")
	}
	if plain := CodedOf(AtLine.New(3, errors.New("disk"))); !reflect.DeepEqual(plain.Args, Args{"line": "3", "reason": "disk"}) {
		t.Errorf("a reason without a code: %v", plain)
	}
	if quoted := ChangeUnconfirmed.New(inner); errors.Is(quoted, inner) || len(From(quoted).Args) != 1 {
		t.Errorf("an argument that is not %%w was wrapped: %v", From(quoted).Args)
	}
}

func TestPublicHidesSecrets(t *testing.T) {
	for _, value := range []string{
		"MQA1.abcdefghij.SECRETSECRET", "postgres://ann:SECRETSECRET@db", "postgres://ann:SECRETSECRET",
		strings.Repeat("x ", 500) + "MQA1.abcdefghij.SECRET" + strings.Repeat("a", 1<<20),
	} {
		e := Public(fmt.Errorf("%q: %w", value, UserExists.New(value)))
		if text, _ := json.Marshal(e); strings.Contains(string(text), "SECRET") || len(e.Args["name"]) > 1100 {
			t.Errorf("%.2000s", text)
		}
	}
}

func sortedCodes() []Code { return slices.Sorted(maps.Keys(Definitions)) }

// example returns the sentence of a code, with the names of its arguments, in braces, in place of their values.
func example(code Code) string {
	args := Args{}
	for _, name := range Definitions[code].Params {
		args[name] = "{" + name + "}"
	}
	return Definitions[code].Sentence(args)
}

func TestCodesArePinned(t *testing.T) {
	file, err := os.ReadFile("testdata/codes.txt")
	if err != nil {
		t.Fatal(err)
	}
	pinned := map[Code][]string{}
	for line := range strings.Lines(string(file)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			pinned[Code(words[0])] = words[1:]
		}
	}
	for _, code := range sortedCodes() {
		want, ok := pinned[code]
		params := Definitions[code].Params
		if !ok || !slices.Equal(want, params) {
			t.Errorf("%s %v is not in testdata/codes.txt: add it if it is new, but rename nothing", code, params)
		}
		delete(pinned, code)
		if !regexp.MustCompile(`^[a-z0-9]+(_[a-z0-9]+)*$`).MatchString(string(code)) ||
			httpStatuses[Kind(code)] != 0 || Kind(code) == Internal {
			t.Errorf("%s must be in snake case, and not the name of a kind", code)
		}
		if slices.Contains(params, Before) || slices.Contains(params, After) || strings.Contains(example(code), "%!") {
			t.Errorf("the arguments of %s are reserved or do not fit its format: %s", code, example(code))
		}
	}
	for code := range pinned {
		t.Errorf("%s was removed, but programs may match it and audit records may have it", code)
	}
}

// TestCallsMatchDeclarations does for codes what go vet does for formats.
func TestCallsMatchDeclarations(t *testing.T) {
	fset := token.NewFileSet()
	codes, used := map[string]Code{}, map[string]bool{}
	var calls []*ast.CallExpr
	visit := func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok {
			calls = append(calls, call)
		}
		if spec, ok := n.(*ast.ValueSpec); ok && len(spec.Values) == 1 {
			if call, ok := spec.Values[0].(*ast.CallExpr); ok && fmt.Sprint(call.Fun) == "declare" {
				code, _ := strconv.Unquote(call.Args[1].(*ast.BasicLit).Value)
				codes[spec.Names[0].Name] = Code(code)
			}
		}
		return true
	}
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, d.Name()) {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err == nil {
			ast.Inspect(file, visit)
		}
		return err
	})
	if err != nil || len(codes) != len(Definitions) {
		t.Fatalf("%d declarations have %d different codes (%v)", len(codes), len(Definitions), err)
	}
	for _, call := range calls {
		code, values := ast.Expr(nil), len(call.Args)
		if method, ok := call.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "New" {
			code = method.X
		} else if fmt.Sprint(call.Fun) == "refused" && values > 0 {
			code, values = call.Args[0], values-1
		}
		if name, ok := code.(*ast.SelectorExpr); ok && fmt.Sprint(name.X) == "fault" {
			used[name.Sel.Name] = true
			if params := Definitions[codes[name.Sel.Name]].Params; values != len(params) {
				t.Errorf("%s: %d values for the arguments %v", fset.Position(call.Pos()), values, params)
			}
		}
	}
	if !used["UserExists"] || !used["NoLeader"] {
		t.Errorf("the calls were not found: %v", used)
	}
}

// TestErrorReference compares the table in the manual with the codes. UPDATE_GOLDEN=1 rewrites it.
func TestErrorReference(t *testing.T) {
	const path, head = "../../docs/reference/errors.md", "| Code | Sentence |\n|---|---|\n"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(page), head)
	var want strings.Builder
	want.WriteString(intro + head)
	for _, code := range sortedCodes() {
		sentence := example(code)
		for _, name := range Definitions[code].Params {
			if !strings.Contains(sentence, "{"+name+"}") {
				t.Errorf("the sentence of %s does not show its argument %s: %s", code, name, sentence)
			}
		}
		fmt.Fprintf(&want, "| `%s` | `%s` |\n", code, sentence)
	}
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(path, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want.String() {
		t.Errorf("%s is out of date: run UPDATE_GOLDEN=1 go test ./internal/fault", path)
	}
}
