package codec

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"
)

// maxVarint is the largest variable byte integer [MQTT-1.5.5].
const maxVarint = 268_435_455

func malformed(text string) error     { return &Error{ReasonMalformed, text} }
func protocolError(text string) error { return &Error{ReasonProtocolError, text} }

// reader consumes the fields of a packet. It keeps the first error, and later reads return zero values, so
// that a parser needs to check for errors only once.
type reader struct {
	b   []byte
	err error
}

func (r *reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.b = nil
}

func (r *reader) byte() byte {
	if len(r.b) < 1 {
		r.fail(malformed("packet ends before a required byte"))
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) uint16() uint16 {
	if len(r.b) < 2 {
		r.fail(malformed("packet ends within a two byte integer"))
		return 0
	}
	v := binary.BigEndian.Uint16(r.b)
	r.b = r.b[2:]
	return v
}

func (r *reader) uint32() uint32 {
	if len(r.b) < 4 {
		r.fail(malformed("packet ends within a four byte integer"))
		return 0
	}
	v := binary.BigEndian.Uint32(r.b)
	r.b = r.b[4:]
	return v
}

// varint reads a variable byte integer, which must be minimally encoded [MQTT-1.5.5-1].
func (r *reader) varint() uint32 {
	v, n := decodeVarint(r.b)
	switch {
	case n > 0 && !isPaddedVarint(r.b[:n]):
		r.b = r.b[n:]
	case n == 0:
		r.fail(malformed("packet ends within a variable byte integer"))
	default:
		r.fail(malformed("variable byte integer is too long"))
	}
	return v
}

// take reads the next n bytes, without copying them.
func (r *reader) take(n int) []byte {
	if len(r.b) < n {
		r.fail(malformed("a length field extends past the end of the packet"))
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

// bytes reads binary data with a two-byte length prefix.
func (r *reader) bytes() []byte { return r.take(int(r.uint16())) }

// text reads and validates a UTF-8 string with a two-byte length prefix [MQTT-1.5.4-1] [MQTT-1.5.4-2].
func (r *reader) text() []byte {
	v := r.take(int(r.uint16()))
	if !isValidText(v) {
		r.fail(malformed("string is not valid UTF-8 or contains U+0000"))
		return nil
	}
	return v
}

// packetID reads a packet identifier, which is never 0 [MQTT-2.2.1-3].
func (r *reader) packetID() uint16 {
	v := r.uint16()
	if v == 0 {
		r.fail(malformed("packet identifier is 0"))
	}
	return v
}

// checkEnd returns the reader's first error, or an error if unread bytes remain.
func (r *reader) checkEnd() error {
	if r.err == nil && len(r.b) > 0 {
		r.err = malformed("packet has trailing data after its last field")
	}
	return r.err
}

// isValidText reports whether v is a valid MQTT string. utf8.Valid rejects surrogates and overlong forms.
func isValidText(v []byte) bool {
	return utf8.Valid(v) && bytes.IndexByte(v, 0) < 0
}

func hasWildcard(v []byte) bool {
	return bytes.IndexByte(v, '+') >= 0 || bytes.IndexByte(v, '#') >= 0
}

// checkTopic computes isValidText and hasWildcard together, in a single pass if the topic is ASCII.
func checkTopic(v []byte) (valid, wildcard bool) {
	for i, c := range v {
		switch {
		case int8(c) > '+': // letters, digits and the slash
		case c >= utf8.RuneSelf || c == 0:
			return isValidText(v[i:]), wildcard || hasWildcard(v[i:])
		case c == '+' || c == '#':
			wildcard = true
		}
	}
	return true, wildcard
}

// decodeVarint decodes the variable byte integer at the start of b. n is its length, 0 if b ends within it,
// or -1 if it is longer than four bytes.
func decodeVarint(b []byte) (v uint32, n int) {
	for i := range min(len(b), 4) {
		c := b[i]
		v |= uint32(c&0x7F) << (7 * i)
		if c < 0x80 {
			return v, i + 1
		}
	}
	if len(b) >= 4 {
		return 0, -1
	}
	return 0, 0
}

// isPaddedVarint reports whether a variable byte integer has more bytes than it needs. MQTT 5 forbids that
// [MQTT-1.5.5-1], but some older clients always write the remaining length with a fixed width.
func isPaddedVarint(b []byte) bool { return len(b) > 1 && b[len(b)-1] == 0 }

// varintSize returns the length of v as a variable byte integer, which binary.AppendUvarint encodes.
func varintSize(v uint32) int {
	switch {
	case v < 1<<7:
		return 1
	case v < 1<<14:
		return 2
	case v < 1<<21:
		return 3
	}
	return 4
}

// frameBody returns what follows the fixed header. It accepts any input, and fails unless that is one packet.
func frameBody(frame []byte, version byte) ([]byte, error) {
	if len(frame) < 2 {
		return nil, malformed("packet ends within its fixed header")
	}
	v, n := decodeVarint(frame[1:])
	if n <= 0 || len(frame)-1-n != int(v) || version == Version5 && isPaddedVarint(frame[1:1+n]) {
		return nil, malformed("remaining length does not match the packet size")
	}
	return frame[1+n:], nil
}
