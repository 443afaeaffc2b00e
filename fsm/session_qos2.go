package fsm

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// inboundQoS2 maps the packet IDs of a client's QoS 2 messages that await PUBREL to the messages' fingerprints.
type inboundQoS2 map[uint16]uint64

// noFingerprint marks a QoS 2 message received below levelHandover. Its packet ID alone identifies it.
const noFingerprint = 0

// fingerprintOf hashes a QoS 2 message, to distinguish it from others with the same packet ID. The result is
// stored, so it must be the same on every node and in every version.
func fingerprintOf(topic string, payload []byte) uint64 {
	var d xxhash.Digest
	d.Reset()
	// These writes cannot fail. A topic never contains NUL.
	_, _ = d.WriteString(topic)
	_, _ = d.WriteString("\x00")
	_, _ = d.Write(payload)
	return d.Sum64() | 1 // not noFingerprint
}

// recordInboundQoS2 records a QoS 2 message from the client of s, and returns false for a duplicate
// [MQTT-4.3.3-10]. A client that has lost its state reuses packet IDs that its session still holds, so a
// duplicate must also have the same topic and payload. DUP is ignored, because some clients do not set it.
func (a *applier) recordInboundQoS2(s *sess, id uint16, topic string, payload []byte) (first bool) {
	fingerprint, value := uint64(noFingerprint), []byte(nil)
	if a.level >= levelHandover {
		fingerprint = fingerprintOf(topic, payload)
		value = uint64Value(fingerprint)
	}
	if was, known := s.received[id]; known && (was == fingerprint || was == noFingerprint || fingerprint == noFingerprint) {
		return false
	}
	if s.received == nil {
		s.received = inboundQoS2{}
	}
	s.received[id] = fingerprint
	a.set(receivedKey(s.client, id), value)
	return true
}

// parseFingerprint decodes the stored hash of an inbound QoS 2 message.
func parseFingerprint(v []byte) (fingerprint uint64, err error) {
	if len(v) == 0 {
		return noFingerprint, nil
	}
	if fingerprint, err = parseUint64(v); err != nil {
		return 0, fmt.Errorf("compute the fingerprint of a QoS 2 message: %w", err)
	}
	return fingerprint, nil
}

// applyPubrel frees the packet ID of an inbound QoS 2 message.
func (a *applier) applyPubrel(c *logpb.Rel, r *Result) {
	s := a.sessionAtEpoch(c.Client, c.Epoch, r)
	if s == nil {
		return
	}
	id := uint16(c.PacketId)
	_, found := s.received[id]
	r.Found = []bool{found}
	if found {
		delete(s.received, id)
		a.del(receivedKey(c.Client, id))
	}
}

// applyOutbound records the new states of QoS 2 messages in flight to a client. r.Found says which it accepted.
func (a *applier) applyOutbound(c *logpb.Outbound, r *Result) {
	s := a.sessionAtEpoch(c.Client, c.Epoch, r)
	if s == nil {
		return
	}
	r.Found = make([]bool, len(c.Marks))
	skipped := s.skipped
	for i, m := range c.Marks {
		p := session.Pos(m.Pos)
		if p.Retained() {
			r.Found[i] = a.applyRetainedOut(s, m)
			continue
		}
		if p <= s.cursorPos() && !a.acceptTrimmedOutState(s, m) {
			continue
		}
		if m.Copy != 0 {
			m = withCopyState(s.outbound[p], m)
		}
		if r.Found[i] = !isSkipped(m) || a.detachSkipped(s, m); !r.Found[i] {
			continue
		}
		if session.OutState(m.State) == session.OutDone && p <= s.cursorPos() {
			a.deleteOutState(s, p)
			continue
		}
		a.putOutState(s, m)
	}
	if skipped+s.skipped > 0 {
		a.scheduleGroupsOf(s)
	}
}

// withCopyState returns the record of a message that is sent in separate copies, after one of them has reached
// state m. old may be nil. The record has the lowest state of its copies, so it lasts until all are complete.
func withCopyState(old, m *logpb.Out) *logpb.Out {
	rec := &logpb.Out{Pos: m.Pos, State: m.State}
	for _, other := range old.GetCopies() {
		if other.Copy != m.Copy {
			rec.Copies, rec.State = append(rec.Copies, other), min(rec.State, other.State)
		}
	}
	rec.Copies = append(rec.Copies, m)
	if session.OutState(rec.State) == session.OutSent {
		rec.Message = old.GetMessage()
	}
	return rec
}

// copyStates returns the outbound QoS 2 state of each copy in a stored record.
func copyStates(rec *logpb.Out) []*logpb.Out {
	if len(rec.Copies) == 0 {
		return []*logpb.Out{rec}
	}
	return rec.Copies
}

// setOutState records the state of an outbound QoS 2 message in memory only.
func (s *sess) setOutState(o *logpb.Out) {
	if s.outbound == nil {
		s.outbound = map[session.Pos]*logpb.Out{}
	}
	s.countSkipped(s.outbound[session.Pos(o.Pos)], o)
	s.outbound[session.Pos(o.Pos)] = o
}

// putOutState records the state of an outbound QoS 2 message in memory and in the store.
func (a *applier) putOutState(s *sess, o *logpb.Out) {
	a.sentMessages.add(o)
	a.sentMessages.remove(a.batch, s.outbound[session.Pos(o.Pos)])
	s.setOutState(o)
	a.setProto(outboundKey(s.client, session.Pos(o.Pos)), o)
}

func (a *applier) deleteOutState(s *sess, p session.Pos) {
	a.sentMessages.remove(a.batch, s.outbound[p])
	s.countSkipped(s.outbound[p], nil)
	delete(s.outbound, p)
	a.del(outboundKey(s.client, p))
}
