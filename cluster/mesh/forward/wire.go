package forward

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A stream is a sequence of frames. Each has the remaining length (4 bytes, big endian), a kind (1 byte) and
// a body. A string is a uvarint length and its bytes. The format's version is in the protocol's ALPN name.
const (
	headerSize = 5
	// targetFrameSize is the size in bytes at which a frame of messages or routes is ended.
	targetFrameSize = 48 << 10
	// readBufferSize is large enough for a whole frame of the usual size, which is then decoded without a copy.
	readBufferSize = 64 << 10
	// maxStringLen limits topics, filters and client IDs, in bytes [MQTT-1.5.4].
	maxStringLen = 65535
)

// frameKind is the byte in a frame's header that identifies the format of its body.
type frameKind byte

// The dialling node sends these frames, with its routes and messages. The comments list each body.
const (
	kindHello        frameKind = 1 // ID and version of the route log
	kindSnapBegin    frameKind = 2 // ID and version of the route log, count of filters
	kindSnapChunk    frameKind = 3 // filters
	kindSnapEnd      frameKind = 4 // hash of all filters
	kindDelta        frameKind = 5 // version before, then per change: op, filter
	kindMessages     frameKind = 6 // Raft index to wait for, then messages
	kindKeepalive    frameKind = 7
	kindMessagesAsOf frameKind = 8  // Raft index to wait for, the sender's applied index, then messages
	kindBarrier      frameKind = 9  // number
	kindBarrierAck   frameKind = 10 // number of a barrier received on the opposite stream
)

// The accepting node responds with these frames.
const (
	kindWelcome frameKind = 16 // ID and version of its copy of the sender's routes
	kindAck     frameKind = 17 // version of the routes that it has applied
	kindResync  frameKind = 18 // requests a snapshot of the routes
	kindAlive   frameKind = 19 // shows that it is alive when there is nothing to acknowledge
)

var errMalformed = errors.New("the peer sent a malformed frame")

// appendHeader starts a frame with a length of zero, which endFrame fills in.
func appendHeader(dst []byte, k frameKind) []byte {
	return append(dst, 0, 0, 0, 0, byte(k))
}

// endFrame fills in the length of the frame that begins at start and extends to the end of buf.
func endFrame(buf []byte, start int) {
	binary.BigEndian.PutUint32(buf[start:], uint32(len(buf)-start-4))
}

// appendNumberFrame appends a complete frame whose body is the numbers, as 8 big-endian bytes each.
func appendNumberFrame(dst []byte, k frameKind, numbers ...uint64) []byte {
	start := len(dst)
	dst = appendHeader(dst, k)
	for _, n := range numbers {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	endFrame(dst, start)
	return dst
}

func appendString(dst []byte, s string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

func appendBytes(dst, b []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(b)))
	return append(dst, b...)
}

// These are the bits of the first byte of an encoded message. A targeted message is for one named client.
const (
	flagRetain     = 1 << 0
	flagQoS        = 3 << 1
	flagTargeted   = 1 << 3
	flagExpires    = 1 << 4
	flagProperties = 1 << 5
	flagsKnown     = flagRetain | flagQoS | flagTargeted | flagExpires | flagProperties
)

// These are the bits of the subscription options in a targeted message.
const (
	optQoS           = 3
	optNoLocal       = 1 << 2
	optAsPublished   = 1 << 3
	optHandling      = 3 << 4
	optKnown         = optQoS | optNoLocal | optAsPublished | optHandling
	optHandlingShift = 4
)

// appendMessage encodes m for delivery to all matching subscribers on the receiving node.
func appendMessage(dst []byte, m *session.Message) []byte {
	return appendMessageFields(append(dst, messageFlags(m)), m)
}

// appendTargeted encodes m for delivery to one client, the chosen member of the shared subscription sub.
func appendTargeted(dst []byte, m *session.Message, client string, sub session.Subscription) []byte {
	dst = appendMessageFields(append(dst, messageFlags(m)|flagTargeted), m)
	dst = appendString(dst, client)
	dst = appendString(dst, sub.Filter)
	opts := sub.QoS&optQoS | sub.RetainHandling<<optHandlingShift&optHandling
	if sub.NoLocal {
		opts |= optNoLocal
	}
	if sub.RetainAsPublished {
		opts |= optAsPublished
	}
	return binary.AppendUvarint(append(dst, opts), uint64(sub.ID))
}

func messageFlags(m *session.Message) byte {
	flags := m.QoS << 1 & flagQoS
	if m.Retain {
		flags |= flagRetain
	}
	if m.ExpiresAt != 0 {
		flags |= flagExpires
	}
	if len(m.Properties) > 0 {
		flags |= flagProperties
	}
	return flags
}

func appendMessageFields(dst []byte, m *session.Message) []byte {
	dst = appendString(dst, m.Topic)
	dst = appendString(dst, m.Publisher)
	dst = binary.AppendVarint(dst, m.Stamp)
	if m.ExpiresAt != 0 {
		dst = binary.AppendVarint(dst, m.ExpiresAt)
	}
	if len(m.Properties) > 0 {
		dst = appendBytes(dst, m.Properties)
	}
	return appendBytes(dst, m.Payload)
}

// bodyReader decodes the fields of a frame's body in order. After the first error, it returns zero values.
type bodyReader struct {
	b      []byte
	failed bool
}

func (c *bodyReader) hasMore() bool { return !c.failed && len(c.b) > 0 }

// finish returns errMalformed if a read has failed or bytes remain.
func (c *bodyReader) finish() error {
	if c.failed || len(c.b) > 0 {
		return errMalformed
	}
	return nil
}

func (c *bodyReader) byte() byte {
	if len(c.b) == 0 {
		c.failed = true
		return 0
	}
	v := c.b[0]
	c.b = c.b[1:]
	return v
}

func (c *bodyReader) uint64() uint64 {
	if len(c.b) < 8 {
		c.fail()
		return 0
	}
	v := binary.BigEndian.Uint64(c.b)
	c.b = c.b[8:]
	return v
}

func (c *bodyReader) uvarint() uint64 {
	v, n := binary.Uvarint(c.b)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[n:]
	return v
}

func (c *bodyReader) varint() int64 {
	v, n := binary.Varint(c.b)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[n:]
	return v
}

// bytes reads a length-prefixed field of at most limit bytes. The result aliases the frame.
func (c *bodyReader) bytes(limit int) []byte {
	n := c.uvarint()
	if n > uint64(len(c.b)) || n > uint64(limit) {
		c.fail()
		return nil
	}
	v := c.b[:n:n]
	c.b = c.b[n:]
	return v
}

func (c *bodyReader) fail() {
	c.b, c.failed = nil, true
}

// decodeNumbers decodes a body that consists of exactly len(out) big-endian 64-bit numbers.
func decodeNumbers(body []byte, out ...*uint64) error {
	c := bodyReader{b: body}
	for _, p := range out {
		*p = c.uint64()
	}
	return c.finish()
}

// frameReader splits a stream into frames, and rejects those whose body exceeds max bytes.
type frameReader struct {
	r         *bufio.Reader
	max       int
	large     []byte // holds the body of a frame that does not fit in r's buffer
	toDiscard int    // bytes of the previous frame that are still in r's buffer
}

func newFrameReader(r io.Reader, limit int) *frameReader {
	return &frameReader{r: bufio.NewReaderSize(r, readBufferSize), max: limit}
}

// next returns the next frame; the body is valid until the next call.
func (f *frameReader) next() (frameKind, []byte, error) {
	if err := f.discardPrevious(); err != nil {
		return 0, nil, err
	}
	head, err := f.r.Peek(headerSize)
	if err != nil {
		return 0, nil, err
	}
	n := int(binary.BigEndian.Uint32(head)) - 1
	k := frameKind(head[4])
	if n < 0 || n > f.max {
		return 0, nil, fmt.Errorf("%w: a frame of %d bytes exceeds the limit of %d", errMalformed, n, f.max)
	}
	if n+headerSize <= f.r.Size() {
		whole, err := f.r.Peek(n + headerSize)
		if err != nil {
			return 0, nil, unexpectedEOF(err)
		}
		f.toDiscard = len(whole)
		return k, whole[headerSize:], nil
	}
	if _, err := f.r.Discard(headerSize); err != nil {
		return 0, nil, unexpectedEOF(err)
	}
	if err := f.readLargeBody(n); err != nil {
		return 0, nil, unexpectedEOF(err)
	}
	return k, f.large, nil
}

// readLargeBody reads n bytes into f.large. It grows the buffer as data arrives, so that a false length
// cannot force a large allocation.
func (f *frameReader) readLargeBody(n int) error {
	const step = 256 << 10
	f.large = f.large[:0]
	for len(f.large) < n {
		have := len(f.large)
		want := min(n, have+step)
		if cap(f.large) < want {
			grown := make([]byte, have, max(want, min(n, 2*have)))
			copy(grown, f.large)
			f.large = grown
		}
		f.large = f.large[:want]
		if _, err := io.ReadFull(f.r, f.large[have:]); err != nil {
			return err
		}
	}
	return nil
}

// discardPrevious removes the previous frame from the read buffer, and frees f.large if it exceeds 1 MiB.
func (f *frameReader) discardPrevious() error {
	if f.toDiscard > 0 {
		if _, err := f.r.Discard(f.toDiscard); err != nil {
			return err
		}
		f.toDiscard = 0
	}
	if cap(f.large) > 1<<20 {
		f.large = nil
	}
	return nil
}

// hasBufferedMessages reports whether the next frame holds messages and is already completely buffered, so
// that it can join the current batch without blocking.
func (f *frameReader) hasBufferedMessages() bool {
	have := f.r.Buffered() - f.toDiscard
	if have < headerSize {
		return false
	}
	all, err := f.r.Peek(f.toDiscard + headerSize)
	if err != nil {
		return false
	}
	head := all[f.toDiscard:]
	k := frameKind(head[4])
	return (k == kindMessages || k == kindMessagesAsOf) && int64(have-4) >= int64(binary.BigEndian.Uint32(head))
}

// unexpectedEOF converts io.EOF to io.ErrUnexpectedEOF, for a stream that ends inside a frame.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
