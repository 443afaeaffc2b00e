package cli

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

const (
	// keptSuffix is how many cells Shorten keeps at the end of a text, because many IDs differ only there.
	keptSuffix = 32
	// maxBytesPerCell bounds a truncated text, which could otherwise have any number of combining marks.
	maxBytesPerCell = 8
)

// runeWidth returns the number of terminal cells that r takes. A character of ambiguous width takes one, which is the
// default of terminals.
func runeWidth(r rune) int {
	switch {
	case r < utf8.RuneSelf:
		return 1
	case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf), r >= 0x1160 && r <= 0x11ff: // The range completes a Korean syllable.
		return 0
	}
	if kind := width.LookupRune(r).Kind(); kind == width.EastAsianWide || kind == width.EastAsianFullwidth {
		return 2
	}
	return 1
}

// Width returns the number of terminal cells that printable text takes.
func Width(text string) (cells int) {
	for _, r := range text {
		cells += runeWidth(r)
	}
	return cells
}

// Pad appends spaces until text takes the given number of cells.
func Pad(text string, cells int) string {
	return text + strings.Repeat(" ", max(cells-Width(text), 0))
}

// Truncate returns the beginning of text that fits into the given number of cells.
func Truncate(text string, cells int) string {
	used := 0
	for i, r := range text {
		if used += runeWidth(r); used > cells || i >= cells*maxBytesPerCell {
			return text[:i]
		}
	}
	return text
}

// Shorten fits text into the given number of cells by replacing a part near its end with an ellipsis.
func Shorten(text string, cells int) string {
	if Truncate(text, cells) == text {
		return text
	}
	start := len(text)
	for used := 0; start > 0 && len(text)-start < keptSuffix*maxBytesPerCell; {
		r, size := utf8.DecodeLastRuneInString(text[:start])
		if used += runeWidth(r); used > keptSuffix {
			break
		}
		start -= size
	}
	return Truncate(text[:start], cells-keptSuffix-1) + "…" + text[start:]
}
