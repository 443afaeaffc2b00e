package broker

import (
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// encoder holds what decides the bytes of a client's packets. Only the handshake writes it, except for aliases, which
// client.mu guards.
type encoder struct {
	version      byte
	ownEncoding  bool               // cannot share encoded packets with other clients
	maxPacketOut int                // the client's Maximum Packet Size; 0 means no limit
	namespace    *tenancy.Namespace // nil for a client of the park
	maxAliases   int                // topic aliases that we may use towards the client
	aliases      map[string]uint16
}

// encodingCount is how many encodings of a message its receivers can share: before MQTT 5 and with it, each for the park
// and for a tenant. Only a broadcast reaches several tenants, and is the same for all.
const encodingCount = 4

// encoding returns which of them the client needs.
func (e *encoder) encoding() (index int) {
	if e.version == 5 {
		index = 1
	}
	if e.namespace != nil {
		index += 2
	}
	return index
}

// encodePublish appends m to dst as a PUBLISH in the client's encoding.
func (e *encoder) encodePublish(dst []byte, m *session.Message, o codec.PublishOptions) []byte {
	if e.namespace == nil {
		return codec.AppendPublish(dst, e.version, m, o)
	}
	var buf [256]byte
	topic, props := e.namespace.ShortMessage(m, buf[:0])
	return codec.AppendPublish(dst, e.version, &session.Message{Topic: topic, Payload: m.Payload, Properties: props}, o)
}

// publishSize returns how many bytes encodePublish appends.
func (e *encoder) publishSize(m *session.Message, o codec.PublishOptions) int {
	if e.namespace == nil {
		return codec.PublishSize(e.version, m, o)
	}
	topic, props := e.namespace.ShortMessage(m, nil)
	return codec.PublishSize(e.version, &session.Message{Topic: topic, Payload: m.Payload, Properties: props}, o)
}

// canSharePacket reports whether the client can be sent the same encoded packet as other receivers of m.
// A large message has no such packet, because its payload is written without a copy.
func (e *encoder) canSharePacket(m *session.Message, ids []uint32) bool {
	return len(m.Payload) <= bufSize && (e.version < 5 || (len(ids) == 0 && !e.ownEncoding && m.ExpiresAt == 0))
}

// setTopicAlias sets a topic alias in o. The first topics of a connection get one, and none is reassigned.
func (e *encoder) setTopicAlias(topic string, o *codec.PublishOptions) {
	if e.maxAliases == 0 || len(topic) > maxAliasBytes || playback.HasHistoryPrefix(topic) { // $history topics never repeat.
		return
	}
	if n, ok := e.aliases[topic]; ok {
		o.Alias, o.OmitTopic = n, true
		return
	}
	if len(e.aliases) >= e.maxAliases {
		return
	}
	if e.aliases == nil {
		e.aliases = map[string]uint16{}
	}
	n := uint16(len(e.aliases) + 1)
	e.aliases[topic] = n
	o.Alias = n
}

// fitsMaxPacket reports whether m's PUBLISH packet is within the client's Maximum Packet Size.
func (e *encoder) fitsMaxPacket(m *session.Message, qos byte, ids []uint32) bool {
	if e.maxPacketOut == 0 {
		return true
	}
	if m.Size()+16+len(ids)*5 <= e.maxPacketOut {
		return true
	}
	o := codec.PublishOptions{QoS: qos, PacketID: 1, SubscriptionIDs: ids}
	if e.version == 5 && m.ExpiresAt != 0 {
		o.HasExpiry, o.Expiry = true, 1
	}
	if e.maxAliases > 0 {
		o.Alias = 1 // This may be the packet that carries both the topic and its alias.
	}
	return e.publishSize(m, o) <= e.maxPacketOut
}

// setRemainingExpiry sets in o the time that is left of m's Message Expiry Interval [MQTT-3.3.2-6].
func (e *encoder) setRemainingExpiry(clock *clusterClock, m *session.Message, o *codec.PublishOptions) {
	if m.ExpiresAt == 0 || e.version < 5 {
		return
	}
	left := max(m.ExpiresAt-clock.millis(), 1)
	o.Expiry, o.HasExpiry = uint32((left+999)/1000), true
}
