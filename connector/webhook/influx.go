package webhook

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
)

// influxEncoder encodes mapped rows as points in InfluxDB's line protocol.
type influxEncoder struct {
	measurement string   // escaped
	tags        []string // sorted, as InfluxDB prefers them
	topicTag    bool     // the only tag is the MQTT topic, not a mapped field
	// integers holds the fields of type int. Any other number is written as a float, because the first point
	// fixes the type of a field, and a sensor that sends 21 may send 21.5 next.
	integers map[string]bool
	unqueued atomic.Int64

	escapeKey, escapeString *strings.Replacer
	// badBackslash matches a backslash that InfluxDB would read as an escape, however it is written.
	badBackslash *regexp.Regexp
}

func newInfluxEncoder(s *spec.Spec) *influxEncoder {
	in := s.Webhook.Influx
	p := &influxEncoder{
		measurement: strings.NewReplacer(",", `\,`, " ", `\ `).Replace(cmp.Or(in.Measurement, s.Name)),
		tags:        slices.Sorted(slices.Values(in.Tags)),
		integers:    map[string]bool{},
		// The protocol has no escape for a line break, which would begin another point.
		escapeKey:    strings.NewReplacer(",", `\,`, " ", `\ `, "=", `\=`, "\n", `\n`, "\r", `\r`),
		escapeString: strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\\n`, "\r", `\\r`),
		badBackslash: regexp.MustCompile(`\\([, =]|$)`),
	}
	if len(p.tags) == 0 {
		p.tags, p.topicTag = []string{spec.TopicTag}, !slices.Contains(s.FieldNames(), spec.TopicTag)
	}
	for _, f := range s.Mapping().Columns() {
		p.integers[f.Name] = f.Type == mapping.Int
	}
	return p
}

// influxField is a field of a point, with its name and value already encoded for line protocol.
type influxField struct{ name, value string }

// valueKey identifies one value in InfluxDB. A later write with the same key overwrites it.
type valueKey struct {
	series, field string
	at            int64
}

// appendLines appends a line for each row of m that has a value. It returns an error if no row has one.
func (p *influxEncoder) appendLines(b []byte, m *sink.Message) ([]byte, error) {
	before, taken := len(b), map[valueKey]string{}
	for i, row := range m.Rows {
		fields, err := p.encodeFields(row)
		if err != nil {
			return nil, err
		} else if len(fields) == 0 {
			continue
		}
		series, err := p.seriesKey(m, row)
		if err != nil {
			return nil, err
		}
		at := row.Time(p.defaultTime(m, i))
		if !time.Unix(0, at.UnixNano()).Equal(at) {
			return nil, fmt.Errorf("the time %s is outside the years 1678 to 2261, which InfluxDB can store", at.UTC().Format(time.RFC3339))
		}
		separator := ' '
		b = append(b, series...)
		for _, f := range fields {
			s := valueKey{series, f.name, at.UnixNano()}
			if earlier, is := taken[s]; is && earlier != f.value {
				return nil, fmt.Errorf("two rows have the same tags and time, so one %s would overwrite the other: add the field that distinguishes them to influx.tags", f.name)
			}
			taken[s], b, separator = f.value, fmt.Appendf(b, "%c%s=%s", separator, f.name, f.value), ','
		}
		b = fmt.Appendf(b, " %d\n", at.UnixNano())
	}
	if len(b) > before {
		return b, nil
	}
	for _, row := range m.Rows {
		for i := range row {
			if problem := row[i].Problem(); problem != nil {
				return nil, fmt.Errorf("no field has a value for InfluxDB: %w", problem)
			}
		}
	}
	return nil, errors.New("no field has a value for InfluxDB")
}

// defaultTime returns the timestamp for a row that has none. Points with the same series and time overwrite
// each other, and cluster time counts milliseconds. So the lower digits come from the Raft log position and
// the row number, which also makes a redelivery overwrite its first copy.
func (p *influxEncoder) defaultTime(m *sink.Message, row int) time.Time {
	const (
		perEntry = 10_000
		perRow   = 1009 // a prime, so that the rows of a message get distinct times
	)
	n := int64(m.At.Index()%100)*perEntry + int64(m.At.Item()) + int64(row)*perRow
	if m.At == 0 {
		n = p.unqueued.Add(1)
	}
	return m.Time.Truncate(time.Millisecond).Add(time.Duration(n) % time.Millisecond)
}

// seriesKey returns the start of a row's line: the measurement and the tags.
func (p *influxEncoder) seriesKey(m *sink.Message, row mapping.Row) (string, error) {
	series := []byte(p.measurement)
	for _, name := range p.tags {
		text := m.Topic
		if !p.topicTag {
			// An unreadable tag is an error, because without it the point would join another series.
			c := row.Get(name)
			v, _ := c.As(mapping.String)
			if problem := c.Problem(); problem != nil {
				return "", fmt.Errorf("the tag %w", problem)
			}
			text = v.Text()
		}
		if p.badBackslash.MatchString(text) {
			return "", fmt.Errorf("the tag %s is %.80q: line protocol does not allow a backslash at the end, or before a comma, a space or =", name, text)
		}
		if text != "" {
			series = fmt.Appendf(series, ",%s=%s", p.escapeKey.Replace(name), p.escapeKey.Replace(text))
		}
	}
	return string(series), nil
}

func (p *influxEncoder) encodeFields(row mapping.Row) (all []influxField, err error) {
	for i := range row {
		c := &row[i]
		if c.Name == mapping.TimeField || slices.Contains(p.tags, c.Name) {
			continue
		}
		value, err := p.encodeValue(c)
		if err != nil {
			return nil, err
		}
		if value != "" {
			all = append(all, influxField{p.escapeKey.Replace(c.Name), value})
		}
	}
	return all, nil
}

// encodeValue returns a cell as a field value in line protocol, or "" if it is to be omitted.
func (p *influxEncoder) encodeValue(c *mapping.Cell) (string, error) {
	switch kind := c.Kind(); {
	case kind == mapping.Null:
		return "", nil
	case kind == mapping.Bool:
		return c.Text(), nil
	case kind == mapping.Int && p.integers[c.Name]:
		return c.Text() + "i", nil
	case kind == mapping.Int, kind == mapping.Float, kind == mapping.Decimal:
		v, err := c.As(mapping.Float)
		if v.Kind() == mapping.Null {
			return "", err
		}
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return "", nil // The field allows it, or Message.CheckFinite would have failed.
		}
		return strconv.FormatFloat(v.Float(), 'g', -1, 64), nil
	case kind == mapping.Bytes:
		return `"` + base64.StdEncoding.EncodeToString([]byte(c.Text())) + `"`, nil
	}
	return `"` + p.escapeString.Replace(c.Text()) + `"`, nil
}
