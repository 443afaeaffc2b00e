package loadgen

import (
	"context"
	"fmt"
	"slices"
)

// subscriber is an MQTT client that receives, counts and acknowledges messages, all on one goroutine.
type subscriber struct {
	run     *run
	id      string
	addr    string
	filters []string
	conn    *clientConn
	tally   tally

	acks       []byte
	unreleased []uint64 // bitmap of the QoS 2 packet IDs that await PUBREL
	toCredit   []uint32 // indexes of the credits that are not 0
	credits    []int64  // QoS 0 deliveries not yet credited, indexed like tally.flows
}

// open connects to the broker and subscribes to all filters.
func (s *subscriber) open(ctx context.Context) error {
	c := &s.run.cfg
	l, err := connect(ctx, c, s.addr, connectPacket(c, s.id, !c.Persistent, c.Persistent))
	if err != nil {
		return err
	}
	s.conn = l
	for filters := range slices.Chunk(s.filters, filtersPerPacket) {
		if err := l.subscribe(subscribePacket(c.Version, filters, c.QoS), c.Version == 5); err != nil {
			return err
		}
	}
	return nil
}

// resume reconnects to the subscriber's persistent session, and fails if the broker no longer has it.
func (s *subscriber) resume(ctx context.Context) error {
	c := &s.run.cfg
	l, err := connect(ctx, c, s.addr, connectPacket(c, s.id, false, true))
	if err != nil {
		return err
	}
	s.conn = l
	if !l.sessionPresent {
		l.Close()
		return fmt.Errorf("the broker lost the session of %s", s.id)
	}
	return nil
}

// readLoop handles incoming packets until the connection ends, which is an error unless the run closed it.
func (s *subscriber) readLoop() error {
	buf := make([]byte, max(s.run.readSize, len(s.conn.unread)))
	s.tally.latency.prefault(buf)
	have := copy(buf, s.conn.unread)
	for {
		used, err := s.handlePackets(buf[:have])
		if err != nil {
			return err
		}
		have = copy(buf, buf[used:have])
		if have == len(buf) {
			buf = append(buf, make([]byte, len(buf))...)
		}
		n, err := s.conn.Read(buf[have:])
		have += n
		if n == 0 && err != nil {
			if s.run.closing.Load() {
				return nil
			}
			return fmt.Errorf("subscriber %s lost its connection: %w", s.id, err)
		}
	}
}

// handlePackets processes and acknowledges the complete packets at the start of b, and returns their length.
func (s *subscriber) handlePackets(b []byte) (used int, err error) {
	now, v5, fresh := s.run.now(), s.run.cfg.Version == 5, 0
	s.acks = s.acks[:0]
	used, err = forEachPacket(b, func(first byte, body []byte) error {
		switch first >> 4 {
		case packetPublish:
			id, payload, ok := parsePublish(first, body, v5)
			if !ok {
				return errMalformed
			}
			if s.handlePublish(first, id, payload, now) {
				fresh++
			}
		case packetPubrel:
			if len(body) < 2 {
				return errMalformed
			}
			s.handlePubrel(uint16(body[0])<<8 | uint16(body[1]))
		case packetDisconnect:
			if len(body) > 0 && body[0] == 0x97 {
				return fmt.Errorf("subscriber %s was disconnected with 0x97 (quota exceeded), as when it cannot keep up: lower the rate", s.id)
			}
			return fmt.Errorf("subscriber %s was disconnected by the broker: % x", s.id, body)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	s.creditPublishers()
	if fresh > 0 {
		s.run.delivered.Add(int64(fresh))
		s.run.lastArrival.Store(now)
	}
	if len(s.acks) > 0 {
		if _, err := s.conn.Write(s.acks); err != nil && !s.run.closing.Load() {
			return 0, fmt.Errorf("subscriber %s cannot acknowledge: %w", s.id, err)
		}
	}
	return used, nil
}

// handlePublish counts a message, buffers its acknowledgement, and reports whether it is its first delivery.
func (s *subscriber) handlePublish(first byte, id uint16, payload []byte, now int64) bool {
	switch first >> 1 & 3 {
	case 1:
		s.acks = appendAck(s.acks, packetPuback, id)
	case 2:
		s.acks = appendAck(s.acks, packetPubrec, id)
		if s.unreleased == nil {
			s.unreleased = make([]uint64, 1024)
		}
		if s.unreleased[id>>6]&(1<<(id&63)) != 0 {
			return false
		}
		s.unreleased[id>>6] |= 1 << (id & 63)
	}
	h, ok := parseHeader(payload)
	if !ok {
		s.tally.misrouted++
		return false
	}
	fresh := s.tally.record(h, now)
	if fresh && s.credits != nil {
		i := h.publisher - s.tally.firstPublisher
		if s.credits[i] == 0 {
			s.toCredit = append(s.toCredit, i)
		}
		s.credits[i]++
	}
	return fresh
}

func (s *subscriber) handlePubrel(id uint16) {
	if s.unreleased != nil {
		s.unreleased[id>>6] &^= 1 << (id & 63)
	}
	s.acks = appendAck(s.acks, packetPubcomp, id)
}

// creditPublishers frees the space of the QoS 0 messages just received in their publishers' windows.
func (s *subscriber) creditPublishers() {
	for _, i := range s.toCredit {
		s.run.pubs[s.tally.firstPublisher+i].window.credit(s.credits[i])
		s.credits[i] = 0
	}
	s.toCredit = s.toCredit[:0]
}
