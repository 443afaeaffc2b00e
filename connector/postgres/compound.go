package postgres

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/mqcluster/mqcluster/connector/mapping"
)

// The suffixes of attribute.kind for array and range types.
const (
	arraySuffix = "[]"
	rangeSuffix = " range" // also a multirange
)

// elementColumn returns a column that describes the elements of an array or the bounds of a range, or nil.
func elementColumn(c *column) *column {
	kind, is := strings.CutSuffix(c.target.kind, arraySuffix)
	if !is {
		if kind, is = strings.CutSuffix(kind, rangeSuffix); !is {
			return nil
		}
	}
	part := &column{name: c.name, strict: c.strict, target: attribute{kind: kind}, kind: kindOf(kind), moneyPoint: c.moneyPoint}
	part.part = elementColumn(part)
	return part
}

// appendCompound appends an array or a range. It converts each element or bound like a separate value,
// because the server would guess their notation.
func (r *rowEncoder) appendCompound(b []byte, c *column, cell *mapping.Cell) ([]byte, error) {
	if cell.Kind() == mapping.Null {
		return append(b, copyNull...), nil
	}
	text := cell.Text()
	if strings.HasSuffix(c.target.kind, rangeSuffix) {
		return r.appendRange(b, c, cell, text)
	}
	items, is := cell.Items()
	if !is {
		return r.appendArrayLiteral(b, c, cell, text)
	}
	b = append(b, '{')
	for i, item := range items {
		if i > 0 {
			b = append(b, ',')
		}
		element, err := r.encodeElement(c, cell, item)
		if err != nil {
			return b, err
		}
		if element == copyNull {
			element = "NULL"
		}
		b = append(b, element...)
	}
	return append(b, '}'), nil
}

// elementEscaper doubles the backslashes of text that is already escaped for COPY, and escapes its quotes.
var elementEscaper = strings.NewReplacer(`\134`, `\134\134`, `\\`, `\134\134`, `"`, `\134"`)

// encodeElement returns an array element or a range bound, converted and quoted, or copyNull.
func (r *rowEncoder) encodeElement(c *column, cell *mapping.Cell, v mapping.Value) (string, error) {
	var text []byte
	err := cell.WithPart(v, func(part *mapping.Cell) (err error) {
		text, err = r.appendField(nil, c.part, nil, part)
		return err
	})
	if err != nil || string(text) == copyNull {
		return copyNull, err
	}
	return `"` + elementEscaper.Replace(string(text)) + `"`, nil
}

// appendArrayLiteral appends an array in PostgreSQL's own notation, unless the server could misread it.
func (r *rowEncoder) appendArrayLiteral(b []byte, c *column, cell *mapping.Cell, text string) ([]byte, error) {
	switch item := c.part; {
	case c.strict:
		for piece := range strings.SplitSeq(text, ",") {
			if strings.Contains(item.target.kind, "timestamp") || strings.HasPrefix(item.target.kind, "date") {
				if err := r.checkDate(c, piece); err != nil {
					return b, err
				}
			}
		}
	case item.part != nil, item.kind == mapping.Time, isLenientType(item.target.kind):
		return appendUnreadable(b, c, cell, errors.New("not a JSON array"))
	}
	return appendRepaired(b, c, cell, text), nil
}

var (
	rangeLiteral = regexp.MustCompile(`([\[(])\s*("[^"\\]*"|[^,"\\\[\]()]*)\s*,\s*("[^"\\]*"|[^,"\\\[\]()]*)\s*([\])])`)
	rangeFiller  = regexp.MustCompile(`(?i)^(empty|[\s{},])*$`)
)

// appendRange appends a range or multirange that is written as in PostgreSQL, or as a two-element JSON array.
func (r *rowEncoder) appendRange(b []byte, c *column, cell *mapping.Cell, text string) ([]byte, error) {
	if c.part.kind == mapping.String && !isLenientType(c.part.target.kind) {
		return appendText(b, c, text), nil
	}
	if !rangeFiller.MatchString(rangeLiteral.ReplaceAllString(text, "")) {
		return appendUnreadable(b, c, cell, errors.New("not a range such as [1,5)"))
	}
	start, done := len(b), 0
	for _, at := range rangeLiteral.FindAllStringSubmatchIndex(text, -1) {
		for _, span := range [][]int{at[4:6], at[6:8]} {
			bound := strings.Trim(text[span[0]:span[1]], `" `)
			if bound == "" || strings.EqualFold(strings.TrimPrefix(bound, "-"), "infinity") {
				continue
			}
			converted, err := r.encodeElement(c, cell, mapping.StringValue(bound))
			if err != nil || converted == copyNull {
				return append(b[:start], copyNull...), err // Without the bound, the range would be infinite.
			}
			b, done = append(appendText(b, c, text[done:span[0]]), converted...), span[1]
		}
	}
	return appendText(b, c, text[done:]), nil
}

// appendUnreadable appends NULL and marks the cell unreadable. It returns an error if that rejects the message.
func appendUnreadable(b []byte, c *column, cell *mapping.Cell, reason error) ([]byte, error) {
	if c.strict {
		return b, fmt.Errorf("%s: %.80q: %w", c.name, cell.Text(), reason)
	}
	return append(b, copyNull...), cell.MarkUnreadable(reason)
}
