package codec

import (
	"encoding/binary"
	"encoding/hex"
	"iter"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// UserProperty is an MQTT 5 user property: a key and a value.
type UserProperty = packets.UserProperty

// AppendUserProperty appends a user property to the encoded properties of a message. Key and value must be UTF-8
// without NUL, of at most 65,535 bytes each.
func AppendUserProperty(dst []byte, key, value string) []byte {
	dst = append(binary.BigEndian.AppendUint16(append(dst, propUser), uint16(len(key))), key...)
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(value))), value...)
}

// AppendContentType appends an encoded Content Type property. It must be UTF-8 of at most 65,535 bytes.
func AppendContentType(dst []byte, contentType string) []byte {
	return append(binary.BigEndian.AppendUint16(append(dst, propContentType), uint16(len(contentType))), contentType...)
}

// AppendResponseTopic appends an encoded Response Topic property. The topic must be valid.
func AppendResponseTopic[T string | []byte](dst []byte, topic T) []byte {
	return append(binary.BigEndian.AppendUint16(append(dst, propResponseTopic), uint16(len(topic))), topic...)
}

// AppendCorrelationData appends an encoded Correlation Data property. data must not exceed 65,535 bytes.
func AppendCorrelationData(dst, data []byte) []byte {
	return append(binary.BigEndian.AppendUint16(append(dst, propCorrelationData), uint16(len(data))), data...)
}

// UserProperties yields the key and value of each user property in the encoded properties of a message.
func UserProperties(props []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for ps := (propertyReader{reader: reader{b: props}, where: inPublish}); len(ps.b) > 0 && ps.err == nil; {
			r := reader{b: ps.b[1:]}
			if id, _, _ := ps.next(); id == propUser && ps.err == nil && !yield(r.bytes(), r.bytes()) {
				return
			}
		}
	}
}

// ContentType returns the Content Type in the encoded properties of a message, or "".
func ContentType(props []byte) string { return string(findProperty(props, propContentType)) }

// ResponseTopic returns the Response Topic in the encoded properties of a message, or "".
func ResponseTopic(props []byte) string { return string(findProperty(props, propResponseTopic)) }

// CutResponseTopic returns the Response Topic in the encoded properties of a message, or nil, and the properties around it.
func CutResponseTopic(props []byte) (before, topic, after []byte) {
	for ps := (propertyReader{reader: reader{b: props}, where: inPublish}); len(ps.b) > 0 && ps.err == nil; {
		before = props[:len(props)-len(ps.b)]
		if id, _, data := ps.next(); id == propResponseTopic {
			return before, data, ps.b
		}
	}
	return props, nil, nil
}

// CorrelationData returns the Correlation Data in the encoded properties of a message, or nil.
func CorrelationData(props []byte) []byte { return findProperty(props, propCorrelationData) }

func findProperty(props []byte, want byte) []byte {
	for ps := (propertyReader{reader: reader{b: props}, where: inPublish}); len(ps.b) > 0 && ps.err == nil; {
		if id, _, data := ps.next(); id == want {
			return data
		}
	}
	return nil
}

// Origin is the broker's metadata about a message, for which MQTT has no fields. The broker passes it to
// connectors as the first user property, so that no publisher can forge it. It never leaves the process.
type Origin struct {
	Pos       session.Pos // the position in the Raft log; 0 if the message is not in a durable queue
	Stamp     int64
	QoS       byte // as it was published
	Publisher string
	Deadline  int64 // as in session.Message
}

// Only a request has the deadline. An origin without one is also stored, with a message that a sink retries.
const (
	originSize        = 8 + 8 + 1
	requestOriginSize = originSize + 8
)

// AppendOrigin encodes o as a user property and appends it to dst.
func AppendOrigin(dst []byte, o Origin) []byte {
	var raw [requestOriginSize]byte
	binary.BigEndian.PutUint64(raw[:], uint64(o.Pos))
	binary.BigEndian.PutUint64(raw[8:], uint64(o.Stamp))
	raw[16] = o.QoS
	size := byte(originSize)
	if o.Deadline != 0 {
		binary.BigEndian.PutUint64(raw[originSize:], uint64(o.Deadline))
		size = requestOriginSize
	}
	dst = hex.AppendEncode(append(dst, propUser, 0, 2*size), raw[:size])
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(o.Publisher))), o.Publisher...)
}

// CutOrigin decodes the Origin at the start of a message's properties, and returns the remaining properties.
func CutOrigin(props []byte) (o Origin, rest []byte, err error) {
	r := reader{b: props}
	id, key, publisher := r.byte(), r.bytes(), r.bytes()
	var raw [requestOriginSize]byte
	if r.err != nil || id != propUser || len(key) != 2*originSize && len(key) != 2*requestOriginSize {
		return o, nil, malformed("message without an origin")
	}
	_, err = hex.Decode(raw[:], key)
	return Origin{
		Pos: session.Pos(binary.BigEndian.Uint64(raw[:])), Stamp: int64(binary.BigEndian.Uint64(raw[8:])), QoS: raw[16],
		Publisher: string(publisher), Deadline: int64(binary.BigEndian.Uint64(raw[originSize:])),
	}, r.b, err
}
