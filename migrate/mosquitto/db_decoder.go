package mosquitto

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"time"
	"unicode/utf8"
)

// decoder consumes values from the front of b. After the first error, kept in err, it returns zero values.
type decoder struct {
	b   []byte
	err error
}

var errTruncated = errors.New("the data is truncated")

// take consumes the next n bytes and returns them without copying.
func (c *decoder) take(n int) []byte {
	if c.err != nil || n < 0 || n > len(c.b) {
		if c.err == nil {
			c.err = errTruncated
		}
		return nil
	}
	out := c.b[:n:n]
	c.b = c.b[n:]
	return out
}

func (c *decoder) u8() byte {
	if b := c.take(1); b != nil {
		return b[0]
	}
	return 0
}

var errOutOfRange = errors.New("a QoS or an option is out of range")

func (c *decoder) qos() byte {
	q := c.u8()
	if c.err == nil && q > 2 {
		c.err = errOutOfRange
	}
	return q
}

func (c *decoder) u16() uint16 {
	if b := c.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (c *decoder) u32() uint32 {
	if b := c.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// u64LE consumes a 64-bit number. Mosquitto writes these in host byte order, assumed to be little-endian.
func (c *decoder) u64LE() uint64 {
	if b := c.take(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// unixTime consumes a 64-bit Unix time in seconds. It returns the zero time if that is unset or out of range.
func (c *decoder) unixTime() time.Time {
	n := int64(c.u64LE())
	if n <= 0 || n > math.MaxInt64/1_000_000_000 {
		return time.Time{}
	}
	return time.Unix(n, 0)
}

// text consumes a string of n bytes, which must be UTF-8 without NUL characters, as in MQTT.
func (c *decoder) text(n int) string {
	b := c.take(n)
	if !utf8.Valid(b) || bytes.IndexByte(b, 0) >= 0 {
		if c.err == nil {
			c.err = errors.New("a name or topic is not valid UTF-8")
		}
		return ""
	}
	return string(b)
}
