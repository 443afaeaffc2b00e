package main

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/internal/seqcheck"
)

// maxExamples is how many lost messages a report names.
const maxExamples = 10

// stream identifies the numbered messages of one publisher on one topic, within the whole fleet.
type stream uint32

// header is the first 16 bytes of a payload.
type header struct {
	stream   stream
	sequence uint32 // from 0
	sent     int64  // when the message was first sent, in Unix nanoseconds
}

func (h header) payload(size int) []byte {
	b := make([]byte, size)
	binary.BigEndian.PutUint32(b, uint32(h.stream))
	binary.BigEndian.PutUint32(b[4:], h.sequence)
	binary.BigEndian.PutUint64(b[8:], uint64(h.sent))
	return b
}

func parseHeader(payload []byte, size int) (header, bool) {
	if len(payload) != size {
		return header{}, false
	}
	h := header{
		stream:   stream(binary.BigEndian.Uint32(payload)),
		sequence: binary.BigEndian.Uint32(payload[4:]),
		sent:     int64(binary.BigEndian.Uint64(payload[8:])),
	}
	return h, h.sent > 0
}

// outbox is a stream at its publisher. A message is repeated until it is acknowledged, and only then
// is the next one sent. So the acknowledged messages are those with a number below Acknowledged.
type outbox struct {
	Topic        string
	Acknowledged uint32

	stream stream
	sent   uint32
}

// inbox is what one subscriber has received of the streams that it expects.
type inbox struct {
	Name string
	// A subscriber is owed all acknowledged messages, unless it has a clean session and was interrupted.
	Persistent, Interrupted bool
	Streams                 map[stream]*arrivals
}

// arrivals are the messages of one stream at one subscriber.
type arrivals struct {
	Flow seqcheck.Flow

	topic string // that they must have; empty for any
	storm bool   // the publisher or the subscriber takes part in storms
}

// messageRecord is what was acknowledged to publishers and what reached subscribers.
type messageRecord struct {
	Outboxes map[stream]outbox
	Inboxes  []inbox
}

// copyMessages returns a record that later messages do not change.
func copyMessages(outboxes map[stream]*outbox, inboxes []*inbox) messageRecord {
	r := messageRecord{Outboxes: make(map[stream]outbox, len(outboxes))}
	for s, out := range outboxes {
		r.Outboxes[s] = *out
	}
	for _, in := range inboxes {
		copied := *in
		copied.Streams = make(map[stream]*arrivals, len(in.Streams))
		for s, a := range in.Streams {
			flow := a.Flow
			flow.Missing = slices.Clone(flow.Missing)
			copied.Streams[s] = &arrivals{Flow: flow}
		}
		r.Inboxes = append(r.Inboxes, copied)
	}
	return r
}

func (r *messageRecord) merge(o messageRecord) {
	if r.Outboxes == nil {
		r.Outboxes = map[stream]outbox{}
	}
	maps.Copy(r.Outboxes, o.Outboxes)
	r.Inboxes = append(r.Inboxes, o.Inboxes...)
}

// losses compare the acknowledged messages with those that arrived.
type losses struct {
	owed, lost        int // deliveries
	persistent, clean int // subscribers that were checked
	examples          []string
}

func (r *messageRecord) findLosses() (l losses) {
	for _, in := range r.Inboxes {
		switch {
		case in.Persistent:
			l.persistent++
		case in.Interrupted:
			continue
		default:
			l.clean++
		}
		for s, a := range in.Streams {
			l.add(in.Name, r.Outboxes[s], &a.Flow)
		}
	}
	return l
}

func (l *losses) add(subscriber string, out outbox, got *seqcheck.Flow) {
	l.owed += int(out.Acknowledged)
	for _, gap := range got.Lost(out.Acknowledged) {
		l.lost += int(gap.To-gap.From) + 1
		for n := gap.From; n <= gap.To && len(l.examples) < maxExamples; n++ {
			l.examples = append(l.examples, fmt.Sprintf("%s did not get message %d of %s", subscriber, n+1, out.Topic))
		}
	}
}
