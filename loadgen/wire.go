package loadgen

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
)

// headerSize is the encoded size of the payloadHeader that starts every payload, in bytes.
const headerSize = 16

const (
	packetConnack    = 2
	packetPublish    = 3
	packetPuback     = 4
	packetPubrec     = 5
	packetPubrel     = 6
	packetPubcomp    = 7
	packetSubscribe  = 8
	packetSuback     = 9
	packetPingreq    = 12
	packetPingresp   = 13
	packetDisconnect = 14
)

var errMalformed = errors.New("the broker sent a malformed packet")

// parseVarint decodes an MQTT variable byte integer. size is 0 if it is truncated or longer than four bytes.
func parseVarint(b []byte) (v, size int) {
	n, size := binary.Uvarint(b[:min(len(b), 4)])
	return int(n), size
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

// appendPacket appends an MQTT packet to b: its first byte (type and flags), remaining length and body.
func appendPacket(b []byte, first byte, body []byte) []byte {
	return append(binary.AppendUvarint(append(b, first), uint64(len(body))), body...)
}

// connectPacket encodes a CONNECT. In MQTT 5, persistent sets a session expiry interval of one hour.
func connectPacket(c *Config, id string, clean, persistent bool) []byte {
	name, flags := "MQTT", byte(0)
	if c.Version == 3 {
		name = "MQIsdp"
	}
	if clean {
		flags |= 2
	}
	if c.Username != "" {
		flags |= 128
		if c.Password != "" {
			flags |= 64
		}
	}
	body := append(appendString(nil, name), c.Version, flags)
	body = binary.BigEndian.AppendUint16(body, keepAliveSeconds)
	if c.Version == 5 {
		if persistent {
			body = append(body, 5, 0x11)
			body = binary.BigEndian.AppendUint32(body, 3600)
		} else {
			body = append(body, 0)
		}
	}
	body = appendString(body, id)
	if c.Username != "" {
		body = appendString(body, c.Username)
		if c.Password != "" {
			body = appendString(body, c.Password)
		}
	}
	return appendPacket(nil, 0x10, body)
}

func subscribePacket(version byte, filters []string, qos byte) []byte {
	body := []byte{0, 1}
	if version == 5 {
		body = append(body, 0)
	}
	for _, f := range filters {
		body = append(appendString(body, f), qos)
	}
	return appendPacket(nil, packetSubscribe<<4|2, body)
}

// publishBuffer is a batch of pre-encoded PUBLISH packets of equal size. Before each write, patch updates
// only the parts that differ between messages.
type publishBuffer struct {
	buf                     []byte
	size                    int    // of one packet
	idOffset, payloadOffset int    // offsets in a packet; idOffset is 0 at QoS 0
	topicEnd                int    // offset of the end of the topic's number; 0 if the topic is fixed
	topics                  int    // that number wraps around at this value; 0 means never
	random                  []byte // the source of random payloads; nil if they are zeros
}

// randomPoolSize is the range of offsets in randomPool at which a payload can start. It is far larger than
// the blocks that a broker compresses, so the payloads in one block rarely overlap.
const randomPoolSize = 16 << 20

// randomPool returns the random bytes that publishers copy payloads from: randomPoolSize plus one payload.
var randomPool = sync.OnceValue(func() []byte {
	b := make([]byte, randomPoolSize+16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
})

// topicDigits is the placeholder for the topic number, at the end of the topic of a publisher that has many.
const topicDigits = "00000000"

// maxTopics is the number of topics per publisher that topicDigits can represent.
const maxTopics = 100_000_000

// maxBatchBytes limits the size of a publisher's write buffer, unless a single packet is larger.
const maxBatchBytes = 256 << 10

func newPublishBuffer(c *Config, topic string, publisher uint32) *publishBuffer {
	body := appendString(nil, topic)
	var idAt int
	if c.QoS > 0 {
		idAt = len(body)
		body = append(body, 0, 0)
	}
	if c.Version == 5 {
		body = append(body, 0)
	}
	payloadAt := len(body)
	body = append(body, make([]byte, c.Size)...)
	if c.Size > 0 {
		binary.BigEndian.PutUint32(body[payloadAt:], publisher)
	}
	first := byte(packetPublish<<4) | c.QoS<<1
	if c.Scenario == Retained {
		first |= 1
	}
	one := appendPacket(nil, first, body)
	head := len(one) - len(body)
	n := max(1, min(c.Batch, maxBatchBytes/len(one)))
	f := &publishBuffer{size: len(one), payloadOffset: head + payloadAt, buf: bytes.Repeat(one, n)}
	if c.Random {
		f.random = randomPool()
	}
	if idAt > 0 {
		f.idOffset = head + idAt
	}
	if c.Scenario == Retained || c.Topics > 1 {
		f.topicEnd = head + 2 + len(topic)
		f.topics = c.Topics
	}
	return f
}

// capacity returns the number of packets in the buffer.
func (f *publishBuffer) capacity() int { return len(f.buf) / f.size }

// patch sets packet i's packet ID, sequence number and send time, and any topic number and random bytes.
func (f *publishBuffer) patch(i int, id uint16, seq uint32, sentAt int64) {
	b := f.buf[i*f.size : (i+1)*f.size]
	if f.idOffset > 0 {
		binary.BigEndian.PutUint16(b[f.idOffset:], id)
	}
	if f.payloadOffset < f.size {
		binary.BigEndian.PutUint32(b[f.payloadOffset+4:], seq)
		binary.BigEndian.PutUint64(b[f.payloadOffset+8:], uint64(sentAt))
		if f.random != nil {
			copy(b[f.payloadOffset+headerSize:], f.random[rand.IntN(randomPoolSize):])
		}
	}
	n := seq
	if f.topics > 0 {
		n %= uint32(f.topics)
	}
	for k := f.topicEnd; k > 0 && k > f.topicEnd-len(topicDigits); k, n = k-1, n/10 {
		b[k-1] = '0' + byte(n%10)
	}
}

// payloadHeader starts every payload and identifies the message. sentAt is in nanoseconds of run.now.
type payloadHeader struct {
	publisher, seq uint32
	sentAt         int64
}

func parseHeader(payload []byte) (payloadHeader, bool) {
	if len(payload) < headerSize {
		return payloadHeader{}, false
	}
	return payloadHeader{
		publisher: binary.BigEndian.Uint32(payload),
		seq:       binary.BigEndian.Uint32(payload[4:]),
		sentAt:    int64(binary.BigEndian.Uint64(payload[8:])),
	}, true
}

// findPacket locates the first MQTT packet in b, whose body is b[head:end]. end is 0 if the packet is
// incomplete, and -1 if its length is malformed.
func findPacket(b []byte) (head, end int) {
	if len(b) < 2 {
		return 0, 0
	}
	n, size := parseVarint(b[1:])
	switch {
	case size == 0 && len(b) > 4:
		return 0, -1
	case size == 0 || 1+size+n > len(b):
		return 0, 0
	}
	return 1 + size, 1 + size + n
}

// forEachPacket calls handle for each complete MQTT packet at the start of b, and returns the bytes consumed.
func forEachPacket(b []byte, handle func(first byte, body []byte) error) (used int, err error) {
	for {
		head, end := findPacket(b[used:])
		if end <= 0 {
			if end < 0 {
				err = errMalformed
			}
			return used, err
		}
		if err := handle(b[used], b[used+head:used+end]); err != nil {
			return used, err
		}
		used += end
	}
}

// parsePublish returns the packet ID and payload of a PUBLISH, given its first byte and body.
func parsePublish(first byte, body []byte, v5 bool) (id uint16, payload []byte, ok bool) {
	if len(body) < 2 {
		return 0, nil, false
	}
	at := 2 + int(binary.BigEndian.Uint16(body))
	if first&6 != 0 {
		if at+2 > len(body) {
			return 0, nil, false
		}
		id = binary.BigEndian.Uint16(body[at:])
		at += 2
	}
	if v5 {
		n, size := parseVarint(body[min(at, len(body)):])
		if size == 0 {
			return 0, nil, false
		}
		at += size + n
	}
	if at > len(body) {
		return 0, nil, false
	}
	return id, body[at:], true
}

// appendAck appends a PUBACK, PUBREC, PUBREL or PUBCOMP.
func appendAck(b []byte, kind byte, id uint16) []byte {
	first := kind << 4
	if kind == packetPubrel {
		first |= 2
	}
	return append(b, first, 2, byte(id>>8), byte(id))
}
