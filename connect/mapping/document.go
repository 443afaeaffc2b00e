package mapping

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// ErrNotJSON is the reason why nothing can be read from inside a payload.
var ErrNotJSON = errors.New("not JSON")

// document is JSON as devices send it.
type document struct {
	text string
	// lax says that text has a bare NaN or Infinity, which gjson reads and JSON does not allow.
	lax bool
}

// parseDocument validates with encoding/json, which unlike gjson bounds the depth.
func parseDocument(text string) (doc document, ok bool) {
	if text = trim(text); json.Valid([]byte(text)) {
		return document{text: text}, true
	}
	if !json.Valid([]byte(replaceNonFinite(text, true))) {
		return doc, false
	}
	return document{text: replaceNonFinite(text, false), lax: true}, true
}

// replaceNonFinite writes NaN and the infinities outside strings as null, or in one spelling.
func replaceNonFinite(text string, null bool) string {
	var b strings.Builder
	for text != "" {
		n := 1
		if text[0] == '"' {
			n = quotedLength(text)
		} else if n = strings.IndexAny(text, "\"{}[],: \t\r\n"); n < 0 {
			n = len(text)
		}
		n = max(n, 1)
		switch name := nonFinite(text[:n]); {
		case name == "":
			b.WriteString(text[:n])
		case null:
			b.WriteString("null")
		default:
			b.WriteString(name)
		}
		text = text[n:]
	}
	return b.String()
}

// quotedLength returns the length of the string with which text begins, or that of text if it does not end.
func quotedLength(text string) int {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case text[0]:
			return i + 1
		}
	}
	return len(text)
}

// raw returns a part of the document as valid JSON.
func (d document) raw(part string) (Value, error) {
	if !utf8.ValidString(part) {
		return Value{}, errNotText
	}
	if d.lax {
		part = replaceNonFinite(part, true)
	}
	return JSONValue(part), nil
}

// value returns a part of the document with the type that it has there.
func (d document) value(r gjson.Result) (Value, error) {
	switch r.Type {
	case gjson.True, gjson.False:
		return BoolValue(r.Type == gjson.True), nil
	case gjson.Number:
		return numberValue(r.Raw), nil
	case gjson.String:
		return textValue(r.Str)
	case gjson.JSON:
		return d.raw(r.Raw)
	default:
		return Value{}, nil
	}
}

// numberValue keeps the literal, so that no digit is lost on the way to a Decimal or a Time.
func numberValue(literal string) Value {
	_, digits := cutSign(literal)
	if allDigits(digits) {
		if n, err := strconv.ParseInt(literal, 10, 64); err == nil {
			return Value{kind: Int, n: n, s: literal}
		}
	} else if f, err := strconv.ParseFloat(literal, 64); err == nil {
		return Value{kind: Float, n: FloatValue(f).n, s: literal}
	}
	return Value{kind: Decimal, s: literal}
}
