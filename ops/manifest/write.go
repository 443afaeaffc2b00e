package manifest

import (
	"bytes"
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/units"
)

// writer writes Go values as YAML, guided by their struct tags. The library's encoder writes invalid YAML
// for some strings, such as a body template that begins with a tab.
type writer struct {
	out         *bytes.Buffer
	exportValue func(any) any
	exportKey   func(string) string
}

// Raw is text that is written without quotes. Its further lines are indented.
type Raw string

// Member is a key of a map with its value. A []Member is written as a map, in its own order.
type Member struct {
	Key   string
	Value reflect.Value

	defaults reflect.Value // of a struct's fields; without it, they are zero
	flow     bool
}

// writeValue writes m.Value as YAML. The caller has already written its key or list dash.
func (w writer) writeValue(m Member, indent string) {
	v := reflect.Indirect(m.Value)
	if w.exportValue != nil {
		v, m.defaults = reflect.ValueOf(w.exportValue(v.Interface())), reflect.Value{}
	}
	if text, quote, is := scalarText(v); is {
		if quote {
			text = quoteIfNeeded(text)
		}
		w.out.WriteString(" " + strings.ReplaceAll(text, "\n", "\n"+indent) + "\n")
		return
	}
	switch members, isMap := w.members(v, m.defaults); {
	case isMap && len(members) == 0:
		w.out.WriteString(" {}\n")
	case isMap:
		w.out.WriteString("\n")
		for _, m := range members {
			w.out.WriteString(indent + quoteIfNeeded(m.Key) + ":")
			w.writeValue(m, indent+"  ")
		}
	case m.flow || v.Len() == 0:
		items := make([]string, v.Len())
		for i := range items {
			text := v.Index(i).String()
			if items[i] = quoteIfNeeded(text); strings.Contains(text, ":") { // not every parser takes one inside [ ]
				items[i] = strconv.Quote(text)
			}
		}
		w.out.WriteString(" [" + strings.Join(items, ", ") + "]\n")
	default:
		w.out.WriteString("\n")
		for i := range v.Len() {
			w.out.WriteString(indent + "-")
			w.writeValue(Member{Value: v.Index(i)}, indent+"  ")
		}
	}
}

// scalarText returns the text of v, whether it may need quotes, and whether v is a scalar at all.
func scalarText(v reflect.Value) (text string, quote, is bool) {
	composite := v.Kind() == reflect.Struct || v.Kind() == reflect.Slice || v.Kind() == reflect.Map
	if composite && !v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return "", false, false
	}
	switch value := v.Interface().(type) {
	case string:
		return value, true, true
	case time.Duration:
		return units.FormatDuration(value), false, true
	case encoding.TextMarshaler:
		text, _ := value.MarshalText() // Those of a file do not fail.
		return string(text), true, true
	default:
		return fmt.Sprint(value), false, true
	}
}

// members returns the entries of a map, or the non-secret, non-default fields of a struct; false for a list.
func (w writer) members(v, defaults reflect.Value) (all []Member, isMap bool) {
	switch v.Kind() {
	case reflect.Slice:
		return reflect.TypeAssert[[]Member](v)
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			all = append(all, Member{Key: entries.Key().String(), Value: entries.Value()})
		}
		slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Key, b.Key) })
		return all, true
	}
	for _, f := range fieldsOf(v.Type()) {
		value := v.FieldByIndex(f.index)
		isDefault := value.IsZero() || value.Kind() == reflect.Map && value.Len() == 0
		if defaults.IsValid() && !defaults.FieldByIndex(f.index).IsZero() {
			isDefault = equal(value, defaults.FieldByIndex(f.index))
		}
		if f.secret || isDefault && !f.always {
			continue
		}
		if w.exportKey != nil {
			f.key = w.exportKey(f.key)
		}
		all = append(all, Member{Key: f.key, Value: value, flow: f.flow})
	}
	return all, true
}

// equal compares addressable values. Their pointers can become interfaces without an allocation.
func equal(a, b reflect.Value) bool {
	return reflect.DeepEqual(a.Addr().Interface(), b.Addr().Interface())
}

// MaxDetail is the maximum length in bytes of a name, filter or value that a dry run shows.
const MaxDetail = 300

// Differences describes the fields in which next differs from old, or all fields if old is nil. It leaves
// out secrets, and pointers that are nil in next. For an object that does not exist yet, it has no old values.
func Differences[T any](old, next *T, exists bool) (all []string) {
	was, is := reflect.ValueOf(cmp.Or(old, next)).Elem(), reflect.ValueOf(next).Elem()
	compare := func(key string, was, is reflect.Value) {
		if (old == nil || !equal(was, is)) && (is.Kind() != reflect.Pointer || !is.IsNil()) {
			text := key + ": "
			if exists {
				text += formatOneLine(was) + " -> "
			}
			all = append(all, text+formatOneLine(is))
		}
	}
	if is.Kind() != reflect.Struct {
		compare("value", was, is)
		return all
	}
	for _, f := range fieldsOf(is.Type()) {
		if !f.secret {
			compare(f.key, was.FieldByIndex(f.index), is.FieldByIndex(f.index))
		}
	}
	return all
}

func formatOneLine(v reflect.Value) string {
	if v = reflect.Indirect(v); !v.IsValid() {
		return "none"
	}
	var parts []string
	if text, _, is := scalarText(v); is {
		parts = append(parts, text)
	} else if members, isMap := (writer{}).members(v, reflect.Value{}); isMap {
		for _, m := range members {
			parts = append(parts, m.Key+" "+formatOneLine(m.Value))
		}
	} else {
		for i := range v.Len() {
			parts = append(parts, formatOneLine(v.Index(i)))
		}
	}
	return auth.Shorten(cmp.Or(strings.Join(parts, ", "), "none"), MaxDetail)
}
