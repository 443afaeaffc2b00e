package admin

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

// bodyOptions add to the defaults of json/v2, which refuse duplicate names, trailing data and invalid UTF-8.
// Replacing invalid UTF-8 with U+FFFD could make two different names equal.
var bodyOptions = json.JoinOptions(
	json.RejectUnknownMembers(true),
	json.MatchCaseInsensitiveNames(true),
	jsonv1.MatchCaseSensitiveDelimiter(true), // "ifversion" is not "if_version".
	jsonv1.FormatDurationAsNano(true),
	jsonv1.FormatBytesWithLegacySemantics(true), // Bytes can also be a list of numbers.
	jsonv1.ParseBytesWithLooseRFC4648(true),     // The base64 command breaks its lines.
	jsonv1.ParseTimeWithLooseRFC3339(true),
	jsonv1.UnmarshalArrayFromAnyLength(true),
)

// unmarshalBody decodes the JSON of a request. Its errors name the field, but unlike those of the decoder they
// quote no value, which may be a secret.
func unmarshalBody(text []byte, into any) error {
	err := json.Unmarshal(text, into, bodyOptions)
	if e, is := errors.AsType[*json.SemanticError](err); is {
		if errors.Is(e, json.ErrUnknownName) {
			return fmt.Errorf("unknown %s", describeField(e.JSONPointer))
		}
		return fmt.Errorf("the %s must be %s", describeField(e.JSONPointer), describeType(e.GoType))
	}
	e, is := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case err == nil:
		return checkNonzeroFields(text, reflect.ValueOf(into).Elem())
	case !is:
		return err
	case errors.Is(e, jsontext.ErrDuplicateName):
		return fmt.Errorf("the %s is given twice", describeField(e.JSONPointer))
	case jsontext.Value(text).IsValid(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true)):
		return errNotUTF8 // The decoder exports no error for this, but nothing else is wrong with the syntax.
	case errors.Is(e, io.ErrUnexpectedEOF):
		return errors.New("the JSON value is incomplete")
	}
	return fmt.Errorf("the %s is not one valid JSON value: see byte %d", describeField(e.JSONPointer), e.ByteOffset+1)
}

// checkNonzeroFields returns an error if a field of v with the tag nonzero is zero although text, its JSON, has that field.
func checkNonzeroFields(text []byte, v reflect.Value) error {
	if v.Kind() != reflect.Struct {
		return nil
	}
	for f, field := range v.Fields() {
		kind, tagged := f.Tag.Lookup("nonzero")
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if kind == "duration" { // The operation reports a text that is not a duration.
			if d, err := units.ParseDuration(field.String()); err == nil && d < time.Millisecond {
				return fmt.Errorf("the field %q must not be empty, 0 or null: specify a duration of at least 1ms, such as 90m or 30d", name)
			}
		}
		if !tagged || !field.IsZero() {
			continue
		}
		var members map[string]jsontext.Value
		if err := json.Unmarshal(text, &members); err != nil {
			return err
		}
		for member := range members {
			if strings.EqualFold(member, name) {
				return fmt.Errorf("the field %q must not be empty, 0 or null: specify a value, or omit the field", name)
			}
		}
	}
	return nil
}

// describeField returns a text such as: field "users/0/name". The names are not escaped, or a secret in one would not be redacted.
func describeField(at jsontext.Pointer) string {
	if at == "" {
		return "body"
	}
	return fmt.Sprintf("field %.200q", strings.Join(slices.Collect(at.Tokens()), "/"))
}

// describeType says which JSON values a Go type accepts.
func describeType(t reflect.Type) string {
	switch t {
	case nil:
		return "as /v1/openapi.json describes it"
	case reflect.TypeFor[time.Duration]():
		return "a whole number of nanoseconds"
	case reflect.TypeFor[time.Time]():
		return "an RFC 3339 time"
	case reflect.TypeFor[[]byte]():
		return "a string in base64"
	}
	switch v := reflect.Zero(t); {
	case v.CanInt():
		return fmt.Sprintf("a whole number that fits in %d bits", t.Bits())
	case v.CanUint():
		return fmt.Sprintf("a whole number from 0 to %d", ^uint64(0)>>(64-t.Bits()))
	case v.CanFloat():
		return "a number"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return "a list"
	}
	return "an object"
}
