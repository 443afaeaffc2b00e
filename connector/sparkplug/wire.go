package sparkplug

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
)

var errMalformed = errors.New("the payload is not Sparkplug B")

// field is one field of a protobuf message.
type field struct {
	number protowire.Number
	wire   protowire.Type
	n      uint64 // the value, unless wire is BytesType
	bytes  []byte
}

// eachField calls visit for each field of a protobuf message. The format is decoded by hand, because
// generated code would need the Sparkplug schema, which has a copyleft licence.
func eachField(message []byte, visit func(field) error) error {
	for len(message) > 0 {
		number, wire, size := protowire.ConsumeTag(message)
		if size < 0 {
			return errMalformed
		}
		f := field{number: number, wire: wire}
		switch message = message[size:]; wire {
		case protowire.VarintType:
			f.n, size = protowire.ConsumeVarint(message)
		case protowire.Fixed64Type:
			f.n, size = protowire.ConsumeFixed64(message)
		case protowire.Fixed32Type:
			var n uint32
			n, size = protowire.ConsumeFixed32(message)
			f.n = uint64(n)
		case protowire.BytesType:
			f.bytes, size = protowire.ConsumeBytes(message)
		default:
			size = -1
		}
		if size < 0 {
			return errMalformed
		}
		if err := visit(f); err != nil {
			return err
		}
		message = message[size:]
	}
	return nil
}

// Protobuf field numbers of Payload and Template. payloadMetrics is the same in both.
const (
	payloadTimestamp   = 1
	payloadMetrics     = 2
	payloadSeq         = 3
	payloadUUID        = 4
	templateDefinition = 5
)

// The variants of the protobuf oneof for a value. Their field numbers have this order in every message.
const (
	intValue = iota
	longValue
	floatValue
	doubleValue
	booleanValue
	stringValue
	bytesValue
	dataSetValue
	templateValue
	noValue = -1
)

// value is the protobuf oneof that holds the value of a metric, a property or a data set cell.
type value struct {
	variant int
	field
}

// setIfVariant stores f in v if f is a member of the oneof, and ignores any other field. first is the field
// number of intValue in this message, and last is the highest variant allowed.
func (v *value) setIfVariant(f field, first, last int) error {
	variant := int(f.number) - first
	if variant < 0 || variant > last {
		return nil
	}
	want := protowire.BytesType
	switch variant {
	case intValue, longValue, booleanValue:
		want = protowire.VarintType
	case floatValue:
		want = protowire.Fixed32Type
	case doubleValue:
		want = protowire.Fixed64Type
	}
	if *v = (value{variant, f}); f.wire != want {
		return errMalformed
	}
	return nil
}

type metric struct {
	name                  string
	alias, timestamp      uint64
	hasAlias              bool
	kind                  dataType
	historical, transient bool
	properties            []byte
	quality               string // the JSON value of the property Quality, or ""
	value
}

func parseMetric(f field) (m metric, err error) {
	if f.wire != protowire.BytesType {
		return m, errMalformed
	}
	null := false
	m.variant = noValue
	err = eachField(f.bytes, func(f field) error {
		switch f.number {
		case 1:
			m.name = string(f.bytes)
		case 2:
			m.alias, m.hasAlias = f.n, true
		case 3:
			m.timestamp = f.n
		case 4:
			m.kind = dataType(f.n)
		case 5:
			m.historical = f.n != 0
		case 6:
			m.transient = f.n != 0
		case 7:
			null = f.n != 0
		case 9:
			m.properties = f.bytes
		}
		return m.setIfVariant(f, 10, templateValue)
	})
	if null {
		m.variant = noValue
	}
	return m, err
}

// eachMetric calls visit for each metric of an encoded Payload or Template.
func eachMetric(message []byte, visit func(metric) error) error {
	return eachField(message, func(f field) error {
		if f.number != payloadMetrics {
			return nil
		}
		m, err := parseMetric(f)
		if err != nil {
			return err
		}
		return visit(m)
	})
}

// isDefinition reports whether an encoded Template is a type definition rather than an instance.
func isDefinition(template []byte) (is bool) {
	_ = eachField(template, func(f field) error { // Reading its metrics reports any error.
		is = is || f.number == templateDefinition && f.n != 0
		return nil
	})
	return is
}
