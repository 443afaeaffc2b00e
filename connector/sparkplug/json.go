package sparkplug

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
)

// writer builds the JSON form of a Sparkplug payload.
type writer struct {
	b         []byte
	birth     *Birth
	timestamp uint64 // of the payload
	lenient   bool   // tolerate unknown aliases and integer types
}

// JSON converts a birth or data payload to JSON, except that a float may be a bare NaN, Infinity or
// -Infinity. See docs/guides/mapping.md. birth is the last birth message before the payload, or nil.
func JSON(topic string, payload []byte, birth *Birth) (string, error) {
	return payloadToJSON(topic, payload, writer{birth: birth})
}

func payloadToJSON(topic string, payload []byte, w writer) (string, error) {
	if BirthTopic(topic) == topic {
		w.birth = nil // A birth message has its own names and types.
	}
	w.b = append(make([]byte, 0, 8*len(payload)), '{')
	err := eachField(payload, func(f field) error {
		switch {
		case f.number == payloadUUID && string(f.bytes) == "SPBV1.0_COMPRESSED":
			return errors.New("the payload is compressed: turn compression off at the edge node")
		case f.number != payloadTimestamp && f.number != payloadSeq:
		case f.wire != protowire.VarintType:
			return errMalformed
		case f.number == payloadTimestamp:
			w.timestamp = f.n
			w.writeUintField("timestamp", f.n)
		default:
			w.writeUintField("seq", f.n)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	w.writeKey("metrics")
	w.b = append(w.b, '[')
	if err := w.writeMetrics(payload, &metric{timestamp: w.timestamp}, maxDepth); err != nil {
		return "", err
	}
	return string(append(w.b, "]}"...)), nil
}

// writeMetrics writes the metrics of a payload or template. A template's members are flattened into separate
// metrics, and inherit its name as a prefix, its flags and, by default, its timestamp and quality.
func (w *writer) writeMetrics(message []byte, parent *metric, depth int) error {
	return eachMetric(message, func(m metric) error {
		if err := w.birth.resolve(&m, parent.name); err != nil && !(w.lenient && m.hasAlias) {
			return err
		}
		if m.historical, m.transient = m.historical || parent.historical, m.transient || parent.transient; m.timestamp == 0 {
			m.timestamp = parent.timestamp
		}
		m.quality = parent.quality
		switch {
		case len(w.b) > maxSize:
			return errTooLarge
		case m.variant != templateValue:
			if err := w.writeMetric(&m); err != nil {
				return fmt.Errorf("metric %.80q: %w", m.name, err)
			}
			return nil
		case isDefinition(m.bytes):
			return nil
		case depth == 0:
			return errTooDeep
		case len(m.name) > 1024:
			return errors.New("a template name is longer than 1024 bytes")
		}
		m.name += "/"
		_, _ = new(writer).writeProperties(&m) // Only the quality is needed, so other faults do not matter.
		return w.writeMetrics(m.bytes, &m, depth-1)
	})
}

func (w *writer) writeMetric(m *metric) error {
	w.writeComma()
	w.b = append(w.b, '{')
	w.writeKey("name")
	w.writeString(m.name)
	if m.hasAlias {
		w.writeUintField("alias", m.alias)
	}
	if m.timestamp != 0 {
		w.writeUintField("timestamp", m.timestamp)
	}
	if name := m.kind.name(); name != "" {
		w.writeKey("type")
		w.writeString(name)
	}
	w.writeKey("value")
	start := len(w.b)
	reason, err := w.writeValueOrNull(m.value, m.kind)
	if err != nil {
		return err
	}
	value := string(w.b[start:])
	w.writeNumberAndText(value)
	w.writeKey("historical")
	w.b = strconv.AppendBool(w.b, m.historical)
	w.writeKey("transient")
	w.b = strconv.AppendBool(w.b, m.transient)
	var propertyErr error
	if m.properties != nil {
		w.writeKey("properties")
		if propertyErr, err = w.writeProperties(m); err != nil {
			return err
		}
	}
	if m.quality == "" && value != "null" {
		m.quality = strconv.Itoa(QualityGood)
	}
	w.writeKey("quality")
	w.b = append(w.b, cmp.Or(m.quality, "null")...)
	w.writeErrors(m, reason, propertyErr)
	w.b = append(w.b, '}')
	return nil
}

// QualityGood is the quality code of a value that has no property Quality, even if its birth had another.
// Sparkplug 3.0 requires the property whenever the quality is not good.
const QualityGood = 192

// UnreadableKey is the key of a JSON object in a metric, which maps each of its unreadable keys to the reason.
const UnreadableKey = "unreadable"

// writeErrors writes the metric's object "unreadable" if its value or a property could not be decoded.
func (w *writer) writeErrors(m *metric, valueErr, propertyErr error) {
	if valueErr == nil && propertyErr == nil {
		return
	}
	add := func(key string, reason error) {
		if reason != nil {
			w.writeKey(key)
			w.writeString(reason.Error())
		}
	}
	w.writeKey(UnreadableKey)
	w.b = append(w.b, '{')
	if add("value", valueErr); m.variant == intValue || m.variant == longValue {
		add("number", valueErr)
	} else {
		add("text", valueErr)
	}
	if add("properties", propertyErr); m.quality == "null" {
		add("quality", propertyErr)
	}
	w.b = append(w.b, '}')
}

// writeNumberAndText repeats a JSON value under the key "number" or "text", for tables with typed columns.
func (w *writer) writeNumberAndText(value string) {
	add := func(key, value string) {
		w.writeKey(key)
		w.b = append(w.b, value...)
	}
	switch value[0] {
	case 'n':
	case 't':
		add("number", "1")
	case 'f':
		add("number", "0")
	case '"', '[':
		add("text", value)
	default:
		add("number", value)
		// Also write it as text if a float would round it.
		if n, err := strconv.ParseInt(value, 10, 64); errors.Is(err, strconv.ErrRange) || n > 1<<53 || n < -1<<53 {
			add("text", value)
		}
	}
}

// writeProperties writes the PropertySet of m as an object, with null for a nested set or an unreadable value.
// It sets m.quality. reason explains the first unreadable value, and err is fatal for the payload.
func (w *writer) writeProperties(m *metric) (reason, err error) {
	var keys []string
	var values [][]byte
	err = eachField(m.properties, func(f field) error {
		if f.number == 1 {
			keys = append(keys, string(f.bytes))
		} else if f.number == 2 {
			values = append(values, f.bytes)
		}
		return nil
	})
	if err != nil || len(keys) != len(values) {
		return nil, errMalformed
	}
	w.b = append(w.b, '{')
	for i, key := range keys {
		v, kind, null := value{variant: noValue}, unknownType, false
		err := eachField(values[i], func(f field) error {
			if null = null || f.number == 2 && f.n != 0; f.number == 1 {
				kind = dataType(f.n)
			}
			return v.setIfVariant(f, 3, stringValue)
		})
		if w.writeKey(key); null {
			v.variant = noValue
		}
		start := len(w.b)
		bad, failed := w.writeValueOrNull(v, kind)
		if err := errors.Join(err, failed); err != nil {
			return nil, err
		}
		if reason = cmp.Or(reason, bad); key == "Quality" {
			m.quality = string(w.b[start:])
		}
	}
	w.b = append(w.b, '}')
	return reason, nil
}

// writeComma writes the comma before an element or a key, unless it is the first.
func (w *writer) writeComma() {
	if last := w.b[len(w.b)-1]; last != '{' && last != '[' {
		w.b = append(w.b, ',')
	}
}

func (w *writer) writeKey(name string) {
	w.writeComma()
	w.writeString(name)
	w.b = append(w.b, ':')
}

func (w *writer) writeUintField(key string, n uint64) {
	w.writeKey(key)
	w.b = strconv.AppendUint(w.b, n, 10)
}

// writeString writes a JSON string. Unlike encoding/json it keeps invalid UTF-8, so the reader can detect it.
func (w *writer) writeString(text string) {
	w.b = append(w.b, '"')
	for i := range len(text) {
		if c := text[i]; c < ' ' || c == '"' || c == '\\' {
			w.b = fmt.Appendf(w.b, `\u%04x`, c)
		} else {
			w.b = append(w.b, c)
		}
	}
	w.b = append(w.b, '"')
}

// LenientJSON is a lenient form of JSON for display, where a partial result is better than an error. A metric
// with an unknown alias gets an empty name, and an integer of unknown sign is marked unreadable.
func LenientJSON(topic string, payload []byte, birth *Birth) (string, error) {
	return payloadToJSON(topic, payload, writer{birth: birth, lenient: true})
}
