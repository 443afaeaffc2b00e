package postgres

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
)

// rowEncoder encodes messages as rows in the text format of COPY.
type rowEncoder struct {
	columns []column
	// keepsPayload means that a column stores the whole payload.
	keepsPayload bool
	// dayFirst means that the server's DateStyle is DMY, so it reads 03.04.2026 as 3 April.
	dayFirst bool
	// repaired holds the messages of the last batch whose standard column payload had to be changed.
	repaired []*sink.Message

	time     time.Time // the last message's time, whose text is cached because it often repeats
	timeText []byte
}

const copyNull = `\N`

func newRowEncoder(columns []column, dateStyle string) *rowEncoder {
	return &rowEncoder{
		columns: columns, dayFirst: strings.Contains(dateStyle, "DMY"),
		keepsPayload: slices.ContainsFunc(columns, func(c column) bool { return c.from == "payload" }),
	}
}

// columnList returns the quoted, comma-separated column names for COPY.
func (r *rowEncoder) columnList() string {
	var names []string
	for _, c := range r.columns {
		names = append(names, quoteName(c.target.name))
	}
	return strings.Join(names, ", ")
}

// appendAll appends the rows of all messages. Its error is a *sink.RejectedError.
func (r *rowEncoder) appendAll(b []byte, batch []sink.Message, source int64) (_ []byte, err error) {
	r.repaired = nil
	for i := range batch {
		for n, row := range rowsOf(&batch[i]) {
			if b, err = r.appendRow(b, &batch[i], row, source+int64(n)); err != nil {
				return b, &sink.RejectedError{Reason: err, Final: true}
			}
		}
	}
	return b, nil
}

// rowsOf returns the mapped rows of a message, or one empty row if it is not mapped.
func rowsOf(m *sink.Message) []mapping.Row {
	if m.Rows == nil {
		return []mapping.Row{nil}
	}
	return m.Rows
}

func (r *rowEncoder) appendRow(b []byte, m *sink.Message, row mapping.Row, source int64) (_ []byte, err error) {
	for i := range r.columns {
		switch c := &r.columns[i]; {
		case c.cell == noCell:
			b = r.appendStandard(b, c, m, source)
		case !c.strict && c.name == mapping.TimeField && row[c.cell].Kind() == mapping.Null && isTime(c.target.kind):
			b = appendTime(b, m.Time)
		default:
			b, err = r.appendField(b, c, m, &row[c.cell])
		}
		if err != nil {
			return b, err
		}
		b = append(b, '\t')
	}
	b[len(b)-1] = '\n'
	return b, nil
}

// appendStandard appends the value of a standard column, such as time, topic or payload.
func (r *rowEncoder) appendStandard(b []byte, c *column, m *sink.Message, source int64) []byte {
	switch c.from {
	case "time":
		if !m.Time.Equal(r.time) {
			r.time, r.timeText = m.Time, appendTime(r.timeText[:0], m.Time)
		}
		return append(b, r.timeText...)
	case "source":
		return strconv.AppendInt(b, source, 10)
	case "at":
		if m.At == 0 {
			return append(b, copyNull...)
		}
		return strconv.AppendUint(b, uint64(m.At), 10)
	case "topic":
		return appendText(b, c, m.Topic)
	case "client":
		return appendText(b, c, m.Publisher)
	case "qos":
		return append(b, '0'+m.QoS)
	case "retain":
		return strconv.AppendBool(b, m.Retain)
	}
	if c.kind == mapping.Bytes {
		return appendText(b, c, m.Payload)
	}
	text := repairText(c.target.kind, string(m.Payload))
	if text != string(m.Payload) {
		r.repaired = append(r.repaired, m)
	}
	return appendText(b, c, text)
}

// timeRange returns a time column of the table's unique key, and the range of its values in the messages'
// first rows. Every unique key of a partitioned table includes the partitioning column.
func (r *rowEncoder) timeRange(batch []sink.Message) (name string, first, last time.Time, ok bool) {
	i := slices.IndexFunc(r.columns, func(c column) bool { return c.target.inKey && isTime(c.target.kind) })
	if i < 0 {
		return "", first, last, false
	}
	c, times := &r.columns[i], make([]time.Time, len(batch))
	for j := range batch {
		if times[j] = batch[j].Time; c.cell == noCell {
			continue
		}
		cell := batch[j].Rows[0][c.cell] // Copy it, so that a failure is not counted as unreadable.
		if v, _ := cell.AsTimeIn(time.UTC); v.Kind() == mapping.Time {
			times[j] = v.Time()
		} else if c.name != mapping.TimeField {
			return "", first, last, false
		}
	}
	return c.target.name, slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare), true
}

func appendTime(b []byte, t time.Time) []byte {
	return t.UTC().AppendFormat(b, "2006-01-02 15:04:05.000+00")
}

// appendText appends text escaped for COPY, or in hexadecimal if the column is a bytea.
func appendText[T string | []byte](b []byte, c *column, text T) []byte {
	if c.target.kind == "bytea" {
		return hex.AppendEncode(append(b, `\\x`...), []byte(text))
	}
	for i := range len(text) {
		if c := text[i]; c < ' ' || c == '\\' {
			b = append(b, '\\', '0'+c>>6, '0'+c>>3&7, '0'+c&7)
		} else {
			b = append(b, c)
		}
	}
	return b
}
