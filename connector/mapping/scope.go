package mapping

import (
	"errors"

	"github.com/expr-lang/expr/vm"
	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// scope is the working state for mapping one message: its parsed payload, current item and step budget.
type scope struct {
	Input
	prefixLen      int // bytes of the topic that the levels in fields skip
	payload        string
	doc            document
	parsed, isJSON bool

	item, key    gjson.Result
	index        int
	points       pointTracker
	hasBadMetric bool // a Sparkplug metric has an unreadable value

	// State for evaluating expressions.
	machine   *vm.VM
	variables *variables
	decodeErr error // why the payload could not be decoded into variables
	stepsLeft int   // negative if the budget is exceeded
}

// fillCell reads and converts the value of c's field. It returns an error if the message must be rejected.
func (s *scope) fillCell(c *Cell) error {
	f := c.field
	v, text, err := s.readField(f)
	if err == nil && v.kind == Null && s.hasBadMetric {
		text, err = s.metricError(f)
	}
	if errors.Is(err, ErrNotJSON) && !f.required {
		// Either another field keeps the whole payload, or the Mapper rejects the message.
		c.problem = newUnreadable(c.Name, text, err)
		return nil
	}
	if err != nil {
		return c.recordProblem(text, err)
	}
	if v.kind == Null && f.required {
		return c.recordProblem("", errMissing)
	}
	how := f.converter
	if f.name == TimeField {
		how.arrival = s.Received
	}
	if c.Value, err = how.convert(v, f.wantKind); err != nil {
		c.Value = Value{}
		return c.recordProblem(v.Text(), err)
	}
	if f.origin == fromPayload && f.path == "" && f.wantKind == Null {
		c.payload = s.payload
	}
	return nil
}

// readField returns the unconverted value of a field, or an error and the text that caused it.
func (s *scope) readField(f *field) (v Value, text string, err error) {
	switch {
	case f.expression != nil:
		if v, err = s.evaluate(f.expression); err == nil || isNilOperand(err) {
			return v, "", nil
		}
		return v, s.errorExample(f.expression), err
	case f.origin == fromPayload && f.path == "":
		return s.wholePayload(f), "", nil
	case f.origin != fromPayload && f.origin != fromItem:
		return s.readAttribute(&f.source), "", nil
	}
	found, err := s.findJSON(&f.source)
	if err != nil {
		return v, s.payload, err
	}
	if v, err = s.doc.typedValue(found); err != nil {
		return v, ReplaceTokens(found.Raw, fromPlaceholder), err
	}
	return v, found.Raw, nil
}

// errorExample returns the input to quote when e fails: the current item if e uses it, or else the payload.
func (s *scope) errorExample(e *expression) string {
	if e.isPerItem() {
		return ReplaceTokens(s.item.Raw, fromPlaceholder)
	}
	return s.payload
}

// wholePayload returns the entire payload as a JSON value if possible, or else as text or bytes. It always
// returns bytes if the field's type is bytes, string or json.
func (s *scope) wholePayload(f *field) Value {
	raw := Value{kind: Bytes, s: s.payload}
	if f.wantKind == Bytes || f.wantKind == String || f.wantKind == JSON {
		return raw
	}
	// A bare 1.234 follows the device's own decimal separator, unlike a number inside a JSON document.
	if found, err := s.findJSON(&f.source); err == nil && (found.Type != gjson.Number || f.decimal != ',') {
		if v, err := s.doc.typedValue(found); err == nil {
			return v
		}
	}
	if v, err := textValue(s.payload); err == nil {
		return v
	}
	return raw
}

// findJSON returns the JSON value at a path in the payload or the current item. It parses the payload once.
func (s *scope) findJSON(from *source) (gjson.Result, error) {
	if from.origin == fromItem && from.path == "" {
		return s.item, nil
	} else if from.origin == fromItem {
		return getPath(s.item.Raw, from.path), nil
	}
	if !s.parsed {
		s.doc, s.isJSON = parseDocument(s.payload)
		s.parsed = true
	}
	switch {
	case !s.isJSON:
		return gjson.Result{}, ErrNotJSON
	case from.path == "":
		return gjson.Parse(s.doc.text), nil
	}
	return getPath(s.doc.text, from.path), nil
}

// getPath is gjson.Get for objects and arrays only: gjson would take a brace in a string for an object.
func getPath(text, path string) gjson.Result {
	if text == "" || text[0] != '{' && text[0] != '[' {
		return gjson.Result{}
	}
	return gjson.Get(text, path)
}

// readAttribute returns a value from outside the payload, such as a topic level, the QoS or a property.
func (s *scope) readAttribute(from *source) Value {
	text, ok := "", false
	switch from.origin {
	case fromTopic:
		if text, ok = s.Topic, true; from.level != 0 {
			text, ok = topicLevel(s.Topic[s.prefixLen:], from.level)
		}
	case fromIndex:
		return IntValue(int64(s.index))
	case fromKey:
		if s.key.Type == gjson.String {
			return Value{kind: Bytes, s: s.key.Str} // The conversion checks its encoding.
		}
	case fromClient:
		text, ok = s.Publisher, true
	case fromQoS:
		return IntValue(int64(s.QoS))
	case fromRetain:
		return BoolValue(s.Retain)
	case fromReceived:
		return TimeValue(s.Received.UTC())
	case fromProperty:
		for key, value := range codec.UserProperties(s.Properties) {
			if string(key) == from.path {
				return StringValue(string(value))
			}
		}
	case fromContentType:
		text = codec.ContentType(s.Properties)
	case fromResponseTopic:
		text = codec.ResponseTopic(s.Properties)
	case fromCorrelationData:
		if data := codec.CorrelationData(s.Properties); data != nil {
			return BytesValue(data)
		}
	default:
	}
	if !ok && text == "" {
		return Value{}
	}
	return StringValue(text)
}
