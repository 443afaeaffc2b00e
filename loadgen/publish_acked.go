package loadgen

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"
)

// The states of a QoS 1 or 2 publisher's packet ID. In idReleased, PUBREL was sent and PUBCOMP is awaited.
const (
	idFree byte = iota
	idSent      // waiting for PUBACK or PUBREC
	idReleased
)

// ackedSender publishes at QoS 1 or 2 with a window of in-flight messages. Acknowledgements drive it: the
// packet IDs that one read frees are reused by one write.
type ackedSender struct {
	p *publisher

	mu      sync.Mutex
	free    []uint16 // ring buffer of the nfree unused packet IDs, with the oldest at head
	head    int
	nfree   int
	state   []byte  // by packet ID
	sentAt  []int64 // by packet ID, in run.now time
	pubrels []byte  // encoded PUBRELs for the next write
	due     []int64 // if paced, the scheduled send times of the messages that wait for the window
	paced   bool
	closed  bool // the pacer will schedule no more messages

	latency    histogram // PUBLISH to PUBACK or PUBCOMP
	completed  uint64    // acknowledged messages, including refused ones
	refused    uint64    // acknowledged with a reason code of 0x80 or above
	unexpected uint64    // acknowledgements that match no in-flight message
}

func newAckedSender(p *publisher, window int) *ackedSender {
	a := &ackedSender{p: p, free: make([]uint16, window), nfree: window,
		state: make([]byte, window+1), sentAt: make([]int64, window+1), paced: p.run.cfg.isPaced()}
	for i := range a.free {
		a.free[i] = uint16(i + 1)
	}
	return a
}

// run publishes and reads acknowledgements until every message has been acknowledged or the connection fails.
func (a *ackedSender) run() error {
	p := a.p
	defer close(p.done)
	buf, have := make([]byte, 8<<10), 0
	a.mu.Lock()
	a.latency.prefault(buf)
	err := a.fillWindow()
	done := a.isDoneLocked()
	a.mu.Unlock()
	for err == nil && !done {
		var n int
		if n, err = p.conn.Read(buf[have:]); err != nil {
			if a.isDone() { // endPacing interrupted the read
				return nil
			}
			break
		}
		have += n
		var used int
		if used, done, err = a.handlePackets(buf[:have]); err == nil {
			have = copy(buf, buf[used:have])
		}
	}
	if err != nil {
		return p.connError(err)
	}
	return nil
}

// handlePackets processes the complete packets in b, which occupy used bytes, and then refills the window.
func (a *ackedSender) handlePackets(b []byte) (used int, done bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.p.run.now()
	used, err = forEachPacket(b, func(first byte, body []byte) error { return a.handlePacket(first>>4, body, now) })
	if err == nil {
		err = a.fillWindow()
	}
	return used, a.isDoneLocked(), err
}

// handlePacket advances the in-flight message that a PUBACK, PUBREC or PUBCOMP is for. The caller holds mu.
func (a *ackedSender) handlePacket(kind byte, body []byte, now int64) error {
	switch kind {
	case packetPuback, packetPubrec, packetPubcomp:
	case packetDisconnect:
		return fmt.Errorf("the broker disconnected: % x", body)
	default:
		return nil
	}
	if len(body) < 2 {
		return errMalformed
	}
	id := binary.BigEndian.Uint16(body)
	refused := len(body) > 2 && body[2] >= 0x80
	state := idFree
	if int(id) < len(a.state) {
		state = a.state[id]
	}
	qos2 := a.p.run.cfg.QoS == 2
	switch {
	case kind == packetPuback && state == idSent && !qos2,
		kind == packetPubcomp && state == idReleased,
		kind == packetPubrec && state == idSent && qos2 && refused:
		a.completeMessage(id, refused, now)
	case kind == packetPubrec && state == idSent && qos2:
		a.state[id] = idReleased
		a.pubrels = appendAck(a.pubrels, packetPubrel, id)
	default:
		a.unexpected++
	}
	return nil
}

// completeMessage counts the final acknowledgement of a message and frees its packet ID. The caller holds mu.
func (a *ackedSender) completeMessage(id uint16, refused bool, now int64) {
	a.latency.add(now - a.sentAt[id])
	a.state[id] = idFree
	a.free[(a.head+a.nfree)%len(a.free)] = id
	a.nfree++
	a.completed++
	if refused {
		a.refused++
	}
	a.p.run.acked.Add(1)
}

// isDoneLocked reports whether every message has been sent and acknowledged. The caller holds mu.
func (a *ackedSender) isDoneLocked() bool {
	if a.nfree < len(a.free) {
		return false
	}
	if a.paced {
		return a.closed && len(a.due) == 0
	}
	return a.p.shouldStop()
}

// fillWindow sends the pending PUBRELs and as many new messages as the window allows. The caller holds mu.
func (a *ackedSender) fillWindow() error {
	for first := true; ; first = false {
		n := 0
		if a.paced {
			n = min(a.nfree, len(a.due), a.p.packets.capacity())
		} else if !a.p.shouldStop() {
			n = a.p.nextBatchSize(a.nfree)
		}
		if n == 0 && (!first || len(a.pubrels) == 0) {
			return nil
		}
		if err := a.writeBatch(n); err != nil {
			return err
		}
	}
}

// writeBatch sends the pending PUBRELs and n new messages in one write. The caller holds mu.
func (a *ackedSender) writeBatch(n int) error {
	p := a.p
	now, seq := p.run.now(), p.sent.Load()
	for i := range n {
		id := a.free[a.head]
		a.head = (a.head + 1) % len(a.free)
		a.state[id], a.sentAt[id] = idSent, now
		p.packets.patch(i, id, seq+uint32(i), now)
	}
	a.nfree -= n
	if a.paced {
		for _, due := range a.due[:n] {
			p.lag.add(now - due)
		}
		a.due = a.due[:copy(a.due, a.due[n:])]
	}
	b := p.packets.buf[:n*p.packets.size]
	if len(a.pubrels) > 0 {
		a.pubrels = append(a.pubrels, b...)
		b = a.pubrels
	}
	_, err := p.conn.Write(b)
	a.pubrels = a.pubrels[:0]
	p.sent.Add(uint32(n))
	return err
}

// sendPaced queues one message that was scheduled for the time due, and sends it if the window is not full.
func (a *ackedSender) sendPaced(due int64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.due = append(a.due, due)
	return a.fillWindow()
}

// isDone takes mu and reports whether every message has been sent and acknowledged.
func (a *ackedSender) isDone() (done bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.isDoneLocked()
}

// endPacing records that no more messages will be scheduled. If none is in flight, it interrupts run's read.
func (a *ackedSender) endPacing() {
	a.mu.Lock()
	a.closed = true
	done := a.isDoneLocked()
	a.mu.Unlock()
	if done {
		a.p.conn.SetReadDeadline(time.Now())
	}
}
