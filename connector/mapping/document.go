package mapping

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// ErrNotJSON means that a field refers to the inside of a payload that is not JSON.
var ErrNotJSON = fault.ValueNotJSON.New()

var errInfinityInJSON = errors.New("JSON has no infinity")

// document is a JSON payload, in which placeholders replace any bare NaN or Infinity that the device wrote.
type document struct {
	text         string
	hasNonFinite bool
}

// The placeholders for NaN and Infinity are valid JSON numbers, far outside the range of a float.
const (
	placeholderNaN = "1e9999901"
	placeholderInf = "1e9999902"
)

// toPlaceholder returns the placeholder for a token that spells NaN or an infinity, or else the token.
func toPlaceholder(word string) string {
	switch name := nonFiniteName(word); name {
	case "":
		return word
	case "NaN":
		return placeholderNaN
	default:
		return strings.TrimSuffix(name, "Infinity") + placeholderInf
	}
}

// fromPlaceholder is the reverse of toPlaceholder.
func fromPlaceholder(word string) string {
	switch word {
	case placeholderNaN:
		return "NaN"
	case placeholderInf:
		return "Infinity"
	case "-" + placeholderInf:
		return "-Infinity"
	}
	return word
}

// parseDocument validates JSON that may contain NaN or Infinity. Unlike gjson, json.Valid limits the depth.
func parseDocument(text string) (doc document, ok bool) {
	if text = trimPadding(text); json.Valid([]byte(text)) {
		return document{text: text}, true
	}
	doc = documentWithPlaceholders(text)
	return doc, doc.hasNonFinite && json.Valid([]byte(doc.text))
}

// documentWithPlaceholders replaces each bare NaN or Infinity in JSON text. It does not validate the text.
func documentWithPlaceholders(text string) document {
	replaced := ReplaceTokens(text, toPlaceholder)
	return document{text: replaced, hasNonFinite: replaced != text}
}

// ReplaceTokens splits JSON text into strings, punctuation and bare words, and applies replace to each.
func ReplaceTokens(text string, replace func(word string) string) string {
	var b strings.Builder
	for text != "" {
		var n int
		if text[0] == '"' {
			n = quotedLength(text)
		} else if n = strings.IndexAny(text, "\"{}[],: \t\r\n"); n < 0 {
			n = len(text)
		}
		n = max(n, 1)
		b.WriteString(replace(text[:n]))
		text = text[n:]
	}
	return b.String()
}

// quotedLength returns the length of the quoted string at the start of text, or len(text) if it is unclosed.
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

// jsonValue returns a fragment of the document as a Value of kind JSON, with null for each NaN. An infinity is a
// reading that null would lose, so it is an error.
func (d document) jsonValue(part string) (Value, error) {
	if !utf8.ValidString(part) {
		return Value{}, errNotText
	}
	hasInfinity := false
	if d.hasNonFinite {
		part = ReplaceTokens(part, func(word string) string {
			if word == placeholderNaN {
				return "null"
			}
			hasInfinity = hasInfinity || fromPlaceholder(word) != word
			return word
		})
	}
	if hasInfinity {
		return Value{}, errInfinityInJSON
	}
	return JSONValue(part), nil
}

// typedValue converts an element of the document to a Value of the corresponding kind.
func (d document) typedValue(r gjson.Result) (Value, error) {
	switch r.Type {
	case gjson.True, gjson.False:
		return BoolValue(r.Type == gjson.True), nil
	case gjson.Number:
		return numberValue(fromPlaceholder(r.Raw)), nil
	case gjson.String:
		return textValue(r.Str)
	case gjson.JSON:
		return d.jsonValue(r.Raw)
	default:
		return Value{}, nil
	}
}

// numberValue parses a JSON number. It keeps the literal, so that a Decimal or Time loses no digits.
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
