package mapping

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

// Config is the section "map" of a connector file. Its JSON is stored in the Raft log.
type Config struct {
	// When is an expression that selects messages, or single rows if it uses item, index or key.
	When string `yaml:"when,omitempty" json:"when,omitempty"`
	// Sparkplug decodes payloads as Sparkplug B. Each metric is then an item, and yields a row.
	Sparkplug bool `yaml:"sparkplug,omitempty" json:"sparkplug,omitempty"`
	// Each is the path of an array or object in the payload. Each of its items yields a row.
	Each   string `yaml:"each,omitempty" json:"each,omitempty"`
	Fields Fields `yaml:"fields,omitempty" json:"fields,omitempty"`

	// KeepsPayload is for a sink that stores the payload beside the fields. A payload that is not JSON is then
	// not rejected, but yields a row whose cells have the Problem ErrNotJSON.
	KeepsPayload bool `yaml:"-" json:"-"`
	// Points is for a sink that stores no nulls and only one value per timestamp, such as InfluxDB. Tags names
	// the fields that it does not store as values. Both matter only with Sparkplug.
	Points bool     `yaml:"-" json:"-"`
	Tags   []string `yaml:"-" json:"-"`
	// Prefixed has the filters under which Sparkplug topics are decoded even if they have a prefix, such as a tenant's.
	Prefixed []string `yaml:"-" json:"-"`
}

// Fields lists the fields of a row. In YAML it is a map by name, whose order is preserved.
type Fields []Field

// Field configures one value of a row: its source (From) or expression (Expr), its type and its notation.
type Field struct {
	Name string `yaml:"-" json:"name"`
	From string `yaml:"from,omitempty" json:"from,omitempty"`
	Expr string `yaml:"expr,omitempty" json:"expr,omitempty"`
	// Type is Null if the value keeps the type that it has in the message.
	Type    Kind   `yaml:"type,omitempty" json:"type,omitempty"`
	Decimal string `yaml:"decimal,omitempty" json:"decimal,omitempty"`
	Unit    string `yaml:"unit,omitempty" json:"unit,omitempty"`
	Format  string `yaml:"format,omitempty" json:"format,omitempty"`
	Zone    string `yaml:"zone,omitempty" json:"zone,omitempty"`
	// Required says which values reject their message: true for missing and unreadable ones, and false for none.
	// Nil rejects only unreadable ones, but means true for a TimeField that the connector file defines.
	Required *bool `yaml:"required,omitempty" json:"required,omitempty"`
}

// Columns returns the fields of a row in order, with each Type inferred, or Null if it depends on the
// message. Sparkplug has default fields. The result is empty if c is nil or only filters messages.
func (c *Config) Columns() []Field {
	if c == nil {
		return nil
	}
	all := slices.Clone(c.Fields)
	if c.Sparkplug && len(all) == 0 {
		return []Field{
			{Name: TimeField, From: "item.timestamp", Type: Time},
			{Name: "group_id", From: "topic.2", Type: String},
			{Name: "edge_node", From: "topic.4", Type: String},
			{Name: "device", From: "topic.5", Type: String},
			{Name: "metric", From: "item.name", Type: String},
			{Name: "value", From: "item.number", Type: Float},
			{Name: "text", From: "item.text", Type: String},
			{Name: QualityField, From: "item.quality", Type: Int},
		}
	}
	for i, f := range all {
		switch s, _ := parseSource(f.From); { // Compile reports the error.
		case f.Type != Null:
		case f.Name == TimeField || f.Unit+f.Format+f.Zone != "":
			all[i].Type = Time
		case f.Decimal != "":
			all[i].Type = Float
		default:
			all[i].Type = s.kind
		}
	}
	return all
}

// IsMultiRow reports whether one message can yield more than one row. c may be nil.
func (c *Config) IsMultiRow() bool { return c != nil && (c.Each != "" || c.Sparkplug) }

// UnmarshalYAML reads a YAML map from field names to their definitions, in order.
func (all *Fields) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: map.fields must map names to their sources, such as temperature: payload.t float", n.Line)
	}
	for pair := range slices.Chunk(n.Content, 2) {
		f := Field{Name: pair[0].Value}
		if err := f.decodeYAML(pair[1]); err != nil {
			return fmt.Errorf("line %d: %w", pair[0].Line, fault.MapFieldInvalid.New(f.Name, err))
		}
		*all = append(*all, f)
	}
	return nil
}

func (f *Field) decodeYAML(n *yaml.Node) error {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Kind == yaml.ScalarNode {
		return f.parseShortForm(n.Value)
	}
	const keys = "from, expr, type, decimal, unit, format, zone, required"
	if n.Kind != yaml.MappingNode {
		return errors.New("specify a source such as payload.t, or a map with the keys " + keys)
	}
	for pair := range slices.Chunk(n.Content, 2) {
		// Decode does not pass on the decoder's check for unknown keys.
		if key := pair[0].Value; !slices.Contains(strings.Split(keys, ", "), key) {
			return fmt.Errorf("unknown key %.40q: the valid keys are %s; inside { }, a value that contains a comma must be quoted", key, keys)
		}
	}
	return n.Decode(f)
}

// parseShortForm parses a field that is written as the string "SOURCE" or "SOURCE TYPE".
func (f *Field) parseShortForm(text string) error {
	f.From = strings.TrimSpace(text)
	quoted := strings.LastIndexAny(f.From, "])") + 1
	blank := strings.IndexByte(f.From[quoted:], ' ')
	if blank < 0 {
		return nil
	}
	kind := strings.TrimSpace(f.From[quoted+blank:])
	f.From = f.From[:quoted+blank]
	if err := f.Type.UnmarshalText([]byte(kind)); err != nil {
		return fmt.Errorf(`%w; write a key that contains a space as payload["Motor Speed"]`, err)
	}
	return nil
}

// MarshalYAML writes the fields as a YAML map by name, in order.
func (all Fields) MarshalYAML() (any, error) {
	n := &yaml.Node{Kind: yaml.MappingNode}
	for _, f := range all {
		var name, value yaml.Node
		if err := errors.Join(name.Encode(f.Name), value.Encode(f)); err != nil {
			return nil, err
		}
		n.Content = append(n.Content, &name, &value)
	}
	return n, nil
}

const (
	maxFields  = 1000
	maxNameLen = 255
)

// field is a compiled Field: where its value comes from, and how it is converted.
type field struct {
	name string
	source
	converter
	expression *expression // replaces source if it is set
	wantKind   Kind
	// required rejects a message whose value is missing. optional accepts one whose value is unreadable.
	required, optional bool
	// perItem is false if all rows of a message have the same value.
	perItem bool
}

// Compile validates a Config and returns its Mapper. Errors are worded for the author of the connector file.
func Compile(c *Config) (*Mapper, error) {
	m, columns := &Mapper{keepsPayload: c.KeepsPayload, sparkplug: c.Sparkplug, points: c.Sparkplug && c.Points, tags: c.Tags}, c.Columns()
	switch {
	case len(columns) > maxFields:
		return nil, fmt.Errorf("map.fields has more than %d fields", maxFields)
	case len(columns) == 0 && (c.When == "" || c.Each != ""):
		return nil, fault.MapFieldsMissing.New()
	}
	m.prefixed, m.hasDefaultFields = c.Prefixed, c.Sparkplug && len(c.Fields) == 0
	m.skipsTransient = c.Sparkplug && !c.refersTo("item.transient")
	if err := m.compileEachAndWhen(c); err != nil {
		return nil, err
	}
	for _, column := range columns {
		f, err := m.compileField(column)
		if err != nil {
			return nil, fault.MapFieldInvalid.New(column.Name, err)
		}
		m.fields = append(m.fields, f)
		m.keepsPayload = m.keepsPayload || f.origin == fromPayload && f.path == "" && slices.Contains([]Kind{Null, String, Bytes}, f.wantKind)
	}
	return m, nil
}

// compileEachAndWhen compiles the keys each, sparkplug and when, which select the rows of a message.
func (m *Mapper) compileEachAndWhen(c *Config) (err error) {
	switch {
	case c.Sparkplug && c.Each != "":
		return fault.MapEachSparkplug.New()
	case c.Sparkplug:
		m.each = &source{origin: fromPayload, path: "metrics"}
	case c.Each != "":
		each, err := parseSource(c.Each)
		if err != nil {
			return fault.MapEachInvalid.New(err)
		}
		if m.each = &each; each.origin != fromPayload {
			return fault.MapEachNotPayload.New()
		}
	}
	if c.When == "" {
		return nil
	}
	if m.when, err = compileExpression(c.When, true); err == nil && m.when.isPerItem() && m.each == nil {
		err = errNoEach
	}
	if err != nil {
		return fault.MapWhenInvalid.New(err)
	}
	return nil
}

var errNoEach = fault.MapEachMissing.New()

func (m *Mapper) compileField(c Field) (f field, err error) {
	f = field{name: c.Name, wantKind: c.Type, required: c.Name == TimeField && !m.hasDefaultFields}
	if c.Required != nil {
		f.required, f.optional = *c.Required, !*c.Required
	}
	switch {
	case c.Name == "" || len(c.Name) > maxNameLen || strings.ContainsFunc(c.Name, unicode.IsControl):
		return f, fault.MapNameInvalid.New(maxNameLen)
	case slices.ContainsFunc(m.fields, func(other field) bool { return other.name == c.Name }):
		return f, errors.New("the name is used twice")
	case (c.From == "") == (c.Expr == ""):
		return f, errors.New("the field requires either from (such as payload.t) or expr")
	case c.Expr != "":
		f.expression, err = compileExpression(c.Expr, false)
	default:
		f.source, err = parseSource(c.From)
	}
	if err != nil {
		return f, err
	}
	f.perItem = f.origin == fromItem || f.origin == fromIndex || f.origin == fromKey || f.expression != nil && f.expression.isPerItem()
	if f.perItem && m.each == nil {
		return f, errNoEach
	}
	f.converter, err = newConverter(c)
	if m.sparkplug && f.path == "timestamp" && c.Unit+c.Format == "" {
		f.unit, f.assumedUnit = time.Millisecond, true
	}
	return f, err
}

func newConverter(c Field) (how converter, err error) {
	how.format = c.Format
	how.unit = map[string]time.Duration{"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "µs": time.Microsecond, "ns": time.Nanosecond}[c.Unit]
	switch {
	case c.Decimal != "" && c.Decimal != "." && c.Decimal != ",":
		return how, errors.New(`decimal must be "," or ".", in quotes`)
	case c.Unit != "" && how.unit == 0:
		return how, errors.New("unit must be an epoch time unit: s, ms, us or ns")
	case c.Unit != "" && c.Format != "":
		return how, fault.MapUnitAndFormat.New()
	case c.Format+c.Zone != "" && c.Type != Time && c.Type != JSON:
		return how, fault.MapNotTime.New()
	}
	if c.Decimal != "" {
		how.decimal = c.Decimal[0]
	}
	if c.Format != "" {
		if err := checkFormat(c.Format); err != nil {
			return how, err
		}
		if c.Zone == "" && !hasOffset(c.Format) {
			return how, fault.MapZoneMissing.New()
		}
	}
	if c.Zone != "" {
		how.zone, err = moment.LoadZone(c.Zone)
	}
	return how, err
}
