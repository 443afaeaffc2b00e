package postgres

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
)

var errNUL = errors.New("PostgreSQL cannot store a NUL in text")

// kindOf returns the kind to which a value is converted for a column of an SQL type. Other types, such as
// uuid or an enum, get text, which the server parses.
func kindOf(sqlType string) mapping.Kind {
	switch {
	case sqlType == "boolean":
		return mapping.Bool
	case sqlType == "smallint", sqlType == "integer", sqlType == "bigint":
		return mapping.Int
	case sqlType == "real", sqlType == "double precision":
		return mapping.Float
	case sqlType == "numeric", sqlType == money:
		return mapping.Decimal
	case sqlType == "json", sqlType == "jsonb":
		return mapping.JSON
	case sqlType == "bytea":
		return mapping.Bytes
	case isTime(sqlType):
		return mapping.Time
	}
	return mapping.String
}

func isTime(sqlType string) bool {
	return sqlType == "timestamp with time zone" || sqlType == "timestamp without time zone" || sqlType == "date"
}

// typeFor returns the SQL type of the column that is created for a field of kind k.
func typeFor(k mapping.Kind) string {
	return map[mapping.Kind]string{
		mapping.Null: "text", mapping.Bool: "boolean", mapping.Int: "bigint", mapping.Float: "double precision", mapping.Decimal: "numeric",
		mapping.String: "text", mapping.Time: "timestamptz", mapping.JSON: "jsonb", mapping.Bytes: "bytea",
	}[k]
}

// appendField appends a mapped value in COPY format. m is nil for an array element or a range bound.
func (r *rowEncoder) appendField(b []byte, c *column, m *sink.Message, cell *mapping.Cell) ([]byte, error) {
	switch {
	case c.strict:
		return r.appendStrict(b, c, m, cell)
	case c.part != nil:
		return r.appendCompound(b, c, cell)
	}
	return appendCell(b, c, cell)
}

// appendCell appends a scalar, converted to the type of its column. If that fails, it appends NULL and marks
// the cell unreadable, which is an error unless the field allows it.
func appendCell(b []byte, c *column, cell *mapping.Cell) (_ []byte, err error) {
	var v mapping.Value
	if c.kind == mapping.Time && c.target.kind != "timestamp with time zone" {
		v, err = cell.AsTimeIn(time.UTC) // The column has no zone, so the value needs none.
	} else {
		v, err = cell.As(c.kind)
	}
	if err != nil || v.Kind() == mapping.Null {
		return append(b, copyNull...), err
	}
	if reason := checkStorable(c.target.kind, v); reason != nil {
		return append(b, copyNull...), cell.MarkUnreadable(reason)
	}
	switch {
	case c.target.kind == "date":
		return v.Time().AppendFormat(b, time.DateOnly), nil
	case c.kind == mapping.Time:
		return v.Time().UTC().AppendFormat(b, time.RFC3339Nano), nil
	case c.kind == mapping.Float && (v.Float() == 0 || c.target.kind == "real" && float32(v.Float()) == 0):
		return append(b, '0'), nil // The server rejects a number that underflows to 0.
	}
	text, reason := unambiguousText(c, v)
	if reason != nil {
		return append(b, copyNull...), cell.MarkUnreadable(reason)
	}
	return appendRepaired(b, c, cell, text), nil
}

// checkStorable returns an error if v is out of range for the SQL type, or has a NUL that cannot be replaced.
func checkStorable(sqlType string, v mapping.Value) error {
	switch {
	case sqlType == "smallint" && (v.Int() < math.MinInt16 || v.Int() > math.MaxInt16),
		sqlType == "integer" && (v.Int() < math.MinInt32 || v.Int() > math.MaxInt32),
		sqlType == "numeric" && exceedsNumeric(v.Text()),
		sqlType == "real" && math.IsInf(float64(float32(v.Float())), 0) && !math.IsInf(v.Float(), 0):
		return errors.New("out of range for " + sqlType)
	case v.Kind() == mapping.String && strings.Contains(v.Text(), "\x00") && repairText(sqlType, v.Text()) == v.Text():
		return errNUL
	}
	return nil
}

// appendStrict is appendCell for a field of postgres.columns. Text that the connector cannot convert is
// passed to the server, which knows more notations, and otherwise rejects the message.
func (r *rowEncoder) appendStrict(b []byte, c *column, m *sink.Message, cell *mapping.Cell) ([]byte, error) {
	if problem := cell.Problem(); problem != nil && cell.Kind() == mapping.Null {
		if !errors.Is(problem, mapping.ErrNotJSON) {
			return b, problem
		} else if !r.keepsPayload {
			return b, errors.New("the payload is not JSON, and the table has no column that can store it")
		}
	}
	if c.part != nil {
		return r.appendCompound(b, c, cell)
	}
	text := cell.Text()
	if c.kind == mapping.Time && (strings.ContainsAny(text, "-/:") || strings.Count(text, ".") > 1) {
		return appendText(b, c, text), r.checkDate(c, text)
	}
	if text == "" && c.kind != mapping.String && c.kind != mapping.JSON {
		return appendCell(b, c, cell) // An empty string means that the device has no reading.
	}
	scratch := *cell
	converted, err := appendCell(b, c, &scratch)
	if err == nil && (scratch.Problem() == cell.Problem() || errors.Is(scratch.Problem(), errRepaired)) {
		*cell = scratch
		return converted, nil
	}
	if reason := checkRawText(c, text); reason != nil {
		return appendUnreadable(b, c, cell, reason)
	}
	if c.from == "payload" {
		text = string(m.Payload)
	}
	return appendRepaired(b, c, cell, text), nil
}

// checkDate returns an error if the order of day and month in text is ambiguous.
func (r *rowEncoder) checkDate(c *column, text string) error {
	if r.isAmbiguousDate(text) {
		return fmt.Errorf("%s: %.80q: the order of day and month is ambiguous: parse the date with map and a format", c.name, text)
	}
	return nil
}

var numericDate = regexp.MustCompile(`(?:^|[^\d./:-])0?([1-9]|1[0-2])([./-])0?([1-9]|1[0-2])[./-]\d\d`)

// isAmbiguousDate reports whether the server would have to guess the order of day and month. A date with dots
// has the day first, and is safe if the server expects that order.
func (r *rowEncoder) isAmbiguousDate(text string) bool {
	if len(text) > 4 && text[4] == '-' && !strings.ContainsAny(text[:4], "./- ") {
		return false // ISO 8601, the common case
	}
	m := numericDate.FindStringSubmatch(text)
	return m != nil && m[1] != m[3] && (m[2] != "." || !r.dayFirst)
}

// The server parses these SQL types too leniently: it reads "21,5" as 215 for money, and "1,5 hours" as a day
// and five hours.
const (
	money       = "money"
	interval    = "interval"
	timeOfDay   = "time without time zone"
	timeOfDayTZ = "time with time zone"
)

// isLenientType reports whether the server may silently misread text for a column of this SQL type.
func isLenientType(sqlType string) bool {
	return sqlType == money || sqlType == interval || sqlType == timeOfDay || sqlType == timeOfDayTZ
}

var (
	commaInNumber = regexp.MustCompile(`\d,\d`)
	bareNumber    = regexp.MustCompile(`^\s*[-+]?[\d.]+\s*$`)
	endsInOffset  = regexp.MustCompile(`(?i):\d\d(\.\d+)?\s*([AP]M\s*)?(Z|UTC|GMT|[-+]\d\d?(:?\d\d)?)\s*$`)

	errIntervalComma = errors.New("PostgreSQL would misread the comma in this interval")
)

// unambiguousText returns the text to send for v, or an error if the server would misread it in column c.
func unambiguousText(c *column, v mapping.Value) (string, error) {
	switch kind, text := c.target.kind, v.Text(); {
	case kind == money:
		return moneyText(text, c.moneyPoint)
	case kind == interval && commaInNumber.MatchString(text):
		return "", errIntervalComma
	case kind == interval && bareNumber.MatchString(text):
		return "", errors.New(`an interval needs a unit: add it with an expression, such as string(payload.v) + " seconds"`)
	case kind == timeOfDay && endsInOffset.MatchString(text):
		return "", errors.New("the column would drop the offset: use timetz")
	case kind == timeOfDayTZ && !endsInOffset.MatchString(text):
		return "", errors.New("the time has no offset")
	default:
		return text, nil
	}
}

// parseMoneyPoint returns the decimal separator in the server's text for an amount of 1.5, or "" if the
// currency has no fractions.
func parseMoneyPoint(sample string) string {
	_, rest, _ := strings.Cut(sample, "1")
	point, _, _ := strings.Cut(rest, "5")
	return point
}

// moneyText formats a decimal number with point, the decimal separator of the server's lc_monetary.
func moneyText(number, point string) (string, error) {
	f, err := strconv.ParseFloat(number, 64)
	if err != nil || math.IsNaN(f) || math.Abs(f) > math.MaxInt64/100 {
		return "", errors.New("out of range for money")
	}
	if strings.ContainsAny(number, "eE") {
		number = strconv.FormatFloat(f, 'f', -1, 64)
	}
	whole, fraction, _ := strings.Cut(number, ".")
	switch {
	case strings.Trim(fraction, "0") == "":
		return whole, nil
	case point == "":
		return "", errors.New("the server's currency does not allow fractional amounts")
	}
	return whole + point + fraction, nil
}

// checkRawText returns an error if the server would misread text that the connector could not convert.
func checkRawText(c *column, text string) error {
	last := strings.LastIndexAny(text, ".,")
	switch {
	case c.target.kind == money && last >= 0 && text[last:last+1] != c.moneyPoint:
		return errors.New("PostgreSQL would not treat the last separator in this amount as the decimal separator")
	case c.target.kind == interval && commaInNumber.MatchString(text):
		return errIntervalComma
	}
	return nil
}
