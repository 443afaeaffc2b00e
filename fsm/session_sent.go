package fsm

import (
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A QoS 2 message must be sent again until its PUBREC, even if it is a retained message that has been replaced, or a trim
// has dropped it from the queue. So the state "sent" holds it. From LevelV070 it holds only the topic of a larger one,
// which is stored once for all sessions, and only on disk.

// maxInlineSent is the size of payload and properties up to which the state "sent" contains its message. It decides what
// apply stores, so changing it needs a feature level.
const maxInlineSent = 256

// SentRecord returns what the state "sent" of a retained message is proposed with at a feature level. If that is only
// the topic, apply refuses the state when it no longer has the message. It must then be proposed with MessageRecord.
func SentRecord(m *session.Message, level uint32) *logpb.Message {
	if level >= LevelV070 && len(m.Payload)+len(m.Properties) > maxInlineSent {
		return &logpb.Message{Topic: m.Topic}
	}
	return MessageRecord(m)
}

// IsTopicOnly reports whether m, the message of a state "sent", must be read with View.Sent.
func IsTopicOnly(m *session.Message) bool { return m.QoS == 0 && len(m.Payload) == 0 }

// refersToSent reports whether o is a state "sent" that has only the topic of its message. o may be nil.
func refersToSent(o *logpb.Out) bool {
	m := o.GetMessage()
	return m != nil && m.Qos == 0 && len(m.Payload) == 0 && session.OutState(o.State) == session.OutSent
}

func sentKey(p session.Pos, topic string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{keySent}, uint64(p)), topic...)
}

// sentMessages counts the states that refer to each stored message, by its key.
type sentMessages map[string]int

// store returns what the state "sent" at p holds of m, and stores m if no other state refers to it yet. The caller must
// then put that state.
func (all sentMessages) store(b *batch, p session.Pos, m *logpb.Message) *logpb.Message {
	if len(m.GetPayload())+len(m.GetProperties()) <= maxInlineSent {
		return m
	}
	if key := sentKey(p, m.Topic); all[string(key)] == 0 {
		b.setProto(key, m)
	}
	return &logpb.Message{Topic: m.Topic}
}

// storeRetained is store for the retained message of a topic. It returns false if the message at p has been replaced and
// no state refers to it. The writes of earlier entries must have been committed.
func (all sentMessages) storeRetained(b *batch, p session.Pos, topic string) bool {
	key := sentKey(p, topic)
	if all[string(key)] > 0 {
		return true
	}
	found := false
	b.readRetained(topic, func(at session.Pos, m *session.Message) {
		if m.Receipt != 0 {
			m.Receipt = m.Receipt.OfRetained()
		}
		if found = at.OfRetained() == p; found {
			b.setProto(key, MessageRecord(m))
		}
	})
	return found
}

// add counts a new state.
func (all sentMessages) add(o *logpb.Out) {
	if refersToSent(o) {
		all[string(sentKey(session.Pos(o.Pos), o.Message.Topic))]++
	}
}

// remove undoes add, and deletes the message with the last state that refers to it. o may be nil.
func (all sentMessages) remove(b *batch, o *logpb.Out) {
	if !refersToSent(o) {
		return
	}
	key := sentKey(session.Pos(o.Pos), o.Message.Topic)
	if all[string(key)]--; all[string(key)] == 0 {
		delete(all, string(key))
		b.del(key)
	}
}

// Sent reads the message of a state "sent" (see View).
func (v *view) Sent(p session.Pos, topic string) (*session.Message, error) {
	m, _, err := v.keepSent(p, &logpb.Message{Topic: topic})
	return m, err
}

// keepSent passes the message that the state "sent" at p holds, or refers to, to the Keeper. It returns nil unless that takes it.
func (v *view) keepSent(p session.Pos, held *logpb.Message) (_ *session.Message, more bool, _ error) {
	m := messageOf(held)
	if IsTopicOnly(m) {
		value, closer, err := v.snap.Get(sentKey(p, m.Topic))
		if err != nil {
			return nil, false, err
		}
		defer closer.Close()
		rec, err := unmarshalBorrowing(value)
		if err != nil {
			return nil, false, err
		}
		m = messageOf(rec)
	}
	take, more := v.keep(p.Message(), m)
	if !take {
		m = nil
	}
	return m, more, nil
}

// Deliveries returns what a connection has to send next (see View).
func (v *view) Deliveries(client string, after session.Pos, limit int) (list []Queued, err error) {
	s := v.visible.session(client)
	if s == nil {
		return nil, nil
	}
	if s.cursorPos() <= after {
		return v.readQueue(nil, s, after, limit)
	}
	// The trim may be newer than the snapshot, which then has the messages in the queue, and not in their states.
	var stored uint64
	if err := readUint64(v.snap, string(namedKey(keyCursor, client)), &stored); err != nil {
		return nil, err
	}
	cursor, more := max(session.Pos(stored), after), true
	err = eachInRange(v.snap, outboundKey(client, after+1), outboundKey(client, cursor+1), func(_, value []byte) (bool, error) {
		o := new(logpb.Out)
		if err := proto.Unmarshal(value, o); err != nil || o.Message == nil || isSkipped(o) {
			return true, err
		}
		m, keepsMore, err := v.keepSent(session.Pos(o.Pos), o.Message)
		if m != nil {
			list = append(list, Queued{Pos: session.Pos(o.Pos), Message: m})
		}
		more = keepsMore && len(list) < limit
		return more, err
	})
	if err != nil || !more {
		return list, err
	}
	return v.readQueue(list, s, cursor, limit-len(list))
}
