package sheet

import (
	"errors"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// cell is one field of a CSV record. trimmed is set if white space around an unquoted field was removed.
type cell struct {
	text            string
	quoted, trimmed bool
}

func (c cell) empty() bool { return strings.TrimSpace(c.text) == "" }

// spellsNull reports whether the text is what databases and their tools write for a missing value: \N, or NULL in any
// letter case, with or without brackets.
func (c cell) spellsNull() bool {
	return c.text == `\N` || slices.ContainsFunc([]string{"NULL", "[NULL]", "(NULL)", "<NULL>"}, func(null string) bool {
		return strings.EqualFold(c.text, null)
	})
}

// isNull reports whether the cell has no value. Quotes make any text a value.
func (c cell) isNull() bool { return !c.quoted && c.spellsNull() }

// value returns the text of the cell, or "" for a database's NULL.
func (c cell) value() string {
	if c.isNull() {
		return ""
	}
	return c.text
}

// scanner splits text into CSV records [RFC 4180]. It replaces encoding/csv, which neither reports whether a
// field was quoted nor allows spaces around the quotes.
type scanner struct {
	rest      string
	line      int // the line number at the start of rest
	separator byte
}

// next returns the next record. After an error the position is undefined.
func (s *scanner) next() ([]cell, error) {
	var record []cell
	for {
		c, err := s.readCell()
		if err != nil {
			return nil, err
		}
		record = append(record, c)
		if s.rest == "" {
			return record, nil
		}
		end := s.rest[0]
		if s.rest = s.rest[1:]; end == '\n' {
			s.line++
			return record, nil
		}
	}
}

// readToSeparator consumes and returns the text before the next separator or line end, ignoring quotes.
func (s *scanner) readToSeparator() string {
	end := 0
	for end < len(s.rest) && s.rest[end] != s.separator && s.rest[end] != '\n' {
		end++
	}
	text := s.rest[:end]
	s.rest = s.rest[end:]
	return text
}

func (s *scanner) readCell() (cell, error) {
	start := s.rest
	raw := s.readToSeparator()
	if text := strings.TrimSpace(raw); !strings.HasPrefix(text, `"`) {
		return cell{text: text, trimmed: text != raw}, nil
	}
	_, s.rest, _ = strings.Cut(start, `"`)
	var text strings.Builder
	for {
		part, rest, closed := strings.Cut(s.rest, `"`)
		if !closed {
			return cell{}, fault.RowOpenQuote.New()
		}
		text.WriteString(part)
		s.line += strings.Count(part, "\n")
		var doubled bool
		if s.rest, doubled = strings.CutPrefix(rest, `"`); !doubled {
			break
		}
		text.WriteByte('"')
	}
	if strings.TrimSpace(s.readToSeparator()) != "" {
		return cell{}, errors.New("has text after a closing quote: quote the whole cell, and double the quotes inside it")
	}
	return cell{text: text.String(), quoted: true}, nil
}

// usedWidth returns the number of cells in a record, not counting empty ones at its end.
func usedWidth(record []cell) int {
	n := len(record)
	for n > 0 && record[n-1].empty() {
		n--
	}
	return n
}
