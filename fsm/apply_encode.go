package fsm

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// These are the protobuf field numbers of logpb.Publish.
const (
	fieldPubClient     protowire.Number = 1
	fieldPubEpoch      protowire.Number = 2
	fieldPubTopic      protowire.Number = 3
	fieldPubPayload    protowire.Number = 4
	fieldPubQoS        protowire.Number = 5
	fieldPubRetain     protowire.Number = 6
	fieldPubPacketID   protowire.Number = 7
	fieldPubProperties protowire.Number = 8
	fieldPubExpiry     protowire.Number = 9
)

// ItemSize returns the encoded size of a command, which is how many bytes AppendItem appends.
func ItemSize(it *logpb.Item) int {
	if p, ok := it.Kind.(*logpb.Item_Publish); ok && p.Publish != nil {
		n := sizePublish(p.Publish)
		return 1 + protowire.SizeBytes(n)
	}
	return proto.Size(it)
}

// AppendItem appends the protobuf encoding of a command. Publishes, which fill most of the Raft log, are
// encoded by hand to the same bytes. A string that is not UTF-8 is an error, because no node could decode it.
func AppendItem(dst []byte, it *logpb.Item) ([]byte, error) {
	k, ok := it.Kind.(*logpb.Item_Publish)
	if !ok || k.Publish == nil || !utf8.ValidString(k.Publish.Topic) || !utf8.ValidString(k.Publish.Client) {
		return proto.MarshalOptions{}.MarshalAppend(dst, it)
	}
	p := k.Publish
	dst = protowire.AppendTag(dst, fieldItemPublish, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(sizePublish(p)))
	dst = appendBytesField(dst, fieldPubClient, p.Client)
	dst = appendNumberField(dst, fieldPubEpoch, p.Epoch)
	dst = appendBytesField(dst, fieldPubTopic, p.Topic)
	dst = appendBytesField(dst, fieldPubPayload, p.Payload)
	dst = appendNumberField(dst, fieldPubQoS, uint64(p.Qos))
	if p.Retain {
		dst = appendNumberField(dst, fieldPubRetain, 1)
	}
	dst = appendNumberField(dst, fieldPubPacketID, uint64(p.PacketId))
	dst = appendBytesField(dst, fieldPubProperties, p.Properties)
	if p.Expiry != nil { // an expiry of 0 differs from no expiry
		dst = protowire.AppendTag(dst, fieldPubExpiry, protowire.VarintType)
		dst = protowire.AppendVarint(dst, uint64(*p.Expiry))
	}
	return dst, nil
}

func sizePublish(p *logpb.Publish) int {
	n := sizeBytesField(len(p.Client)) + sizeNumberField(p.Epoch) + sizeBytesField(len(p.Topic)) + sizeBytesField(len(p.Payload)) +
		sizeNumberField(uint64(p.Qos)) + sizeNumberField(uint64(p.PacketId)) + sizeBytesField(len(p.Properties))
	if p.Retain {
		n += sizeNumberField(1)
	}
	if p.Expiry != nil {
		n += 1 + protowire.SizeVarint(uint64(*p.Expiry))
	}
	return n
}

// These are the protobuf field numbers of logpb.Message.
const (
	fieldTopic      protowire.Number = 1
	fieldPayload    protowire.Number = 2
	fieldProperties protowire.Number = 3
	fieldQoS        protowire.Number = 4
	fieldRetain     protowire.Number = 5
	fieldPublisher  protowire.Number = 6
	fieldStamp      protowire.Number = 7
	fieldExpiresAt  protowire.Number = 8
	fieldFilters    protowire.Number = 9
	fieldReceipt    protowire.Number = 10
	fieldDeadline   protowire.Number = 11
)

// appendMessage appends m as an encoded logpb.Message, with the IDs of the filters for which it is queued. It
// avoids the protobuf library because it runs for every stored message.
func appendMessage(dst []byte, m *session.Message, filters []*filter) []byte {
	dst = appendBytesField(dst, fieldTopic, m.Topic)
	dst = appendBytesField(dst, fieldPayload, m.Payload)
	dst = appendBytesField(dst, fieldProperties, m.Properties)
	dst = appendNumberField(dst, fieldQoS, uint64(m.QoS))
	if m.Retain {
		dst = appendNumberField(dst, fieldRetain, 1)
	}
	dst = appendBytesField(dst, fieldPublisher, m.Publisher)
	dst = appendNumberField(dst, fieldStamp, uint64(m.Stamp))
	dst = appendNumberField(dst, fieldExpiresAt, uint64(m.ExpiresAt))
	if len(filters) > 0 {
		dst = protowire.AppendTag(dst, fieldFilters, protowire.BytesType)
		dst = protowire.AppendVarint(dst, uint64(sizeFilterIDs(filters)))
		for _, f := range filters {
			dst = protowire.AppendVarint(dst, f.id)
		}
	}
	dst = appendNumberField(dst, fieldReceipt, uint64(m.Receipt))
	return appendNumberField(dst, fieldDeadline, uint64(m.Deadline))
}

// sizeMessage returns how many bytes appendMessage appends.
func sizeMessage(m *session.Message, filters []*filter) int {
	n := sizeBytesField(len(m.Topic)) + sizeBytesField(len(m.Payload)) + sizeBytesField(len(m.Properties)) +
		sizeNumberField(uint64(m.QoS)) + sizeBytesField(len(m.Publisher)) + sizeNumberField(uint64(m.Deadline)) +
		sizeNumberField(uint64(m.Stamp)) + sizeNumberField(uint64(m.ExpiresAt)) + sizeNumberField(uint64(m.Receipt))
	if m.Retain {
		n += sizeNumberField(1)
	}
	return n + sizeBytesField(sizeFilterIDs(filters))
}

func sizeFilterIDs(filters []*filter) (n int) {
	for _, f := range filters {
		n += protowire.SizeVarint(f.id)
	}
	return n
}

// appendBytesField appends a protobuf field unless it is empty. appendNumberField likewise omits 0.
func appendBytesField[T string | []byte](dst []byte, field protowire.Number, v T) []byte {
	if len(v) == 0 {
		return dst
	}
	dst = protowire.AppendTag(dst, field, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(len(v)))
	return append(dst, v...)
}

func appendNumberField(dst []byte, field protowire.Number, v uint64) []byte {
	if v == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, field, protowire.VarintType), v)
}

// sizeBytesField is the encoded size of a field of n bytes. A tag is one byte, as all numbers are below 16.
func sizeBytesField(n int) int {
	if n == 0 {
		return 0
	}
	return 1 + protowire.SizeBytes(n)
}

func sizeNumberField(v uint64) int {
	if v == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(v)
}

// MessageRecord converts m to the protobuf form that the Raft log and the store use.
func MessageRecord(m *session.Message) *logpb.Message {
	return &logpb.Message{
		Topic: m.Topic, Payload: m.Payload, Properties: m.Properties, Qos: uint32(m.QoS),
		Retain: m.Retain, Publisher: m.Publisher, Stamp: m.Stamp, ExpiresAt: m.ExpiresAt, Receipt: uint64(m.Receipt),
		Deadline: m.Deadline,
	}
}

func messageOf(r *logpb.Message) *session.Message {
	if r == nil {
		return nil
	}
	return &session.Message{
		Topic: r.Topic, Payload: r.Payload, Properties: r.Properties, QoS: byte(r.Qos),
		Retain: r.Retain, Publisher: r.Publisher, Stamp: r.Stamp, ExpiresAt: r.ExpiresAt, Receipt: session.Pos(r.Receipt),
		Deadline: r.Deadline,
	}
}

func subscriptionOf(r *logpb.Subscription) session.Subscription {
	return session.Subscription{
		Filter: r.Filter, QoS: byte(r.Qos), NoLocal: r.NoLocal,
		RetainAsPublished: r.RetainAsPublished, RetainHandling: byte(r.RetainHandling), ID: r.Id,
	}
}

func outboundQoS2Of(r *logpb.Out) session.Out {
	return session.Out{
		Pos: session.Pos(r.Pos), Copy: session.Copy(r.Copy), PacketID: uint16(r.PacketId),
		State: session.OutState(r.State), Message: messageOf(r.Message), Skipped: r.Skipped, QoS1: r.Qos1, Share: r.Share,
	}
}

// SubscriptionRecord converts s to the protobuf form that the Raft log and the store use.
func SubscriptionRecord(s session.Subscription) *logpb.Subscription {
	return &logpb.Subscription{
		Filter: s.Filter, Qos: uint32(s.QoS), NoLocal: s.NoLocal,
		RetainAsPublished: s.RetainAsPublished, RetainHandling: uint32(s.RetainHandling), Id: s.ID,
	}
}
