package mapping

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/vm"
	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Limits on the bytes and syntax nodes of an expression, and on the nesting of the JSON that it reads.
const (
	maxExpressionLen = 4096
	maxNodes         = 500
	maxDepth         = 64
)

// builtins lists the allowed functions of the expr library. The others either cost more than the size of
// their arguments, or depend on the clock, the node's time zone or the order of a Go map, so that a message
// would not always yield the same rows.
const builtins = `all none any one filter map find findIndex findLast findLastIndex count sum sortBy reduce
	len type abs ceil floor round int float string trim trimPrefix trimSuffix upper lower split splitAfter
	replace join indexOf lastIndexOf hasPrefix hasSuffix max min mean median toJSON fromJSON toBase64 fromBase64
	first last get take reverse concat flatten sort bitnot bitand bitor bitxor bitnand bitshl bitshr bitushr`

// variables holds the parts of a message that an expression can refer to.
type variables struct {
	Topic         string         `expr:"topic"`
	Payload       any            `expr:"payload"`
	Item          any            `expr:"item"`
	Index         int            `expr:"index"`
	Key           any            `expr:"key"`
	Client        string         `expr:"client"`
	QoS           int            `expr:"qos"`
	Retain        bool           `expr:"retain"`
	Properties    map[string]any `expr:"properties"`
	ContentType   string         `expr:"content_type"`
	ResponseTopic string         `expr:"response_topic"`
	Scope         handle         `expr:"$scope"`
}

// handle wraps the scope as an argument for our functions, because expr would dereference a bare pointer.
type handle struct{ scope *scope }

// expression is a compiled condition or computed value.
type expression struct {
	program *vm.Program
	uses    map[string]bool // the identifiers in the expression
	nodes   int
}

func compileExpression(text string, condition bool) (*expression, error) {
	if len(text) > maxExpressionLen {
		return nil, fmt.Errorf("an expression must not exceed %d bytes", maxExpressionLen)
	}
	options := []expr.Option{expr.Env(variables{}), expr.MaxNodes(maxNodes), expr.Optimize(false), expr.DisableAllBuiltins(), expr.Function("number", numberFunc)}
	for name := range strings.FieldsSeq(builtins) {
		options = append(options, expr.EnableBuiltin(name))
	}
	// Check types on the original expression, because the calls that meter inserts hide them.
	plain, err := expr.Compile(text, append(options, expr.Function("level", levelFunc, new(func(int) any)))...)
	if err != nil {
		return nil, oneLineError(err)
	}
	root, found := plain.Node(), inspector{expression: &expression{uses: map[string]bool{}}}
	if ast.Walk(&root, &found); found.err != nil {
		return nil, found.err
	}
	if kind := root.Type().Kind().String(); condition && kind != "bool" && kind != "interface" {
		return nil, errNotCondition
	}
	found.program, err = expr.Compile(text, append(options, expr.Function("level", levelFunc), expr.Function(chargeName, chargeFunc), expr.Patch(meter{}))...)
	return found.expression, oneLineError(err)
}

var errNotCondition = errors.New("the result is not a boolean: use a comparison, such as payload.t > 20")

// oneLineError shortens an error of expr to one line, by dropping the excerpt of the source.
func oneLineError(err error) error {
	if e, is := errors.AsType[*file.Error](err); is {
		return fmt.Errorf("%.200s (line %d, column %d)", e.Message, e.Line, e.Column+1)
	}
	return err
}

// isNilOperand reports whether an expression failed because a value that it needs is missing. The library has no
// error types, so only its wording tells. TestMissingOperandGivesNull has each form.
func isNilOperand(err error) bool {
	text := err.Error()
	return strings.Contains(text, "<nil>") || strings.Contains(text, "is nil, not") || strings.Contains(text, "on zero Value")
}

// isPerItem reports whether the result can differ between the rows of a message.
func (e *expression) isPerItem() bool { return e.uses["item"] || e.uses["index"] || e.uses["key"] }

// levelFunc implements level(N) in expressions. It returns level N of the topic, or nil. args[0] is a handle.
func levelFunc(args ...any) (any, error) {
	n, ok := args[1].(int)
	if !ok {
		return nil, errors.New("level requires a whole number")
	}
	if text, ok := topicLevel(args[0].(handle).scope.Topic, n); ok {
		return text, nil
	}
	return nil, nil
}

// numberFunc implements number(VALUE[, SEPARATOR]) in expressions. It converts as a float field does.
func numberFunc(args ...any) (any, error) {
	var how converter
	switch {
	case len(args) == 2 && (args[1] == "," || args[1] == "."):
		how.decimal = args[1].(string)[0]
	case len(args) != 1:
		return nil, errors.New(`use number(VALUE) or number(VALUE, ",")`)
	}
	v, err := resultValue(args[0])
	if err == nil {
		v, err = how.convert(v, Float)
	}
	return v.Any(), err
}

// evaluate runs an expression. It returns errTooCostly if the message has exhausted its step budget.
func (s *scope) evaluate(e *expression) (Value, error) {
	if err := s.bindVariables(e); err != nil {
		return Value{}, err
	}
	result, err := s.machine.Run(e.program, s.variables)
	if s.stepsLeft -= e.nodes; err == nil {
		s.chargeValue(result, 1)
	}
	switch {
	case s.stepsLeft < 0:
		return Value{}, errTooCostly
	case err != nil:
		return Value{}, oneLineError(err)
	}
	return resultValue(result)
}

// bindVariables sets the variables that e uses. The payload is decoded only once per message.
func (s *scope) bindVariables(e *expression) (err error) {
	if s.variables == nil {
		s.machine, s.variables = new(vm.VM), &variables{
			Topic: s.Topic, Client: s.Publisher, QoS: int(s.QoS), Retain: s.Retain, Scope: handle{s},
			ContentType: codec.ContentType(s.Properties), ResponseTopic: codec.ResponseTopic(s.Properties),
		}
	}
	v := s.variables
	if e.uses["properties"] && v.Properties == nil {
		v.Properties = map[string]any{}
		for key, value := range codec.UserProperties(s.Properties) {
			if v.Properties[string(key)] == nil {
				v.Properties[string(key)] = string(value)
			}
		}
	}
	if e.uses["payload"] && v.Payload == nil && s.decodeErr == nil {
		if whole, err := s.findJSON(&source{origin: fromPayload}); err != nil {
			v.Payload = trimPadding(s.payload)
		} else {
			v.Payload, s.decodeErr = decodeJSON(whole, maxDepth)
		}
	}
	if e.uses["payload"] && s.decodeErr != nil {
		return s.decodeErr
	}
	if e.isPerItem() && (v.Item == nil || v.Index != s.index) {
		if v.Index, v.Key = s.index, nil; s.key.Type == gjson.String {
			v.Key = s.key.Str
		}
		v.Item, err = decodeJSON(s.item, maxDepth)
	}
	return err
}

// decodeJSON converts r to Go values. Unlike gjson's Value, it keeps integers exact and limits the depth.
func decodeJSON(r gjson.Result, depth int) (decoded any, err error) {
	switch {
	case r.Type == gjson.Number:
		if n, err := strconv.Atoi(r.Raw); err == nil {
			return n, nil
		} else if _, digits := cutSign(r.Raw); allDigits(digits) && len(digits) <= maxNumberLen {
			return json.Number(r.Raw), nil // It can be passed on exactly. Arithmetic fails, and does not round.
		}
		f, _ := strconv.ParseFloat(fromPlaceholder(r.Raw), 64) // infinite if it is out of range
		return f, nil
	case r.Type == gjson.String:
		return strings.TrimRight(r.Str, "\x00"), nil
	case r.Type != gjson.JSON:
		return r.Value(), nil
	case depth == 0:
		return nil, fmt.Errorf("an expression can read JSON nested at most %d levels deep", maxDepth)
	}
	list, object := []any{}, map[string]any{}
	r.ForEach(func(key, member gjson.Result) bool {
		if decoded, err = decodeJSON(member, depth-1); key.Type != gjson.String {
			list = append(list, decoded)
		} else if _, twice := object[key.Str]; !twice { // The first duplicate wins, as in a path.
			object[key.Str] = decoded
		}
		return err == nil
	})
	switch {
	case err != nil:
		return nil, err
	case r.IsArray():
		return list, nil
	}
	return object, nil
}

// resultValue converts the result of an expression to a Value. Arrays and maps become JSON.
func resultValue(result any) (Value, error) {
	switch v := result.(type) {
	case nil:
		return Value{}, nil
	case bool:
		return BoolValue(v), nil
	case int:
		return IntValue(int64(v)), nil
	case float64:
		return FloatValue(v), nil
	case json.Number:
		return numberValue(string(v)), nil
	case string:
		return textValue(v)
	case []byte:
		return BytesValue(v), nil
	}
	text, err := json.Marshal(result)
	return JSONValue(string(text)), err
}
