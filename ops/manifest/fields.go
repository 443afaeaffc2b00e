package manifest

import (
	"cmp"
	"encoding"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
)

// field describes a struct field that appears in a manifest file. Its yaml tag, or else its json tag,
// gives the key and the options below. Its doc tag gives the description in the JSON Schema.
type field struct {
	key, doc string
	index    []int

	required bool // The schema demands it.
	always   bool // An export has it even if it has its default.
	secret   bool // It is neither exported nor compared.
	flow     bool // The list is exported as [a, b].
	oneline  bool // Each item of the list must be on one line.
	size     bool // The int can be given as a size, such as 64KiB.
}

// fieldCache has the results of fieldsOf, which a large file needs for each of its entries.
var fieldCache sync.Map

func fieldsOf(t reflect.Type) (all []field) {
	if known, ok := fieldCache.Load(t); ok {
		return known.([]field)
	}
	for f := range t.Fields() {
		tag := strings.Split(cmp.Or(f.Tag.Get("yaml"), f.Tag.Get("json"), "-"), ",")
		switch has := func(option string) bool { return slices.Contains(tag[1:], option) }; {
		case has("inline"):
			for _, inner := range fieldsOf(f.Type) {
				inner.index = slices.Concat(f.Index, inner.index)
				all = append(all, inner)
			}
		case tag[0] != "-" && f.IsExported():
			all = append(all, field{
				key: tag[0], doc: f.Tag.Get("doc"), index: f.Index, required: has("required"),
				always: has("always"), secret: has("secret"), flow: has("flow"), oneline: has("oneline"), size: has("size"),
			})
		}
	}
	fieldCache.Store(t, all)
	return all
}

// A struct that is read from a manifest file can implement these interfaces.
type (
	// KeyReader reads some keys itself, such as references to secrets, and reports whether p is one.
	KeyReader interface {
		ReadKey(r *Reader, p Pair) bool
	}
	// Checker validates the struct after each key is read, so that an error gets the line of that key.
	Checker interface{ Check() error }
)

// readValue decodes the value of p into v, a scalar, list of strings or struct. what names it in errors.
func (r *Reader) readValue(p Pair, what string, v reflect.Value, f field) {
	switch into := v.Addr().Interface().(type) {
	case *string:
		*into, _ = r.Text(p.Value, what)
	case **string:
		if *into = new(""); p.Value.Tag != "!!str" || p.Value.Value != "" { // "" clears an optional text.
			**into, _ = r.Text(p.Value, what)
		}
	case *bool:
		*into = r.readBool(p.Value, what)
	case **bool:
		*into = new(r.readBool(p.Value, what))
	case *int:
		if f.size {
			*into = parseScalar(r, p, units.ParseIntSize)
		} else {
			*into = parseScalar(r, p, parseCount)
		}
	case *time.Duration:
		*into = parseScalar(r, p, units.ParseDuration)
	case *units.Size:
		*into = parseScalar(r, p, units.ParseSize)
	case encoding.TextUnmarshaler:
		if text, ok := r.Text(p.Value, what); ok {
			if err := into.UnmarshalText([]byte(text)); err != nil {
				r.Fail(p.Line, err)
			}
		}
	case *[]string:
		read := r.Text
		if *into = nil; f.oneline {
			read = r.Line
		}
		for _, n := range r.List(p.Value, what) {
			if text, ok := read(n, "an item of the list"); ok {
				*into = append(*into, text)
			}
		}
	default:
		r.readStruct(p, what, v)
	}
}

func (r *Reader) readStruct(entry Pair, what string, v reflect.Value) {
	fields, object := fieldsOf(v.Type()), v.Addr().Interface()
	for _, p := range r.Pairs(entry.Value, what) {
		if own, is := object.(KeyReader); is && own.ReadKey(r, p) {
			continue
		}
		i := slices.IndexFunc(fields, func(f field) bool { return f.key == p.Key })
		if i < 0 {
			var keys []string
			for _, f := range fields {
				keys = append(keys, f.key)
			}
			r.failUnknownKey(p, what, keys)
			continue
		}
		value := v.FieldByIndex(fields[i].index)
		r.readValue(p, p.Key, value, fields[i])
		if checker, is := object.(Checker); is {
			if err := checker.Check(); err != nil {
				r.Fail(p.Line, err)
				value.SetZero() // The next key must not get this error too.
			}
		}
	}
}

func parseScalar[T any](r *Reader, p Pair, parse func(string) (T, error)) T {
	text, ok := r.Text(p.Value, p.Key)
	value, err := parse(PlainNumber(text))
	if ok && err != nil {
		r.Fail(p.Line, fault.FileValueInvalid.New(p.Key, text, err))
	}
	return value
}
