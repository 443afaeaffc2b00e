// Package escape makes untrusted text safe for a terminal or the server log. Client IDs, topics, payloads and
// reasons may contain control characters, which can move the cursor, change colours or forge a line.
//
// Control characters are escaped as in JSON (ESC becomes \u001b), so JSON text stays valid and keeps its
// values.
package escape

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Line makes text safe to print within one line. It escapes every unprintable character, including line ends
// and bidirectional controls. Bytes that are not UTF-8 become U+FFFD.
func Line(text string) string {
	if strings.IndexFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) < 0 && utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		switch {
		case unicode.IsPrint(r):
			b.WriteRune(r)
		case r > 0xFFFF:
			fmt.Fprintf(&b, `\U%08x`, r)
		default:
			fmt.Fprintf(&b, `\u%04x`, r)
		}
	}
	return b.String()
}

// Text escapes the control characters other than line feed and tab: those below U+0020, DEL, and U+0080 to
// U+009F, which some terminals also interpret. Bytes that are not UTF-8 are escaped in the form \x9b. If
// there is nothing to escape, it returns text itself.
func Text(text []byte) []byte {
	at := nextControl(text)
	if at == len(text) {
		return text
	}
	out := make([]byte, 0, len(text)+16)
	for {
		out, text = append(out, text[:at]...), text[at:]
		if len(text) == 0 {
			return out
		}
		r, size := utf8.DecodeRune(text)
		if r == utf8.RuneError {
			out = fmt.Appendf(out, `\x%02x`, text[0])
		} else {
			out = fmt.Appendf(out, `\u%04x`, r)
		}
		text = text[size:]
		at = nextControl(text)
	}
}

// nextControl returns the index of the first character that Text escapes, or len(text).
func nextControl(text []byte) int {
	for i := 0; i < len(text); {
		c := text[i]
		if c < utf8.RuneSelf {
			if c < ' ' && c != '\n' && c != '\t' || c == 0x7f {
				return i
			}
			i++
			continue
		}
		r, size := utf8.DecodeRune(text[i:])
		if r < 0xA0 || r == utf8.RuneError && size == 1 {
			return i
		}
		i += size
	}
	return len(text)
}

// ShellWord quotes text, if necessary, so that a POSIX shell reads it as one word.
func ShellWord(text string) string {
	if text != "" && strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+:,@%") == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Writer returns a writer that escapes like Text and then writes to w. A Write must not split a character.
func Writer(w io.Writer) io.Writer { return writer{w} }

type writer struct{ w io.Writer }

// Write implements io.Writer.
func (w writer) Write(text []byte) (int, error) {
	if _, err := w.w.Write(Text(text)); err != nil {
		return 0, err
	}
	return len(text), nil
}
