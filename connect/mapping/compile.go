package mapping

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

const (
	maxFields = 1000
	maxName   = 255
)

// field is a compiled Field.
type field struct {
	name string
	source
	reading
	want     Kind
	required bool
}

// Compile checks a Config. Its errors are for the author of the file.
func Compile(c *Config) (*Mapper, error) {
	m, columns := &Mapper{keepsPayload: c.KeepsPayload}, c.Columns()
	switch {
	case len(columns) > maxFields:
		return nil, fmt.Errorf("map.fields has more than %d fields", maxFields)
	case len(columns) == 0:
		return nil, errors.New("map.fields is missing: name at least one, such as temperature: payload.t float")
	}
	if c.Each != "" {
		each, err := parseSource(c.Each)
		if err != nil {
			return nil, fmt.Errorf("map.each: %w", err)
		}
		if each.origin != fromPayload {
			return nil, errors.New("map.each names an array or an object in the payload, such as payload.readings")
		}
		m.each = &each
	}
	for _, column := range columns {
		f, err := m.compile(column)
		if err != nil {
			return nil, fmt.Errorf("field %.80q: %w", column.Name, err)
		}
		m.fields = append(m.fields, f)
		m.keepsPayload = m.keepsPayload || f.origin == fromPayload && f.path == "" && slices.Contains([]Kind{Null, String, Bytes}, f.want)
	}
	return m, nil
}

func (m *Mapper) compile(c Field) (f field, err error) {
	f = field{name: c.Name, want: c.Type, required: c.Name == TimeField}
	if c.Required != nil {
		f.required = *c.Required
	}
	switch {
	case c.Name == "" || len(c.Name) > maxName || strings.ContainsFunc(c.Name, unicode.IsControl):
		return f, fmt.Errorf("a name has 1 to %d bytes and no control characters", maxName)
	case slices.ContainsFunc(m.fields, func(other field) bool { return other.name == c.Name }):
		return f, errors.New("the name is used twice")
	case c.From == "":
		return f, errors.New("it has no source: write one such as payload.t")
	}
	if f.source, err = parseSource(c.From); err != nil {
		return f, err
	}
	if m.each == nil && (f.origin == fromItem || f.origin == fromIndex || f.origin == fromKey) {
		return f, errors.New("item, index and key need map.each")
	}
	f.reading, err = compileReading(c)
	return f, err
}

func compileReading(c Field) (how reading, err error) {
	how.format = c.Format
	how.unit = map[string]time.Duration{"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "µs": time.Microsecond, "ns": time.Nanosecond}[c.Unit]
	switch {
	case c.Decimal != "" && c.Decimal != "." && c.Decimal != ",":
		return how, errors.New(`decimal is "," or ".", in quotes`)
	case c.Unit != "" && how.unit == 0:
		return how, errors.New("unit is that of an epoch time: s, ms, us or ns")
	case c.Unit != "" && c.Format != "":
		return how, errors.New("a time has either a unit or a format")
	case c.Format+c.Zone != "" && c.Type != Time:
		return how, errors.New("format and zone are for the type time")
	}
	if c.Decimal != "" {
		how.decimal = c.Decimal[0]
	}
	if c.Format != "" {
		if err := checkFormat(c.Format); err != nil {
			return how, err
		}
		if c.Zone == "" && !hasOffset(c.Format) {
			return how, errors.New("the format has no offset: set zone, such as Europe/Berlin or UTC")
		}
	}
	if c.Zone != "" {
		how.zone, err = parseZone(c.Zone)
	}
	return how, err
}
