package mapping

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/tidwall/gjson"
)

// TimeField is the name of the field that holds the timestamp of a row.
const TimeField = "time"

// Row has one cell for each field, in the order of the connector file.
type Row []Cell

// Cell is a named value. A value that is missing or unreadable is null.
type Cell struct {
	Name string
	Value

	field   *field // nil if the cell was not created by a Mapper
	payload string // the original payload, if the field is the whole payload and has no type
	problem *Unreadable
}

// Unreadable is the error for a value that is missing, or cannot be read or converted.
type Unreadable struct {
	Field string
	// Example is the beginning of the value, quoted. It is empty if the value is missing.
	Example string
	Reason  error
}

func (u *Unreadable) Error() string {
	if u.Example == "" {
		return fmt.Sprintf("%s: %v", u.Field, u.Reason)
	}
	return fmt.Sprintf("%s: %s: %v", u.Field, u.Example, u.Reason)
}

func (u *Unreadable) Unwrap() error { return u.Reason }

func newUnreadable(name, text string, reason error) *Unreadable {
	const most = 80
	u := &Unreadable{Field: name, Reason: reason}
	if len(text) > most {
		u.Example = strconv.Quote(text[:most]) + "..."
	} else if !errors.Is(reason, errMissing) {
		u.Example = strconv.Quote(text)
	}
	return u
}

// Get returns the cell with the given name, or nil.
func (r Row) Get(name string) *Cell {
	for i := range r {
		if r[i].Name == name {
			return &r[i]
		}
	}
	return nil
}

// Time returns the value of TimeField, or received if the row has none. It also returns received if that
// field merely copies Input.Received, because the argument may be more precise.
func (r Row) Time(received time.Time) time.Time {
	if c := r.Get(TimeField); c != nil && c.kind == Time && (c.field == nil || c.field.origin != fromReceived) {
		return c.Time()
	}
	return received
}

// AppendJSON appends the row as a JSON object.
func (r Row) AppendJSON(b []byte) []byte {
	b = append(b, '{')
	for i := range r {
		if i > 0 {
			b = append(b, ',')
		}
		b = r[i].AppendJSON(append(appendQuoted(b, r[i].Name), ':'))
	}
	return append(b, '}')
}

// As converts the value to kind k, using the unit, format, zone and decimal separator of its field. If that
// fails, it returns null and records the cell's Problem, which counts once however often the message is
// written. It returns an error if the sink must reject the message. Call As on the cell in the row, not on
// a copy.
func (c *Cell) As(k Kind) (Value, error) { return c.convert(k, c.converter()) }

// AsTimeIn is like As(Time), but reads a time without an offset in zone, unless the field has its own zone.
func (c *Cell) AsTimeIn(zone *time.Location) (Value, error) {
	how := c.converter()
	how.zone = cmp.Or(how.zone, zone)
	return c.convert(Time, how)
}

func (c *Cell) converter() converter {
	if c.field == nil {
		return converter{}
	}
	return c.field.converter
}

func (c *Cell) convert(k Kind, how converter) (Value, error) {
	from := c.Value
	if c.payload != "" && (k == Bytes || k == String || k == JSON) {
		from = Value{kind: Bytes, s: c.payload}
	}
	v, err := how.convert(from, k)
	if err != nil {
		return Value{}, c.MarkUnreadable(err)
	}
	return v, nil
}

// Items returns the typed elements of a JSON array. ok is false if the value is not a readable array.
func (c *Cell) Items() (all []Value, ok bool) {
	array := gjson.Parse(c.s)
	if c.kind != JSON && (c.kind != String || !json.Valid([]byte(c.s))) || !array.IsArray() {
		return nil, false
	}
	for _, item := range array.Array() {
		v, err := document{}.typedValue(item)
		if err != nil {
			return nil, false
		}
		all = append(all, v)
	}
	return all, true
}

// WithPart calls use with a temporary cell of the same field that holds v, a part of c such as an array
// element. If the part turns out to be unreadable, that is recorded as the Problem of c.
func (c *Cell) WithPart(v Value, use func(*Cell) error) error {
	part := Cell{Name: c.Name, Value: v, field: c.field}
	err := use(&part)
	c.problem = cmp.Or(part.problem, c.problem)
	return err
}

// MarkUnreadable records that the sink cannot store the value, for example because it exceeds the range of a
// column. If it returns an error, the sink rejects the message. Otherwise the sink writes null instead.
func (c *Cell) MarkUnreadable(reason error) error { return c.recordProblem(c.Text(), reason) }

// MarkAltered records that the sink has stored a changed value. It is counted, but never rejects the message.
func (c *Cell) MarkAltered(reason error) { c.problem = newUnreadable(c.Name, c.Text(), reason) }

var errNotFinite = errors.New("the target stores only finite numbers")

// CheckFinite calls MarkUnreadable for each NaN and infinity, which neither JSON nor InfluxDB has.
func (r Row) CheckFinite() error {
	for i := range r {
		c := &r[i]
		if c.kind == Float && (math.IsNaN(c.Float()) || math.IsInf(c.Float(), 0)) || c.kind == Decimal && nonFiniteName(c.s) != "" {
			if err := c.MarkUnreadable(errNotFinite); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordProblem records why the value is unreadable, and returns an error if that rejects the message.
func (c *Cell) recordProblem(text string, reason error) error {
	c.problem = newUnreadable(c.Name, text, reason)
	if f := c.field; f != nil && (f.required || !f.optional && !isBlank(text)) {
		return c.problem
	}
	return nil
}

// isBlank reports whether text is how a device says that it has no reading. A null in its place loses nothing.
func isBlank(text string) bool {
	text = trimPadding(text)
	return text == "" || nonFiniteName(text) == "NaN"
}

// Problem returns the reason why the value is unreadable, or nil.
func (c *Cell) Problem() *Unreadable { return c.problem }
