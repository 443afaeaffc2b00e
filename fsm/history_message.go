package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// RecordedMessage is a message in a history. Its Stamp and ExpiresAt are wall times.
type RecordedMessage struct {
	session.Message
	User string // of the publisher
	Will bool
	// Picks are the members that were chosen for shared subscriptions, if the history keeps receipts. Only
	// Client and the subscription's Filter and QoS are stored.
	Picks []Pick
}

// publisherInfo is the origin of a message, besides its client ID. A history records user and will.
type publisherInfo struct {
	user       string
	will       bool
	apiTenant  string // the tenant that published it through the API
	wasDelayed bool   // so its tenant's intake has it already
	isRejected bool   // a connector sets it aside
	rejectedOf string // the publisher of the message that was rejected
}

// historyForMessage returns the history that records m, or nil. The match is cached in topic.
func (ht *historyTable) historyForMessage(topic *topics.Topic[topicMatch], m *session.Message, from publisherInfo) *History {
	cached := &topic.Value
	if cached.historyVersion != ht.streams.version {
		cached.historyVersion, cached.history = ht.streams.version, uint8(slices.Index(ht.list, ht.historyForTopic(topic.Name))+1)
	}
	if cached.history == 0 {
		return nil
	}
	if h := ht.list[cached.history-1]; m.QoS > 0 || h.QoS0 || from.will {
		return h
	}
	return nil
}

// recordMessage appends the message of e to its history, if it has one, and sets e.Recorded and e.Time.
func (ht *historyTable) recordMessage(topic *topics.Topic[topicMatch], e *Event, from publisherInfo) {
	h := ht.historyForMessage(topic, e.Message, from)
	if h == nil {
		return
	}
	m := RecordedMessage{Message: *e.Message, User: from.user, Will: from.will}
	if h.ReceiptsSince != 0 && len(e.Picks) > 0 {
		// The order of matches in a trie differs between nodes.
		m.Picks = slices.Clone(e.Picks)
		slices.SortFunc(m.Picks, func(x, y Pick) int { return strings.Compare(x.Subscription.Filter, y.Subscription.Filter) })
	}
	ht.body = EncodeMessage(ht.body[:0], &m)
	e.Recorded, e.Time = h.Messages, ht.appendToStream(h.Messages, e.Pos, m.Topic, ht.body).Time
	if isSignOfLife := !from.will && (!m.Retain || len(m.Payload) > 0); isSignOfLife && h.ExpectEvery != 0 {
		ht.watchTopic(h, m.Topic)
	}
	if cap(ht.body) > 1<<20 {
		ht.body = nil
	}
}

// These are the protobuf field numbers of logpb.HistoryMessage and logpb.HistoryPick.
const (
	fieldBodyPayload protowire.Number = iota + 1
	fieldBodyProperties
	fieldBodyQoS
	fieldBodyRetain
	fieldBodyPublisher
	fieldBodyUser
	fieldBodyLifetime
	fieldBodyWill
	fieldBodyPicks

	fieldPickFilter protowire.Number = 1
	fieldPickClient protowire.Number = 2
	fieldPickQoS    protowire.Number = 3
)

// EncodeMessage appends m to dst as a logpb.HistoryMessage, the body of a history record. It avoids the
// protobuf library because it runs for every recorded message, and its bytes are hashed.
func EncodeMessage(dst []byte, m *RecordedMessage) []byte {
	dst = appendBytesField(dst, fieldBodyPayload, m.Payload)
	dst = appendBytesField(dst, fieldBodyProperties, m.Properties)
	dst = appendNumberField(dst, fieldBodyQoS, uint64(m.QoS))
	dst = appendNumberField(dst, fieldBodyRetain, protowire.EncodeBool(m.Retain))
	dst = appendBytesField(dst, fieldBodyPublisher, m.Publisher)
	dst = appendBytesField(dst, fieldBodyUser, m.User)
	if m.ExpiresAt != 0 {
		dst = protowire.AppendTag(dst, fieldBodyLifetime, protowire.VarintType)
		dst = protowire.AppendVarint(dst, uint64(m.ExpiresAt-m.Stamp))
	}
	dst = appendNumberField(dst, fieldBodyWill, protowire.EncodeBool(m.Will))
	for _, p := range m.Picks {
		pick := appendBytesField(make([]byte, 0, 128), fieldPickFilter, p.Subscription.Filter)
		pick = appendBytesField(pick, fieldPickClient, p.Client)
		pick = appendNumberField(pick, fieldPickQoS, uint64(p.Subscription.QoS))
		dst = appendBytesField(dst, fieldBodyPicks, pick)
	}
	return dst
}

// DecodeMessage decodes a record of a history's message stream. The result does not point into r.Body.
func DecodeMessage(r Record) (*RecordedMessage, error) {
	var body logpb.HistoryMessage
	if err := proto.Unmarshal(r.Body, &body); err != nil {
		return nil, fmt.Errorf("decode the recorded message at %s: %w", r.Offset, err)
	}
	m := &RecordedMessage{User: body.User, Will: body.Will, Message: session.Message{
		Topic: r.Topic, Payload: body.Payload, Properties: body.Properties,
		QoS: byte(body.Qos), Retain: body.Retain, Publisher: body.Publisher, Stamp: r.Time,
	}}
	if body.Lifetime != nil {
		m.ExpiresAt = r.Time + int64(*body.Lifetime)
	}
	for _, p := range body.Picks {
		m.Picks = append(m.Picks, Pick{Client: p.Client, Subscription: session.Subscription{Filter: p.Filter, QoS: byte(p.Qos)}})
	}
	return m, nil
}
