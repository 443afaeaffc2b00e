package rawmqtt

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The control packet types [MQTT-2.1.2].
const (
	CONNECT     byte = 1
	CONNACK     byte = 2
	PUBLISH     byte = 3
	PUBACK      byte = 4
	PUBREC      byte = 5
	PUBREL      byte = 6
	PUBCOMP     byte = 7
	SUBSCRIBE   byte = 8
	SUBACK      byte = 9
	UNSUBSCRIBE byte = 10
	UNSUBACK    byte = 11
	PINGREQ     byte = 12
	PINGRESP    byte = 13
	DISCONNECT  byte = 14
	AUTH        byte = 15
)

// TypeName returns the name of a control packet type as the standard writes it.
func TypeName(t byte) string {
	names := [...]string{"RESERVED", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP",
		"SUBSCRIBE", "SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH"}
	if int(t) < len(names) {
		return names[t]
	}
	return fmt.Sprintf("TYPE(%d)", t)
}

// ErrMalformed is wrapped by every error of a parser.
var ErrMalformed = errors.New("malformed packet")

// AppendString appends s with its two-byte length. It does not check that s is
// UTF-8; what is longer than 65,535 bytes gets a length that lies.
func AppendString(dst []byte, s string) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(s)))
	return append(dst, s...)
}

// Frame returns a packet with the given first byte and body and the right
// remaining length.
func Frame(first byte, body []byte) []byte { return FrameLen(first, len(body), body) }

// FrameLen returns a packet whose remaining length says length, whatever the
// body has.
func FrameLen(first byte, length int, body []byte) []byte {
	dst := binary.AppendUvarint([]byte{first}, uint64(length))
	return append(dst, body...)
}

// SplitFrame returns the first whole frame of data, or nil if more bytes are
// needed.
func SplitFrame(data []byte) (frame []byte, err error) {
	length, n, err := varint(data, 1)
	if err != nil || n == 0 {
		return nil, err
	}
	if total := 1 + n + length; total <= len(data) {
		return data[:total], nil
	}
	return nil, nil
}

// varint reads the variable byte integer at data[at:]; n is 0 if it is cut short.
func varint(data []byte, at int) (v, n int, err error) {
	data = data[min(at, len(data)):]
	value, n := binary.Uvarint(data[:min(4, len(data))])
	if n == 0 && len(data) >= 4 {
		err = fmt.Errorf("variable byte integer of more than four bytes: %w", ErrMalformed)
	}
	return int(value), n, err
}

// reader takes a body apart and remembers the first failure.
type reader struct {
	data []byte
	err  error
}

func (r *reader) fail(what string) {
	if r.err == nil {
		r.err = fmt.Errorf("%s is cut short: %w", what, ErrMalformed)
	}
	r.data = nil
}

// take returns the next n bytes, zeros where there are fewer.
func (r *reader) take(n int, what string) []byte {
	if len(r.data) < n {
		r.fail(what)
		return make([]byte, n)
	}
	b := r.data[:n:n]
	r.data = r.data[n:]
	return b
}

func (r *reader) byte(what string) byte     { return r.take(1, what)[0] }
func (r *reader) uint16(what string) uint16 { return binary.BigEndian.Uint16(r.take(2, what)) }
func (r *reader) uint32(what string) uint32 { return binary.BigEndian.Uint32(r.take(4, what)) }
func (r *reader) bytes(what string) []byte  { return r.take(int(r.uint16(what)), what) }
func (r *reader) string(what string) string { return string(r.bytes(what)) }

func (r *reader) varint(what string) uint32 {
	v, n, err := varint(r.data, 0)
	if err != nil || n == 0 {
		r.fail(what)
		return 0
	}
	r.data = r.data[n:]
	return uint32(v)
}
