// Package sparkplugtest encodes payloads of Sparkplug B, field by field.
package sparkplugtest

import (
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Varint is an integer or a boolean field.
func Varint(number protowire.Number, n uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), n)
}

// Nested is a field that holds other fields, or bytes.
func Nested(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

// Text is a string field.
func Text(number protowire.Number, text string) []byte { return Nested(number, []byte(text)) }

// Payload has a timestamp in epoch milliseconds, and metrics.
func Payload(timestamp uint64, metrics ...[]byte) []byte {
	return append(Varint(1, timestamp), slices.Concat(metrics...)...)
}

// Metric is one of a payload or a template.
func Metric(fields ...[]byte) []byte { return Nested(2, fields...) }

// Name is that of a metric.
func Name(name string) []byte { return Text(1, name) }

// Alias is that of a metric.
func Alias(alias uint64) []byte { return Varint(2, alias) }

// Type is the number of a metric's data type.
func Type(number uint64) []byte { return Varint(4, number) }

// Int is a metric's int_value.
func Int(n uint32) []byte { return Varint(10, uint64(n)) }

// Long is a metric's long_value.
func Long(n uint64) []byte { return Varint(11, n) }

// Float is a metric's float_value.
func Float(f float32) []byte {
	return protowire.AppendFixed32(protowire.AppendTag(nil, 12, protowire.Fixed32Type), math.Float32bits(f))
}

// Double is a metric's double_value.
func Double(f float64) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(nil, 13, protowire.Fixed64Type), math.Float64bits(f))
}

// Quality is a metric's property set with only the property Quality, an Int32.
func Quality(code uint32) []byte {
	return Nested(9, Text(1, "Quality"), Nested(2, Varint(1, 3), Varint(3, uint64(code))))
}

// Transient is a metric's flag is_transient.
func Transient() []byte { return Varint(6, 1) }
