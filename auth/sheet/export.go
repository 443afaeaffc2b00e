package sheet

import (
	"crypto/rand"
	"strings"
	"unicode"

	"github.com/mqcluster/mqcluster/auth"
)

// The dashboard's lib/csv.js follows the same rules. Both are tested with testdata/csv.json.
const (
	// escapedStarts are the first characters that make a spreadsheet evaluate a cell, and the apostrophe that
	// prevents it.
	escapedStarts = "=+-@＝＋－＠'"
	// cellEnds are where a spreadsheet that does not split at commas starts a new cell. Quotes are
	// no protection then, because they are not at the start of one of its cells.
	cellEnds = ";\t\r\n"
	// maxSkipped limits the characters that needsEscape skips, so that escaping takes linear time.
	maxSkipped = 64
)

// needsEscape reports whether a cell that starts with text may be evaluated. A spreadsheet may skip
// white space, control characters and quotes before a formula.
func needsEscape(text string) bool {
	skipped := 0
	for _, r := range text {
		if !unicode.IsSpace(r) && !unicode.IsControl(r) && r != '"' && r != '\ufeff' {
			return strings.ContainsRune(escapedStarts, r)
		}
		if skipped++; skipped > maxSkipped {
			return true
		}
	}
	return false
}

// startsCell reports whether some spreadsheet starts a cell at a byte offset of text.
func startsCell(text string, i int) bool {
	return i == 0 || strings.IndexByte(cellEnds, text[i-1]) >= 0
}

// escapeFormulas inserts an apostrophe wherever a spreadsheet could find the start of a formula.
func escapeFormulas(text string) string {
	out := make([]byte, 0, len(text))
	for i := range len(text) {
		if startsCell(text, i) && needsEscape(text[i:]) {
			out = append(out, '\'')
		}
		out = append(out, text[i])
	}
	return string(out)
}

// unescapeFormulas reverses escapeFormulas, and keeps the apostrophes that it would not have added.
func unescapeFormulas(text string) string {
	out := make([]byte, 0, len(text))
	for i := range len(text) {
		if text[i] != '\'' || !startsCell(text, i) || !needsEscape(text[i+1:]) {
			out = append(out, text[i])
		}
	}
	return string(out)
}

// AppendRow appends a CSV line to out. Cells are escaped so that a spreadsheet finds no formula, whether it
// splits at commas, semicolons or tabs. Read restores the original names and roles.
func AppendRow(out []byte, cells ...string) []byte {
	for i, text := range cells {
		if i > 0 {
			out = append(out, ',')
		}
		text = escapeFormulas(text)
		if strings.ContainsAny(text, separators+"\"#: \r\n") {
			text = `"` + strings.ReplaceAll(text, `"`, `""`) + `"`
		}
		out = append(out, text...)
	}
	return append(out, '\n')
}

// GeneratePassword gives u a new random password of at least minLength characters, and its auth.FastHash.
// Creating the two together keeps any other password from getting that hash.
func (u *User) GeneratePassword(minLength int) {
	u.Password = NewPassword()
	for len(u.Password) < minLength {
		u.Password = append(u.Password, NewPassword()...)
	}
	u.Hash = auth.FastHash(u.Password)
}

// PasswordLength is the length of the shortest generated password.
const PasswordLength = 20

// NewPassword returns 20 random letters and digits, about 115 bits, without those that are
// easily confused. It begins with a letter, so no spreadsheet takes it for a number or a formula.
func NewPassword() []byte {
	const letters = "abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ"
	const alphabet = letters + "23456789"
	password := make([]byte, 0, PasswordLength)
	for len(password) < cap(password) {
		var b [1]byte
		_, _ = rand.Read(b[:]) // never fails
		if i := int(b[0] % 64); i < len(letters) || i < len(alphabet) && len(password) > 0 {
			password = append(password, alphabet[i])
		}
	}
	return password
}
