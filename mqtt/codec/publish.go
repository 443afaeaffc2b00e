package codec

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// PublishPacket is a parsed PUBLISH. Its slices alias the frame.
type PublishPacket struct {
	Dup, Retain bool
	QoS         byte
	PacketID    uint16
	Topic       []byte
	Payload     []byte
	Alias       uint16
	HasAlias    bool
	// Expiry is the message expiry interval in seconds. An interval of 0 counts as none, as in Mosquitto, because
	// the message would otherwise be acknowledged and reach nobody.
	Expiry    uint32
	HasExpiry bool
	// Properties are those that are forwarded to subscribers, in the form of session.Message.Properties. They
	// alias the frame if they are contiguous in it, and are a copy otherwise.
	Properties []byte
	// SubscriptionID is the first subscription identifier that a server has sent, or 0.
	SubscriptionID uint32
}

// ParsePublish parses one whole PUBLISH from a client into p. The topic may be empty if there is a topic
// alias, which the caller must resolve.
func ParsePublish(frame []byte, version byte, p *PublishPacket) error {
	return p.parse(frame, version, false)
}

// ParseServerPublish parses one whole PUBLISH from a server, which may have subscription identifiers, into p.
func ParseServerPublish(frame []byte, version byte, p *PublishPacket) error {
	return p.parse(frame, version, true)
}

func (p *PublishPacket) parse(frame []byte, version byte, fromServer bool) error {
	*p = PublishPacket{}
	b, err := frameBody(frame, version)
	if err != nil {
		return err
	}
	if frame[0]>>4 != TypePublish {
		return malformed("packet is not a PUBLISH")
	}
	if err := checkHeaderFlags(frame[0], version); err != nil {
		return err
	}
	p.Dup, p.Retain = frame[0]&0x08 != 0, frame[0]&0x01 != 0
	p.QoS = frame[0] >> 1 & 0x03

	r := reader{b: b}
	p.Topic = r.bytes()
	valid, wildcard := checkTopic(p.Topic)
	if !valid {
		return malformed("topic name is not valid UTF-8 or contains U+0000")
	}
	if p.QoS > 0 {
		p.PacketID = r.packetID()
	}
	if version == Version5 {
		p.readProperties(&r, fromServer)
	}
	if r.err != nil {
		return r.err
	}
	if wildcard {
		return &Error{ReasonTopicNameInvalid, "topic name contains a wildcard"} // [MQTT-3.3.2-2]
	}
	if len(p.Topic) == 0 && !p.HasAlias {
		return protocolError("PUBLISH has neither a topic nor a topic alias") // section 3.3.2.3.4
	}
	p.Payload = r.b
	return nil
}

// readProperties validates the properties of a PUBLISH, and collects in p.Properties those that are
// forwarded.
func (p *PublishPacket) readProperties(r *reader, fromServer bool) {
	if len(r.b) > 0 && r.b[0] == 0 {
		r.b = r.b[1:] // none, as in most packets
		return
	}
	ps := r.properties(inPublish)
	ps.multipleSubIDs = fromServer
	whole := ps.b
	start, end := 0, 0 // the range of the forwarded properties, while they are contiguous
	for len(ps.b) > 0 {
		at := len(whole) - len(ps.b)
		id, v, _ := ps.next()
		if ps.err != nil {
			break
		}
		switch id {
		case propSubscriptionID:
			if !fromServer {
				ps.fail(protocolError("client sent a subscription identifier in PUBLISH")) // [MQTT-3.3.4-6]
			} else if p.SubscriptionID == 0 {
				p.SubscriptionID = v
			}
		case propTopicAlias:
			p.Alias, p.HasAlias = uint16(v), true
		case propMessageExpiry:
			p.Expiry, p.HasExpiry = v, v != 0
		default:
			now := len(whole) - len(ps.b)
			switch {
			case p.Properties != nil:
				p.Properties = append(p.Properties, whole[at:now]...)
			case end == 0:
				start, end = at, now
			case end == at:
				end = now
			default:
				p.Properties = append(append([]byte(nil), whole[start:end]...), whole[at:now]...)
			}
		}
	}
	if ps.err != nil {
		r.fail(ps.err)
		return
	}
	if p.Properties == nil && end > 0 {
		p.Properties = whole[start:end:end]
	}
}

// PublishOptions holds the fields of a PUBLISH that differ between the receivers of one message.
type PublishOptions struct {
	QoS         byte
	Dup, Retain bool
	PacketID    uint16
	// Expiry is what remains of the message expiry interval, in seconds.
	Expiry    uint32
	HasExpiry bool
	// SubscriptionIDs, Alias, OmitTopic and the expiry are ignored before MQTT 5. Alias 0 means none.
	SubscriptionIDs []uint32
	Alias           uint16
	OmitTopic       bool
	// OmitPayload counts the payload in the packet's length, but leaves it to the caller to send it.
	OmitPayload bool
}

// AppendPublish encodes m as a PUBLISH and appends it to dst. QoS, Retain and expiry come from o, not from m.
func AppendPublish(dst []byte, version byte, m *session.Message, o PublishOptions) []byte {
	topic := m.Topic
	if version == Version5 && o.OmitTopic {
		topic = ""
	}
	props, rest := publishSizes(version, m, o)
	first := TypePublish<<4 | o.QoS<<1
	if o.Dup {
		first |= 0x08
	}
	if o.Retain {
		first |= 0x01
	}
	payload := m.Payload
	if o.OmitPayload {
		payload = nil
	}
	dst = slices.Grow(dst, 1+varintSize(uint32(rest))+rest-len(m.Payload)+len(payload))
	dst = append(dst, first)
	dst = binary.AppendUvarint(dst, uint64(rest))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(topic)))
	dst = append(dst, topic...)
	if o.QoS > 0 {
		dst = binary.BigEndian.AppendUint16(dst, o.PacketID)
	}
	if version == Version5 {
		dst = binary.AppendUvarint(dst, uint64(props))
		if o.HasExpiry {
			dst = append(dst, propMessageExpiry)
			dst = binary.BigEndian.AppendUint32(dst, o.Expiry)
		}
		if o.Alias != 0 {
			dst = append(dst, propTopicAlias)
			dst = binary.BigEndian.AppendUint16(dst, o.Alias)
		}
		for _, id := range o.SubscriptionIDs {
			dst = append(dst, propSubscriptionID)
			dst = binary.AppendUvarint(dst, uint64(id))
		}
		dst = append(dst, m.Properties...)
	}
	return append(dst, payload...)
}

// publishSizes returns the values of the Property Length and Remaining Length fields of a PUBLISH.
func publishSizes(version byte, m *session.Message, o PublishOptions) (props, remaining int) {
	remaining = 2 + len(m.Topic) + len(m.Payload)
	if o.QoS > 0 {
		remaining += 2
	}
	if version != Version5 {
		return 0, remaining
	}
	if o.OmitTopic {
		remaining -= len(m.Topic)
	}
	props = len(m.Properties)
	if o.HasExpiry {
		props += 5
	}
	if o.Alias != 0 {
		props += 3
	}
	for _, id := range o.SubscriptionIDs {
		props += 1 + varintSize(id)
	}
	return props, remaining + varintSize(uint32(props)) + props
}

// PublishSize returns the size of the whole PUBLISH in bytes, to check the receiver's Maximum Packet Size.
func PublishSize(version byte, m *session.Message, o PublishOptions) int {
	_, rest := publishSizes(version, m, o)
	return 1 + varintSize(uint32(rest)) + rest
}

// PacketIDOffset returns the offset of the packet ID in a PUBLISH that AppendPublish encoded, or 0 at QoS 0. It
// lets receivers share one encoding and patch in their own IDs.
func PacketIDOffset(frame []byte) int {
	if frame[0]&0x06 == 0 {
		return 0
	}
	i := 1
	for frame[i] >= 0x80 {
		i++
	}
	i++
	return i + 2 + int(binary.BigEndian.Uint16(frame[i:]))
}

// PublishTopics yields each of the packets that AppendPublish encoded into frames, with its topic.
func PublishTopics(frames []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(frame, topic []byte) bool) {
		for rest := frames; len(rest) > 0; {
			remaining, n := binary.Uvarint(rest[1:])
			body, size := rest[1+n:], 1+n+int(remaining)
			if !yield(rest[:size], body[2:][:binary.BigEndian.Uint16(body)]) {
				return
			}
			rest = rest[size:]
		}
	}
}

// PayloadBytes returns the total size of the payloads in QoS 0 packets that AppendPublish encoded.
func PayloadBytes(frames []byte, version byte) (sum int) {
	for len(frames) > 0 {
		remaining, n := binary.Uvarint(frames[1:])
		body := frames[1+n:][:remaining]
		frames, body = frames[1+n+len(body):], body[2+int(binary.BigEndian.Uint16(body)):]
		if version == Version5 {
			props, n := binary.Uvarint(body)
			body = body[n+int(props):]
		}
		sum += len(body)
	}
	return sum
}
