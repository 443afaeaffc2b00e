package mapping

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// QualityField is the name of the default field that holds the quality code of a Sparkplug metric.
const QualityField = "quality"

// refersTo reports whether the condition or a field contains path.
func (c *Config) refersTo(path string) bool {
	return strings.Contains(c.When, path) ||
		slices.ContainsFunc(c.Columns(), func(f Field) bool { return strings.Contains(f.From+f.Expr, path) })
}

// Warnings describes the parts of c that are unlikely to do what was intended. c may be nil.
func (c *Config) Warnings() []error {
	if c == nil || !c.Sparkplug || c.refersTo("item.quality") || c.refersTo("item.properties.Quality") {
		return nil
	}
	return []error{fault.ConnectorIgnoresQuality.New()}
}

// decodeSparkplug replaces the Sparkplug payload with its JSON form, and resets the step budget.
func (s *scope) decodeSparkplug() *Unreadable {
	text, err := sparkplug.JSON(s.Topic, s.Payload, s.Birth)
	if err != nil {
		return &Unreadable{Field: "sparkplug", Reason: err}
	}
	s.payload, s.doc, s.parsed, s.isJSON = text, documentWithPlaceholders(text), true, true
	s.hasBadMetric = strings.Contains(text, `"`+sparkplug.UnreadableKey+`":{`)
	s.resetSteps()
	return nil
}

// metricError returns the metric's name and the decoder's error, if f refers to a part of the current
// Sparkplug metric that could not be decoded. Otherwise reason is nil.
func (s *scope) metricError(f *field) (name string, reason error) {
	key, _, _ := strings.Cut(f.path, ".")
	if f.expression != nil && f.expression.uses["item"] {
		key = "value"
	} else if f.origin != fromItem {
		return "", nil
	}
	if found := s.item.Get(sparkplug.UnreadableKey).Map()[key]; found.Exists() {
		return cmp.Or(s.item.Get("name").Str, "a metric without a name"), errors.New(found.Str)
	}
	return "", nil
}

// pointTracker adapts the Sparkplug metrics of one message to a time-series sink (see Config.Points).
type pointTracker struct {
	// hasValue is false while every metric is explicitly null and its row has no other value. A null that
	// results from a wrong source in the connector file sets it, so that the sink rejects the message.
	hasValue bool
	last     map[pointKey]lastPoint
}

// pointKey identifies a point by its metric and its timestamp in Unix nanoseconds.
type pointKey struct {
	metric string
	at     int64
}

// lastPoint is the latest value and quality for a pointKey, and the delay that was added to its timestamp.
type lastPoint struct {
	value string
	delay time.Duration
}

// addRow updates hasValue, and delays each further value that a metric has within one millisecond by another
// nanosecond. The values then keep their order, and none overwrites another.
func (p *pointTracker) addRow(row Row, metric gjson.Result, tags []string) {
	value := metric.Get("value").Raw
	p.hasValue = p.hasValue || value != "null" || slices.ContainsFunc(row, func(c Cell) bool {
		return c.Name != TimeField && !slices.Contains(tags, c.Name) && (c.kind != Null || c.problem != nil)
	})
	c := row.Get(TimeField)
	if c == nil || c.kind != Time {
		return // The sink gives each row a distinct time.
	}
	if p.last == nil {
		p.last = map[pointKey]lastPoint{}
	}
	key := pointKey{metric.Get("name").Str, c.Time().UnixNano()}
	value += " " + metric.Get("quality").Raw
	r, seen := p.last[key]
	if seen && r.value != value {
		r.delay++
	}
	p.last[key], c.Value = lastPoint{value, r.delay}, TimeValue(c.Time().Add(r.delay))
}
