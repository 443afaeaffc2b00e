package explore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// maxFields and maxFieldName limit the numeric fields that are listed for a message.
	maxFields    = 200
	maxFieldName = 512
	// maxFieldDepth limits the work, because each level of nesting parses its text again.
	maxFieldDepth = 16
)

// eachNumber calls yield for the numbers in a JSON payload with their JSON Pointers (RFC 6901), until it
// returns false. A payload that is a number by itself has the empty pointer. Only containers whose
// pointer is accepted by enter are searched.
func eachNumber(payload []byte, enter func(pointer string) bool, yield func(pointer string, value float64) bool) {
	// Firmware in C often sends the NUL that ends its string. After a single digit, it is more likely binary.
	if text := bytes.TrimRight(payload, "\x00"); len(text) > 1 {
		payload = text
	}
	payload = bytes.TrimPrefix(payload, []byte("\ufeff"))
	if document, ok := toValidJSON(payload); ok {
		walkNumbers(gjson.ParseBytes(document), "", maxFieldDepth, enter, yield)
	} else if n, ok := parseNumber(string(payload)); ok { // such as +5 or 021.5
		yield("", n)
	}
}

// nonFinite matches NaN and infinity as printf and Python write them. It matches strings too, to skip them.
var nonFinite = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[+-]?(?i:nan|inf(?:inity)?)`)

// toValidJSON returns a payload as valid JSON, if possible. It replaces NaN and infinity with null, so that
// one failed sensor does not hide the others.
func toValidJSON(payload []byte) ([]byte, bool) {
	if json.Valid(payload) {
		return payload, true
	}
	if text := bytes.TrimSpace(payload); len(text) == 0 || text[0] != '{' && text[0] != '[' {
		return nil, false
	}
	payload = nonFinite.ReplaceAllFunc(payload, func(token []byte) []byte {
		if token[0] == '"' {
			return token
		}
		return []byte("null")
	})
	return payload, json.Valid(payload)
}

// escapeKey escapes a key as RFC 6901 does, and writes a byte that is not UTF-8 as ~x and two hex digits.
// Keys in another encoding, such as GBK, thus stay distinct, and the dashboard can decode them.
func escapeKey(key string) string {
	key = strings.ReplaceAll(strings.ReplaceAll(key, "~", "~0"), "/", "~1")
	if utf8.ValidString(key) {
		return key
	}
	var out []byte
	for key != "" {
		r, size := utf8.DecodeRuneInString(key)
		if r == utf8.RuneError && size == 1 {
			out = fmt.Appendf(out, "~x%02x", key[0])
		} else {
			out = append(out, key[:size]...)
		}
		key = key[size:]
	}
	return string(out)
}

// walkNumbers is the recursion of eachNumber, at most depth levels deep. It returns false if yield did.
func walkNumbers(v gjson.Result, pointer string, depth int, enter func(string) bool, yield func(string, float64) bool) (more bool) {
	if n, ok := jsonNumber(v); ok {
		return yield(pointer, n)
	}
	if v.Type != gjson.JSON || depth == 0 || !enter(pointer) {
		return true
	}
	array, index := v.IsArray(), 0
	more = true
	v.ForEach(func(key, member gjson.Result) bool {
		name := escapeKey(key.Str)
		if array {
			name = strconv.Itoa(index)
			index++
		}
		if len(pointer)+len(name) < maxFieldName {
			more = walkNumbers(member, pointer+"/"+name, depth-1, enter, yield)
		}
		return more
	})
	return more
}

// jsonNumber converts a JSON number, a boolean, or a numeric string, which many devices send.
func jsonNumber(v gjson.Result) (float64, bool) {
	switch v.Type {
	case gjson.True:
		return 1, true
	case gjson.False:
		return 0, true
	case gjson.Number:
		return parseNumber(v.Raw)
	case gjson.String:
		return parseNumber(v.Str)
	}
	return 0, false
}

// parseNumber accepts finite decimal numbers.
func parseNumber(text string) (float64, bool) {
	text = strings.TrimSpace(text)
	if text == "" || strings.Trim(text, "0123456789+-.eE") != "" {
		return 0, false
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, err == nil && !math.IsInf(n, 0)
}

// addField appends a field unless its name is present: the first value wins, as it does in TopicSeries.
func addField(fields []api.NumericField, name string, value float64) []api.NumericField {
	if slices.ContainsFunc(fields, func(f api.NumericField) bool { return f.Name == name }) {
		return fields
	}
	return append(fields, api.NumericField{Name: name, Value: value})
}

func numericFields(payload []byte) (fields []api.NumericField) {
	eachNumber(payload, func(string) bool { return true }, func(pointer string, value float64) bool {
		fields = addField(fields, pointer, value)
		return len(fields) < maxFields
	})
	return fields
}

func numericField(payload []byte, name string) (value float64, found bool) {
	eachNumber(payload, func(pointer string) bool { return strings.HasPrefix(name, pointer+"/") }, func(pointer string, n float64) bool {
		value, found = n, pointer == name
		return !found
	})
	return value, found
}

const (
	// maxMetricsBytes limits the metrics of one decoded message. Each counts as its name and value plus
	// metricOverhead.
	maxMetricsBytes = 64 << 10
	metricOverhead  = 128
	maxMetricText   = 256
	// birthReadTimeout limits the search of the histories for a birth message.
	birthReadTimeout = 2 * time.Second
)

// birth is a Sparkplug B birth message. At is zero if it comes from a connector, which stores no time.
type birth struct {
	message
	parsed bool
	names  *sparkplug.Birth
}

// metrics returns the birth's metric definitions, or nil if it is unknown, truncated or malformed. An older
// birth must not be used instead, because aliases may have changed.
func (b *birth) metrics() *sparkplug.Birth {
	if b == nil {
		return nil
	}
	if !b.parsed && len(b.Payload) == b.Size {
		b.names, _ = sparkplug.ParseBirth(b.Payload) // nil after an error
	}
	b.parsed = true
	return b.names
}

func (b *birth) precedes(m *message) bool {
	if b.Pos != 0 && m.Pos != 0 {
		return b.Pos < m.Pos
	}
	return !b.At.After(m.At)
}

// birthFinder finds the Sparkplug birth that defines a message's aliases. It is not safe for concurrent use.
type birthFinder struct {
	known []*birth // live and retained
	// lookUp returns the last stored birth before a position, or nil.
	lookUp func(before session.Pos) (*birth, error)
	// stored caches the result of lookUp(storedFor).
	stored    *birth
	storedFor session.Pos
}

func (s *Service) newBirthFinder(ctx context.Context, topic string) (*birthFinder, error) {
	b := &birthFinder{lookUp: func(before session.Pos) (*birth, error) { return s.storedBirth(ctx, topic, before) }}
	retained, err := s.retainedMessage(topic)
	for _, m := range slices.Concat(retained, s.liveMessages(ctx, topic)) {
		b.known = append(b.known, &birth{message: m})
	}
	return b, err
}

// lastBefore returns the last known birth before m, or nil.
func (b *birthFinder) lastBefore(m *message) (last *birth, err error) {
	pos := cmp.Or(m.Pos, math.MaxInt64)
	if pos > b.storedFor || b.stored != nil && b.stored.Pos >= pos {
		if b.stored, err = b.lookUp(pos); err != nil {
			return nil, err
		}
		b.storedFor = pos
	}
	if b.stored != nil && b.stored.precedes(m) {
		last = b.stored
	}
	for _, other := range b.known {
		// A connector's birth is its device's latest, because the connector sends all births through the Raft log.
		if other.precedes(m) && (last == nil || (other.Pos != 0 || !last.At.IsZero()) && last.precedes(&other.message)) {
			last = other
		}
	}
	return last, nil
}

// storedBirth returns the last birth before a position that a history or a connector has stored, or nil.
func (s *Service) storedBirth(ctx context.Context, topic string, before session.Pos) (last *birth, err error) {
	q := fsm.StreamQuery{Streams: s.historyStreams(topic), Topic: topic, Before: fsm.Offset{Pos: before}, Limit: 1}
	if _, err := readBackward(ctx, s.deps.History, q, birthReadTimeout, func(r *fsm.StreamRecord) (bool, error) {
		m, err := decodeRecord(r)
		last = &birth{message: m}
		return false, err
	}); err != nil {
		return nil, err
	}
	for name := range s.deps.Store.Connectors() {
		if err := s.deps.Store.Birth(name, topic, before, func(at session.Pos, payload []byte) {
			if last == nil || last.Pos < at {
				last = &birth{message: message{Payload: slices.Clone(payload), Size: len(payload), Pos: at}}
			}
		}); err != nil {
			return nil, err
		}
	}
	return last, nil
}

// decodeSparkplug returns the metrics of a message, and those that are numbers as fields.
func decodeSparkplug(topic string, m *message, from *birth) (*api.Sparkplug, []api.NumericField) {
	out := &api.Sparkplug{Metrics: []api.SparkplugMetric{}}
	if len(m.Payload) < m.Size {
		out.Error = "the payload is too large to be decoded here"
		return out, nil
	}
	text, err := sparkplug.LenientJSON(topic, m.Payload, from.metrics())
	if err != nil {
		out.Error = err.Error()
		return out, nil
	}
	if from.metrics() != nil {
		out.BirthAt = from.At.UTC()
	}
	doc, size := gjson.Parse(text), 0
	out.Timestamp, out.Seq = timeFromMillis(doc.Get("timestamp")), doc.Get("seq").Raw
	var fields []api.NumericField
	doc.Get("metrics").ForEach(func(_, v gjson.Result) bool {
		if size > maxMetricsBytes {
			out.Omitted++
			return true
		}
		metric := api.SparkplugMetric{
			Name: auth.Shorten(v.Get("name").Str, maxMetricText), Alias: v.Get("alias").Raw, Type: v.Get("type").Str,
			Value: auth.Shorten(v.Get("value").Raw, maxMetricText), Timestamp: timeFromMillis(v.Get("timestamp")),
			Historical: v.Get("historical").Bool(), Unreadable: v.Get(sparkplug.UnreadableKey + ".value").Str,
		}
		out.Metrics, size = append(out.Metrics, metric), size+metricOverhead+len(metric.Name)+len(metric.Value)
		if name, n, ok := metricNumber(v); ok && len(name) <= maxMetricText {
			fields = addField(fields, name, n)
		}
		return true
	})
	return out, fields
}

// metricNumber returns a numeric metric. It rejects historical values, which are older than their message.
func metricNumber(metric gjson.Result) (name string, n float64, ok bool) {
	name = metric.Get("name").Str
	n, ok = parseNumber(metric.Get("number").Raw)
	return name, n, ok && name != "" && !metric.Get("historical").Bool()
}

// metricValue returns the value of the named numeric metric in a Sparkplug payload.
func metricValue(topic string, payload []byte, from *birth, name string) (value float64, found bool) {
	text, err := sparkplug.LenientJSON(topic, payload, from.metrics())
	if err != nil {
		return 0, false
	}
	gjson.Get(text, "metrics").ForEach(func(_, v gjson.Result) bool {
		if v.Get("name").Str == name {
			_, value, found = metricNumber(v)
		}
		return !found
	})
	return value, found
}

// maxJSONMillis is the end of the year 9999 in Unix milliseconds, the latest time that JSON can represent.
const maxJSONMillis = 253_402_300_799_999

func timeFromMillis(millis gjson.Result) time.Time {
	if n := millis.Uint(); n > 0 && n <= maxJSONMillis {
		return time.UnixMilli(int64(n)).UTC()
	}
	return time.Time{}
}
