package fault

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/internal/redact"
)

// Code identifies an error, such as user_exists. It never changes, unlike the sentence.
type Code string

// Args are the arguments of a code, by name.
type Args map[string]string

// Any code can have these two arguments: the English text before and after its own sentence.
const (
	Before = "before"
	After  = "after"
)

// Coded identifies the text beside it, for programs and translations.
type Coded struct {
	Code Code `json:"code,omitempty"` // an error code, as in a Problem
	Args Args `json:"args,omitempty"` // the arguments of the code, by name
}

// CodedOf returns the code and the arguments of err, without secrets. They are empty if err is nil or has no code.
func CodedOf(err error) Coded {
	if err == nil {
		return Coded{}
	}
	if e := From(err); e.Code != "" {
		return Coded{e.Code, e.Args.Redacted()}
	}
	return Coded{}
}

// CodesOf returns the code of each error.
func CodesOf(errs []error) (all []Coded) {
	for _, err := range errs {
		all = append(all, CodedOf(err))
	}
	return all
}

// Texts returns the sentence of each error.
func Texts(errs []error) (all []string) {
	for _, err := range errs {
		all = append(all, err.Error())
	}
	return all
}

// Find returns the arguments of a code, if c has that code, or has it as its reason at any depth.
func (c Coded) Find(code Code) (args Args, found bool) {
	for c.Code != code && c.Code != "" {
		inner := Coded{Code(c.Args["reason.code"]), Args{}}
		for name, value := range c.Args {
			if name, nested := strings.CutPrefix(name, "reason."); nested {
				inner.Args[name] = value
			}
		}
		c = inner
	}
	return c.Args, c.Code == code
}

// Definition describes a code. Format takes the arguments as strings, in the order of Params.
//
// An argument that it has as %w is a sentence of its own. If that has a code, further arguments describe it: for the
// argument reason, they are reason.code, and reason.NAME for each of its arguments.
type Definition struct {
	Kind   Kind
	Format string
	Params []string
}

// Definitions has every declared code. It is read-only.
var Definitions = map[Code]Definition{}

func declare(kind Kind, code Code, format string, params ...string) Code {
	Definitions[code] = Definition{kind, format, params}
	return code
}

// New returns an *Error with this code. The values are in the order of its declaration.
func (c Code) New(values ...any) error {
	d := Definitions[c]
	e := &Error{Kind: d.Kind, Code: c, Args: Args{}}
	for i, value := range values[:min(len(values), len(d.Params))] {
		name := d.Params[i]
		e.Args[name] = fmt.Sprint(value)
		if cause, is := value.(error); is && d.wraps(i) {
			inner := From(cause)
			if e.cause, e.Kind = cause, cmp.Or(e.Kind, inner.Kind); inner.Code != "" {
				e.Args[name+".code"] = string(inner.Code)
			}
			for key, text := range inner.Args {
				e.Args[name+"."+key] = text
			}
		}
	}
	e.Msg = d.Sentence(e.Args)
	return e
}

// wraps reports whether the format has the argument with index i as %w.
func (d Definition) wraps(i int) bool {
	verbs := strings.Split(strings.ReplaceAll(d.Format, "%%", ""), "%")[1:]
	return i < len(verbs) && strings.HasPrefix(verbs[i], "w")
}

// Sentence returns the English text for these arguments.
func (d Definition) Sentence(args Args) string {
	values := make([]any, len(d.Params))
	for i, name := range d.Params {
		values[i] = args[name]
	}
	return args[Before] + fmt.Sprintf(strings.ReplaceAll(d.Format, "%w", "%s"), values...) + args[After]
}

// Redacted returns a copy, never nil, in which each value is valid UTF-8, is cut to 1,024 characters, and has
// its secrets hidden.
func (a Args) Redacted() Args {
	out := Args{}
	for name, value := range a {
		// Sentences quote their arguments, and package redact recognises some secrets by the closing quote.
		quoted := fmt.Sprintf(`%.1024s"`, strings.ToValidUTF8(value, "\uFFFD"))
		out[name] = strings.TrimSuffix(redact.Text(quoted), `"`)
	}
	return out
}
