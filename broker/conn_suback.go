package broker

import (
	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// subAcks holds the encoded SUBACKs or UNSUBACKs for one batch of requests. Batches are answered in order.
type subAcks struct {
	packets        []byte
	synced         <-chan struct{}     // closed when they may be sent; nil if there is no need to wait
	retained       []*retainedDelivery // retained deliveries that may start after the SUBACK
	historyFilters []string            // history replays that may start after it
}

// maxPendingSubAcks is how many batches of SUBACKs may wait for other nodes before the reader blocks.
const maxPendingSubAcks = 256

// encodeSubAcks encodes a SUBACK or UNSUBACK for each request in burst. reasons has a code for each filter.
func (c *client) encodeSubAcks(burst []*packets.Packet, typ byte, reasons []byte) (out []byte) {
	for _, p := range burst {
		n := len(p.Filters)
		ack := &packets.Packet{FixedHeader: packets.FixedHeader{Type: typ}, ProtocolVersion: c.version, PacketID: p.PacketID, ReasonCodes: reasons[:n]}
		ack.Mods.MaxSize = uint32(c.maxPacketOut)
		var err error
		if out, err = codec.AppendPacket(out, ack); err != nil {
			c.disconnect(closeInfo{
				reason: codec.ReasonPacketTooLarge, will: true, cause: fsm.ReasonLimit,
				detail: "an acknowledgement exceeds the client's Maximum Packet Size",
			})
			return nil
		}
		reasons = reasons[n:]
	}
	return out
}

// queueSubAcks sends a once the other nodes know its filters and all earlier ones are sent. The reader calls
// it.
func (c *client) queueSubAcks(a subAcks) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	c.blockReaderUntil(func() bool { return len(o.subacks) < maxPendingSubAcks })
	if len(o.subacks) == 0 && a.isSynced() {
		c.sendSubAcks(a)
		return
	}
	if o.subacks = append(o.subacks, a); len(o.subacks) == 1 {
		c.spawn(func() { c.subAckLoop(a) })
	}
}

// isSynced reports whether a no longer has to wait for other nodes to learn its filters.
func (a *subAcks) isSynced() bool {
	select {
	case <-a.synced:
		return true
	default:
		return a.synced == nil
	}
}

// subAckLoop sends the queued SUBACKs, starting with a, as the other nodes learn their filters. It has its
// own goroutine, because a client may wait for a SUBACK before it acknowledges earlier retained messages.
func (c *client) subAckLoop(a subAcks) {
	for more := true; more; a, more = c.sendFirstSubAcks() {
		if a.synced != nil {
			select {
			case <-a.synced:
			case <-c.b.ctx.Done():
			}
		}
	}
}

// sendFirstSubAcks sends and removes the head of the queue of SUBACKs, and returns the next one.
func (c *client) sendFirstSubAcks() (next subAcks, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	c.sendSubAcks(o.subacks[0])
	if len(o.subacks) >= maxPendingSubAcks {
		c.cond.Broadcast()
	}
	if o.subacks = o.subacks[1:]; len(o.subacks) == 0 {
		o.subacks = nil
		return subAcks{}, false
	}
	return o.subacks[0], true
}

// sendSubAcks passes a to the writer, and starts its retained deliveries and history replays. The caller
// holds mu.
func (c *client) sendSubAcks(a subAcks) {
	o := &c.out
	if o.closing || o.closed {
		return
	}
	o.control = append(o.control, a.packets...)
	c.wakeWriter()
	for _, f := range a.retained {
		f.subackQueued = true
	}
	o.retained.start()
	o.replays.unblock(a.historyFilters)
}
