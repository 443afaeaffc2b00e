package postgres

import (
	"encoding/json"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/connector/mapping"
)

var errRepaired = errors.New("stored with changes: PostgreSQL accepts no NUL, invalid Unicode or number beyond numeric")

// jsonEscape matches a surrogate pair, an escape that jsonb refuses, or the start of any other escape.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\u(0000|d[89a-f]..)|\\.`)

// repairText returns text in a form that a column of the SQL type accepts. NULs and invalid Unicode become
// U+FFFD, and in jsonb an oversized number becomes a string. Binary data is unchanged, since it would be ruined.
func repairText(sqlType, text string) string {
	isJSON := kindOf(sqlType) == mapping.JSON
	if isJSON {
		text = strings.TrimRight(text, "\x00")
	} else if !strings.HasPrefix(sqlType, "text") && !strings.HasPrefix(sqlType, "character") {
		return text
	}
	if !utf8.ValidString(text) && !json.Valid([]byte(text)) {
		return text
	}
	if text = strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD"); sqlType != "jsonb" {
		return text
	}
	return mapping.ReplaceTokens(text, func(token string) string {
		switch {
		case token[0] != '"' && exceedsNumeric(token):
			return `"` + token + `"`
		case !strings.Contains(token, `\u`):
			return token
		}
		return jsonEscape.ReplaceAllStringFunc(token, func(escape string) string {
			if len(escape) == len(`\u0000`) {
				return `\ufffd`
			}
			return escape
		})
	})
}

// exceedsNumeric reports whether a JSON number has more digits than numeric allows before or after the point.
func exceedsNumeric(number string) bool {
	const maxWhole, maxFraction = 131072, 16383
	var exponent int64
	if i := strings.IndexAny(number, "eE"); i >= 0 {
		exponent, _ = strconv.ParseInt(number[i+1:], 10, 32) // It saturates, and is 0 for true and false.
		number = number[:i]
	}
	whole, fraction, _ := strings.Cut(strings.TrimPrefix(number, "-"), ".")
	return int64(len(whole))+exponent > maxWhole || int64(len(fraction))-exponent > maxFraction
}

// appendRepaired appends the text of a cell, and records it as the cell's problem if it had to be changed.
func appendRepaired(b []byte, c *column, cell *mapping.Cell, text string) []byte {
	repaired := repairText(c.target.kind, text)
	if repaired != text {
		cell.MarkAltered(errRepaired)
	}
	return appendText(b, c, repaired)
}
