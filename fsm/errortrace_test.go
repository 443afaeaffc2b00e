//go:build !race

package fsm

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const storedErrorsFile = "testdata/stored-errors.txt"

// TestStoredErrorTexts compares the error texts that apply can store with the pinned list. It finds
// every error that apply passes to auditOutcome or turns into text, and follows it back to where it was created.
// An error with a code counts with its format in released_outcomes.txt. One without a code is never pinned.
func TestStoredErrorTexts(t *testing.T) {
	found := traceStoredErrors(t, flowOfApply(t, loadSource(t)))
	// This error shares a return value with refusals, but it halts the node before anything is stored.
	delete(found, strconv.Quote(errUnknownCommand.Error()))

	file, err := os.ReadFile(storedErrorsFile)
	require.NoError(t, err)
	var differences []string
	for line := range strings.Lines(string(file)) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if _, ok := found[line]; !ok {
			differences = append(differences, "pinned, but no longer in the code:\n\t"+line)
		}
		delete(found, line)
	}
	for _, line := range slices.Sorted(maps.Keys(found)) {
		differences = append(differences, fmt.Sprintf("in %s, but not pinned:\n\t%s", found[line], line))
	}
	if len(differences) > 0 {
		t.Errorf("the error texts that apply can store differ from %s.\n\n%s\n\n%s",
			storedErrorsFile, strings.Join(differences, "\n"), whyErrorTextsArePinned)
	}
}

var errorInterface = types.Universe.Lookup("error").Type().Underlying().(*types.Interface)

func isErrorType(t types.Type) bool { return t != nil && types.Implements(t, errorInterface) }

// errorTracer follows values backwards and collects the constants that their text is made of.
type errorTracer struct {
	*applyFlow
	t       *testing.T
	values  map[sourceValue]bool
	objects map[types.Object]bool
	found   map[string]string // It maps each line of the pinned list to a place in the source.
}

func traceStoredErrors(t *testing.T, f *applyFlow) map[string]string {
	for {
		f.connectCalls()
		calls := f.calls
		tr := &errorTracer{f, t, map[sourceValue]bool{}, map[types.Object]bool{}, map[string]string{}}
		for _, call := range calls {
			tr.traceAll(f.errorsMadeText(call)...)
		}
		// Tracing adds the Error and String methods that package fmt calls, and those can make further calls.
		if len(f.calls) == len(calls) {
			return tr.found
		}
	}
}

// errorsMadeText returns the errors that a call turns into an outcome or into text, the only forms in which
// an error can be stored. Wrapping an error in another one does not count, and neither does logging it.
func (f *applyFlow) errorsMadeText(call *ast.CallExpr) (errs []ast.Expr) {
	fn, ok := f.objectOf(call.Fun).(*types.Func)
	if !ok || strings.Contains(f.fset.Position(call.Pos()).Filename, "internal/fault/") {
		return nil // what package fault does with an error is followed from auditOutcome and traceCode
	}
	if fn.Name() == "auditOutcome" {
		return call.Args[1:]
	}
	if method, ok := call.Fun.(*ast.SelectorExpr); ok && fn.Name() == "Error" && isErrorType(f.info.TypeOf(method.X)) {
		return []ast.Expr{method.X}
	}
	params := fn.Signature().Params()
	if isErrorType(f.info.TypeOf(call)) || params.Len() == 0 || fn.Pkg().Path() == "log/slog" {
		return nil
	}
	for i, arg := range call.Args {
		param := params.At(min(i, params.Len()-1)).Type().String()
		if isErrorType(f.info.TypeOf(arg)) && slices.Contains([]string{"any", "[]any", "interface{}", "[]interface{}"}, param) {
			errs = append(errs, arg)
		}
	}
	return errs
}

func (tr *errorTracer) trace(v sourceValue) {
	v.expr = ast.Unparen(v.expr)
	if tr.values[v] {
		return
	}
	tr.values[v] = true
	typ := tr.info.TypeOf(v.expr)
	if e, ok := v.expr.(*ast.CompositeLit); ok && typ == tr.root.Scope().Lookup("refusal").Type() {
		tr.traceAll(e.Elts...)
		return
	}
	if results, ok := typ.(*types.Tuple); ok {
		typ = results.At(v.result).Type()
	}
	tr.traceTextMethods(typ, v.expr)
	if !canHoldText(typ) {
		return
	}
	if value := tr.info.Types[v.expr].Value; value != nil {
		if text := constant.StringVal(value); text != "" {
			tr.found[strconv.Quote(text)] = tr.where(v.expr)
		}
		return
	}
	switch e := v.expr.(type) {
	case *ast.Ident, *ast.SelectorExpr:
		tr.traceObject(tr.objectOf(e), e)
	case *ast.CallExpr:
		tr.traceCall(e, v.result, typ)
	case *ast.BinaryExpr:
		tr.traceAll(e.X, e.Y)
	case *ast.IndexExpr:
		tr.traceAll(e.X)
	case *ast.SliceExpr:
		tr.traceAll(e.X)
	case *ast.StarExpr:
		tr.traceAll(e.X)
	case *ast.TypeAssertExpr:
		tr.traceAll(e.X)
	case *ast.KeyValueExpr:
		tr.traceAll(e.Key, e.Value)
	case *ast.CompositeLit:
		// The fields of a struct are traced where its Error method reads them.
		if _, ok := typ.Underlying().(*types.Struct); !ok {
			tr.traceAll(e.Elts...)
		}
	case *ast.UnaryExpr:
		if e.Op != token.AND {
			tr.cannotFollow(e)
		}
		tr.traceAll(e.X)
	default:
		tr.cannotFollow(e)
	}
}

func (tr *errorTracer) traceAll(list ...ast.Expr) {
	for _, e := range list {
		tr.trace(sourceValue{expr: e})
	}
}

// cannotFollow fails the test, because the list of texts could otherwise be incomplete.
func (tr *errorTracer) cannotFollow(n ast.Node) {
	tr.t.Errorf("%s: this value can become part of a stored error text, and the test cannot tell where it comes from: "+
		"pass it by assignment, argument or result, or extend errorTracer", tr.where(n))
}

// canHoldText reports whether a type is a string, an error or an interface, or a container of those.
func canHoldText(t types.Type) bool {
	switch u := t.Underlying().(type) {
	case *types.Basic:
		return u.Info()&types.IsString != 0
	case *types.Map:
		return canHoldText(u.Key()) || canHoldText(u.Elem())
	case interface{ Elem() types.Type }:
		return isErrorType(t) || canHoldText(u.Elem())
	}
	return isErrorType(t) || types.IsInterface(t)
}

// traceTextMethods follows the methods with which package fmt prints a value of a concrete type.
func (tr *errorTracer) traceTextMethods(t types.Type, at ast.Node) {
	if types.IsInterface(t) {
		return
	}
	for _, name := range []string{"Error", "String"} {
		o, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
		method, ok := o.(*types.Func)
		switch {
		case !ok:
		case tr.packages[method.Pkg()]:
			tr.visit(method.Origin())
			tr.traceObject(method.Origin().Signature().Results().At(0), at)
		default:
			tr.found["text of "+method.FullName()] = tr.where(at)
		}
	}
}

func (tr *errorTracer) traceObject(o types.Object, at ast.Node) {
	if _, ok := o.(*types.Var); !ok || tr.objects[o] {
		return
	}
	tr.objects[o] = true
	switch {
	case !tr.packages[o.Pkg()]:
		if isErrorType(o.Type()) {
			tr.found["text of "+o.Pkg().Path()+"."+o.Name()] = tr.where(at)
		}
	case o.Pkg().Name() == "logpb":
		// This is data from the log or the state, which is the same on every node.
	case tr.addressed[o] != nil:
		tr.cannotFollow(tr.addressed[o])
	default:
		for _, v := range tr.assigned[o] {
			tr.trace(v)
		}
	}
}

func (tr *errorTracer) traceCall(call *ast.CallExpr, result int, typ types.Type) {
	if !tr.info.Types[call.Fun].IsValue() { // It is a conversion or a built-in function.
		tr.traceAll(call.Args...)
		return
	}
	fn, _ := tr.objectOf(call.Fun).(*types.Func)
	if fn != nil && strings.HasSuffix(fn.FullName(), "/fsm.refused") {
		tr.traceCode(call, call.Args[0], call.Args[1:])
		return
	}
	if fn != nil && strings.HasSuffix(fn.FullName(), "/fault.Code).New") {
		tr.traceCode(call, call.Fun.(*ast.SelectorExpr).X, call.Args)
		return
	}
	if fn != nil && isPrintfLike(fn.Signature()) && tr.info.Types[call.Args[0]].Value != nil {
		tr.traceFormat(call, tr.info.Types[call.Args[0]].Value.ExactString(), call.Args[1:])
		if tr.packages[fn.Pkg()] {
			// Only what the function adds to its format and arguments remains to be found.
			for param := range fn.Signature().Params().Variables() {
				tr.objects[param] = true
			}
			tr.traceObject(fn.Signature().Results().At(result), call)
		}
		return
	}
	if fn != nil && isPrintfLike(fn.Signature()) && tr.packages[fn.Pkg()] {
		tr.traceAll(call.Args...)
	}
	callees := tr.callees(call)
	for _, callee := range callees {
		tr.traceObject(callee.Results().At(result), call)
	}
	switch {
	case fn == nil || tr.packages[fn.Pkg()]:
		if len(callees) == 0 {
			tr.cannotFollow(call)
		}
	default:
		// The text of an error from another module can change with the version of that module.
		if isErrorType(typ) && !slices.Contains([]string{"errors.New", "errors.Join", "fmt.Errorf", "cmp.Or"}, fn.FullName()) {
			tr.found["text of the errors of "+fn.FullName()] = tr.where(call)
			return
		}
		if method, ok := call.Fun.(*ast.SelectorExpr); ok && fn.Signature().Recv() != nil {
			tr.traceAll(method.X)
		}
		tr.traceAll(call.Args...)
	}
}

func isPrintfLike(s *types.Signature) bool {
	return s.Variadic() && s.Params().Len() == 2 &&
		s.Params().At(0).Type().String() == "string" && s.Params().At(1).Type().String() == "[]any"
}

// traceCode records the frozen format of an error with a code. A code of level 20 or later has none.
func (tr *errorTracer) traceCode(call *ast.CallExpr, name ast.Expr, args []ast.Expr) {
	spec := tr.globals[tr.objectOf(name)]
	if spec == nil {
		tr.cannotFollow(name)
		return
	}
	code := fault.Code(constant.StringVal(tr.info.Types[spec.Values[0].(*ast.CallExpr).Args[1]].Value))
	frozen, ok := releasedOutcome(code)
	if !ok {
		tr.traceAll(args...)
		return
	}
	if params := fault.Definitions[code].Params; !slices.Equal(frozen.Params, params) {
		tr.t.Errorf("%s has the arguments %v, but %v in released_outcomes.txt", code, params, frozen.Params)
	}
	_, line, _ := strings.Cut(releasedOutcomes, "\n"+string(code)+"|"+strings.Join(frozen.Params, " ")+"|")
	format, _, _ := strings.Cut(line, "\n") // unlike frozen.Format, it still has its %d
	tr.traceFormat(call, strconv.Quote(format), args)
}

// traceFormat records a constant format together with its constant arguments, and follows the others.
func (tr *errorTracer) traceFormat(call *ast.CallExpr, format string, args []ast.Expr) {
	parts := []string{format}
	for _, arg := range args {
		if value := tr.info.Types[arg].Value; value != nil {
			parts = append(parts, value.ExactString())
			tr.traceTextMethods(tr.info.TypeOf(arg), arg)
		} else {
			parts = append(parts, "_")
			tr.traceAll(arg)
		}
	}
	tr.found[strings.Join(parts, ", ")] = tr.where(call)
}
