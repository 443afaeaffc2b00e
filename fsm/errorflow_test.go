//go:build !race

package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// This file and errortrace_test.go find the error texts that apply can store. They read the source
// instead of running it, so the race detector has nothing to check, and it would only compile every
// dependency a second time.

// sourceProgram is the type-checked source of this package and of the module's packages that it imports.
type sourceProgram struct {
	fset      *token.FileSet
	info      *types.Info
	root      *types.Package
	packages  map[*types.Package]bool
	functions map[*types.Func]*ast.FuncDecl
	globals   map[types.Object]*ast.ValueSpec
}

// loadSource takes the standard library and other modules from the compiler's export data, which
// is in the build cache because this test was compiled.
func loadSource(t *testing.T) *sourceProgram {
	t.Helper()
	var own []listedPackage
	var others []string
	for _, listed := range listPackages(t, "-deps", "-json=ImportPath,Dir,GoFiles,Module", ".") {
		if listed.Module.Main {
			own = append(own, listed)
		} else {
			others = append(others, listed.ImportPath)
		}
	}
	exports := map[string]string{}
	for _, listed := range listPackages(t, append([]string{"-export", "-json=ImportPath,Export"}, others...)...) {
		exports[listed.ImportPath] = listed.Export
	}
	p := &sourceProgram{
		fset: token.NewFileSet(),
		info: &types.Info{
			Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{},
			Uses: map[*ast.Ident]types.Object{}, Implicits: map[ast.Node]types.Object{},
		},
		packages:  map[*types.Package]bool{},
		functions: map[*types.Func]*ast.FuncDecl{},
		globals:   map[types.Object]*ast.ValueSpec{},
	}
	imports := sourceImporter{
		checked:  map[string]*types.Package{},
		compiled: importer.ForCompiler(p.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }),
	}
	// Each package is listed after its dependencies, so this one is the last.
	for _, listed := range own {
		pkg, err := p.check(listed, imports)
		require.NoError(t, err)
		imports.checked[listed.ImportPath], p.packages[pkg], p.root = pkg, true, pkg
	}
	return p
}

type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
	Module                  struct{ Main bool }
}

func listPackages(t *testing.T, args ...string) (all []listedPackage) {
	t.Helper()
	var stderr bytes.Buffer
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var listed listedPackage
		require.NoError(t, decoder.Decode(&listed))
		all = append(all, listed)
	}
	return all
}

type sourceImporter struct {
	checked  map[string]*types.Package
	compiled types.Importer
}

func (i sourceImporter) Import(path string) (*types.Package, error) {
	if pkg := i.checked[path]; pkg != nil {
		return pkg, nil
	}
	return i.compiled.Import(path)
}

// check type-checks a package and indexes its declarations.
func (p *sourceProgram) check(listed listedPackage, imports types.Importer) (*types.Package, error) {
	var files []*ast.File
	for _, name := range listed.GoFiles {
		file, err := parser.ParseFile(p.fset, filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	pkg, err := (&types.Config{Importer: imports}).Check(listed.ImportPath, p.fset, files, p.info)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				p.functions[p.info.Defs[n.Name].(*types.Func)] = n
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					p.globals[p.info.Defs[name]] = n
				}
				return false
			}
			return true
		})
	}
	return pkg, nil
}

// objectOf returns what an expression names, or nil. A field is the same object in all values of its
// struct, and an element of a map, slice or array counts as the variable that holds it.
func (p *sourceProgram) objectOf(e ast.Expr) types.Object {
	switch e := ast.Unparen(e).(type) {
	case *ast.SelectorExpr:
		return p.objectOf(e.Sel)
	case *ast.IndexExpr:
		return p.objectOf(e.X)
	case *ast.IndexListExpr:
		return p.objectOf(e.X)
	case *ast.StarExpr:
		return p.objectOf(e.X)
	case *ast.Ident:
		switch o := p.info.ObjectOf(e).(type) {
		case *types.Func:
			return o.Origin()
		case *types.Var:
			return o.Origin()
		default:
			return o
		}
	}
	return nil
}

func (p *sourceProgram) where(n ast.Node) string {
	at := p.fset.Position(n.Pos())
	return fmt.Sprintf("%s/%s:%d", filepath.Base(filepath.Dir(at.Filename)), filepath.Base(at.Filename), at.Line)
}

// A sourceValue is an expression, or one of the results of a call that has several.
type sourceValue struct {
	expr   ast.Expr
	result int
}

// applyFlow describes the code that apply can run. It ignores conditions and the order of
// statements: a variable can hold any value that this code assigns to it.
type applyFlow struct {
	*sourceProgram
	visited map[types.Object]bool
	// assigned are the values of each variable, field, parameter and function result.
	assigned map[types.Object][]sourceValue
	// addressed are the variables whose address is taken, so that assigned may be incomplete.
	addressed map[types.Object]ast.Node
	calls     []*ast.CallExpr
	// functionValues are the function literals, and the functions that are named without being called.
	functionValues map[ast.Expr]*types.Signature
}

// flowOfApply starts at the methods that Raft calls to apply entries.
func flowOfApply(t *testing.T, p *sourceProgram) *applyFlow {
	t.Helper()
	f := &applyFlow{
		sourceProgram: p, visited: map[types.Object]bool{}, assigned: map[types.Object][]sourceValue{},
		addressed: map[types.Object]ast.Node{}, functionValues: map[ast.Expr]*types.Signature{},
	}
	for fn := range p.functions {
		if fn.Pkg() == p.root && fn.Name() == "ApplyBatch" {
			f.visit(fn)
		}
	}
	if len(f.calls) == 0 {
		t.Fatal("the package has no method ApplyBatch")
	}
	return f
}

// connectCalls assigns the arguments of every call to the parameters of the functions that it can run.
func (f *applyFlow) connectCalls() {
	for _, call := range f.calls {
		for _, callee := range f.callees(call) {
			f.passArguments(call, callee)
		}
	}
}

// visit adds the body of a function or the initial value of a package-level variable.
func (f *applyFlow) visit(o types.Object) {
	if f.visited[o] {
		return
	}
	f.visited[o] = true
	if spec := f.globals[o]; spec != nil {
		f.walk(spec, nil)
	}
	if fn, ok := o.(*types.Func); ok {
		for _, target := range f.implementations(fn) {
			if target != fn {
				f.visit(target)
			} else if body := f.functions[fn].Body; body != nil {
				f.walk(body, fn.Signature())
			}
		}
	}
}

// implementations returns a function of this module itself, and for a method of an interface every
// method of this module that has its name and signature.
func (f *applyFlow) implementations(fn *types.Func) (all []*types.Func) {
	if f.functions[fn] != nil {
		return []*types.Func{fn}
	}
	if recv := fn.Signature().Recv(); recv != nil && types.IsInterface(recv.Type()) {
		for method := range f.functions {
			if method.Signature().Recv() != nil && method.Name() == fn.Name() && types.Identical(method.Type(), fn.Type()) {
				all = append(all, method)
			}
		}
	}
	return all
}

// walk records the assignments and calls in a part of a function, and visits everything that it names.
func (f *applyFlow) walk(root ast.Node, function *types.Signature) {
	called := map[ast.Expr]bool{}
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			f.functionValues[n] = f.info.TypeOf(n).(*types.Signature)
			f.walk(n.Body, f.functionValues[n])
			return false
		case *ast.CallExpr:
			f.calls, called[n.Fun] = append(f.calls, n), true
		case *ast.SelectorExpr:
			called[n.Sel] = true // The selector as a whole is the value.
			f.use(n, called[n])
		case *ast.Ident:
			f.use(n, called[n])
		case *ast.UnaryExpr:
			if n.Op == token.AND {
				f.addressed[f.objectOf(n.X)] = n
			}
		default:
			f.recordAssignments(n, function)
		}
		return true
	})
}

func (f *applyFlow) use(name ast.Expr, called bool) {
	o := f.objectOf(name)
	if fn, ok := o.(*types.Func); ok && !called {
		f.functionValues[name] = fn.Signature()
	}
	f.visit(o)
}

func (f *applyFlow) recordAssignments(n ast.Node, function *types.Signature) {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, to := range n.Lhs {
			f.assign(f.objectOf(to), n.Rhs, i)
		}
	case *ast.ValueSpec:
		for i, to := range n.Names {
			f.assign(f.objectOf(to), n.Values, i)
		}
	case *ast.ReturnStmt:
		for i := range function.Results().Len() {
			f.assign(function.Results().At(i), n.Results, i)
		}
	case *ast.RangeStmt:
		f.assign(f.objectOf(n.Key), []ast.Expr{n.X}, 0)
		f.assign(f.objectOf(n.Value), []ast.Expr{n.X}, 0)
	case *ast.TypeSwitchStmt:
		if guard, ok := n.Assign.(*ast.AssignStmt); ok {
			for _, clause := range n.Body.List {
				f.assign(f.info.Implicits[clause], guard.Rhs, 0)
			}
		}
	case *ast.CompositeLit:
		t := f.info.TypeOf(n).Underlying()
		if pointer, ok := t.(*types.Pointer); ok {
			t = pointer.Elem().Underlying()
		}
		if fields, ok := t.(*types.Struct); ok {
			for i, element := range n.Elts {
				if pair, ok := element.(*ast.KeyValueExpr); ok {
					f.assign(f.objectOf(pair.Key), []ast.Expr{pair.Value}, 0)
				} else {
					f.assign(fields.Field(i).Origin(), n.Elts, i)
				}
			}
		}
	}
}

// assign records the value at index i of a list, which may also be one call with several results.
func (f *applyFlow) assign(to types.Object, list []ast.Expr, i int) {
	switch {
	case to == nil || len(list) == 0:
	case len(list) == 1:
		f.assigned[to] = append(f.assigned[to], sourceValue{list[0], i})
	default:
		f.assigned[to] = append(f.assigned[to], sourceValue{list[i], 0})
	}
}

// callees returns the functions of this module that a call can run. For a call of a function value,
// these are all function values of its type.
func (f *applyFlow) callees(call *ast.CallExpr) (all []*types.Signature) {
	if fn, ok := f.objectOf(call.Fun).(*types.Func); ok {
		for _, target := range f.implementations(fn) {
			all = append(all, target.Signature())
		}
		return all
	}
	if fun := f.info.Types[call.Fun]; fun.IsValue() {
		for value, signature := range f.functionValues {
			if types.Identical(f.info.TypeOf(value), fun.Type.Underlying()) {
				all = append(all, signature)
			}
		}
	}
	return all
}

func (f *applyFlow) passArguments(call *ast.CallExpr, callee *types.Signature) {
	args, params := call.Args, callee.Params()
	if called := f.info.TypeOf(call.Fun).Underlying().(*types.Signature); called.Params().Len() > params.Len() {
		f.assign(callee.Recv(), args, 0) // A method expression takes the receiver as its first argument.
		args = args[1:]
	} else if selector, ok := call.Fun.(*ast.SelectorExpr); ok && callee.Recv() != nil {
		f.assign(callee.Recv(), []ast.Expr{selector.X}, 0)
	}
	count := len(args)
	if count == 1 {
		if results, ok := f.info.TypeOf(args[0]).(*types.Tuple); ok {
			count = results.Len()
		}
	}
	for i := range count {
		f.assign(params.At(min(i, params.Len()-1)), args, i)
	}
}
