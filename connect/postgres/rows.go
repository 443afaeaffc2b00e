package postgres

import (
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/connect/sink"
	"github.com/mqcluster/mqcluster/connect/spec"
)

type column struct {
	name string
	spec.Column
	optional bool   // a table may do without it
	path     string // Path, as gjson takes it
}

// rows writes messages in the text format of COPY. The database converts the values, and says
// which it cannot.
type rows struct {
	columns []column
	source  string
	// json: a column is of a value in the payload; whole: one has all of the payload.
	json, whole bool

	time     time.Time // of the last message, which most share with the next
	timeText []byte
}

const null = `\N`

func newRows(columns []column, source int64) *rows {
	r := &rows{columns: slices.Clone(columns), source: strconv.FormatInt(source, 10)}
	for i, c := range columns {
		var keys []string
		for _, key := range c.Path {
			keys = append(keys, gjson.Escape(key))
		}
		r.columns[i].path = strings.Join(keys, ".")
		r.json, r.whole = r.json || len(keys) > 0, r.whole || c.From == "payload"
	}
	return r
}

func (r *rows) appendAll(b []byte, batch []sink.Message) ([]byte, error) {
	for i := range batch {
		m, document := &batch[i], ""
		switch {
		case !r.json:
		case json.Valid(m.Payload): // unlike gjson's own it bounds the depth
			document = string(m.Payload)
		case !r.whole:
			return b, &sink.Unfit{Reason: "the payload is not JSON, and the table has no column that would keep it"}
		}
		for j := range r.columns {
			b = append(r.appendValue(b, &r.columns[j], m, document), '\t')
		}
		b[len(b)-1] = '\n'
	}
	return b, nil
}

func (r *rows) appendValue(b []byte, c *column, m *sink.Message, document string) []byte {
	switch c.From {
	case "time":
		if !m.Time.Equal(r.time) {
			r.time, r.timeText = m.Time, m.Time.UTC().AppendFormat(r.timeText[:0], "2006-01-02 15:04:05.000+00")
		}
		return append(b, r.timeText...)
	case "source":
		return append(b, r.source...)
	case "at":
		if m.At == 0 {
			return append(b, null...)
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
	case "payload":
		return appendText(b, c, m.Payload)
	}
	if text, ok := c.part(m.Topic, document); ok {
		return appendText(b, c, text)
	}
	return append(b, null...)
}

// part returns the level of the topic or the value in the document that c is of.
func (c *column) part(topic, document string) (text string, ok bool) {
	if c.Level > 0 {
		n := 0
		for level := range strings.SplitSeq(topic, "/") {
			if n++; n == c.Level {
				return level, true
			}
		}
		return "", false
	}
	v := gjson.Get(document, c.path)
	if v.Type == gjson.String && !strings.HasPrefix(c.Type, "json") {
		return v.Str, true
	}
	return v.Raw, v.Type != gjson.Null
}

func appendText[T string | []byte](b []byte, c *column, text T) []byte {
	if c.Type == "bytea" {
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
