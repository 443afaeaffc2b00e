// Package mapping converts an MQTT message to rows of named, typed values, as the section "map" of a
// connector file specifies. It does no I/O, and never guesses: an ambiguous value is unreadable.
package mapping

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Limits on the rows of one message: their number, and their size in memory in bytes.
const (
	MaxRows = 30_000
	MaxSize = 32 << 20
	// cellSize is the approximate size of a Cell in memory, without its text.
	cellSize = 96
)

// Mapper converts messages to rows according to a compiled Config. It is safe for concurrent use.
type Mapper struct {
	when           *expression
	each           *source
	fields         []field
	sparkplug      bool
	skipsTransient bool
	keepsPayload   bool
	points         bool
	tags           []string
	prefixed       []string
	// hasDefaultFields means that the fields are Sparkplug's, whose topic levels count from the end of any prefix.
	hasDefaultFields bool
}

// Input is a message to map, with the time at which the cluster received it.
type Input struct {
	*session.Message
	Received time.Time
	// Birth is the last Sparkplug birth message that precedes this data message, or nil.
	Birth *sparkplug.Birth
}

// Output is the result of mapping a message. The same Input always yields the same Output.
type Output struct {
	// Rows are nil if the Config has no fields.
	Rows []Row
	// Filtered means that the message was filtered out, so there is nothing to write.
	Filtered bool
	// Size is the approximate size of the rows in memory, in bytes.
	Size int
	// Transient is the number of Sparkplug metrics that have no row because they are transient.
	Transient int
}

// Map returns the rows of a message, or the reason why it is rejected.
func (m *Mapper) Map(in Input) (out Output, rejected *Unreadable) {
	s := &scope{Input: in, payload: string(in.Payload)}
	// Evaluate the condition first if possible, so that an excluded message need not be decodable.
	early := m.when != nil && !m.when.isPerItem() && (!m.sparkplug || !m.when.uses["payload"])
	pass := true
	if m.sparkplug {
		prefix, _, _ := topics.CutSparkplug(in.Topic)
		matches := func(filter string) bool { return topics.Match(filter, in.Topic) }
		if pass = sparkplug.HasMetrics(in.Topic) && (prefix == "" || slices.ContainsFunc(m.prefixed, matches)); m.hasDefaultFields {
			s.prefixLen = len(prefix)
		}
	}
	if s.resetSteps(); pass && early {
		pass, rejected = s.evalCondition(m.when)
	}
	if pass && m.sparkplug {
		if rejected = s.decodeSparkplug(); rejected == nil && m.when != nil && !early && !m.when.isPerItem() {
			pass, rejected = s.evalCondition(m.when)
		}
	}
	switch {
	case rejected != nil, !pass:
	case len(m.fields) == 0:
		return out, nil
	case m.each == nil:
		rejected = m.addRow(&out, s)
	default:
		rejected = m.addItemRows(&out, s)
	}
	if rejected != nil {
		return Output{}, rejected
	}
	if m.points && !s.points.hasValue {
		out = Output{Transient: out.Transient}
	}
	out.Filtered = len(out.Rows) == 0
	return out, nil
}

// resetSteps sets the budget of evaluation steps for the message, which grows with its payload.
func (s *scope) resetSteps() { s.stepsLeft = baseSteps + stepsPerByte*len(s.payload) }

func (s *scope) evalCondition(when *expression) (bool, *Unreadable) {
	v, err := s.evaluate(when)
	if err == nil && v.kind != Bool && v.kind != Null {
		err = errNotCondition
	}
	if err != nil {
		return false, newUnreadable("when", s.errorExample(when), err)
	}
	return v.Bool(), nil
}

// addItemRows adds a row for each item of map.each, or each Sparkplug metric, that passes the condition.
func (m *Mapper) addItemRows(out *Output, s *scope) (rejected *Unreadable) {
	items, err := s.findJSON(m.each)
	switch {
	case err != nil:
		return newUnreadable("payload", s.payload, err)
	case items.Type != gjson.JSON:
		return newUnreadable("each", s.payload, fault.ValueNotIterable.New())
	}
	items.ForEach(func(key, item gjson.Result) bool {
		pass := true
		if s.key, s.item = key, item; m.skipsTransient && item.Get("transient").Bool() {
			pass = false
			out.Transient++
		} else if m.when != nil && m.when.isPerItem() {
			pass, rejected = s.evalCondition(m.when)
		}
		if pass && len(out.Rows) == MaxRows {
			rejected = newUnreadable("each", items.Raw, fmt.Errorf("more than %d rows", MaxRows))
		} else if pass {
			rejected = m.addRow(out, s)
		}
		s.index++
		return rejected == nil
	})
	return rejected
}

func (m *Mapper) addRow(out *Output, s *scope) *Unreadable {
	row := make(Row, len(m.fields))
	for i := range m.fields {
		c, f := &row[i], &m.fields[i]
		if c.Name, c.field = f.name, f; !f.perItem && len(out.Rows) > 0 {
			*c = out.Rows[0][i] // Searching the payload for each row would take quadratic time.
		} else if err := s.fillCell(c); err != nil || s.stepsLeft < 0 {
			return c.problem
		}
		if c.problem != nil && !m.keepsPayload && errors.Is(c.problem, ErrNotJSON) {
			return newUnreadable("payload", s.payload, ErrNotJSON)
		}
		if out.Size += cellSize + len(c.s); out.Size > MaxSize {
			return newUnreadable("payload", s.payload, fmt.Errorf("its rows exceed %d MiB", MaxSize>>20))
		}
	}
	if m.points {
		s.points.addRow(row, s.item, m.tags)
	}
	out.Rows = append(out.Rows, row)
	return nil
}
