package main

import (
	"container/heap"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// outbound is a stream at its publisher. A number is used until it is acknowledged,
// over as many connections as that takes, so every number up to the last
// acknowledged one was acknowledged.
type outbound struct {
	stream stream
	topic  string
	id     uint16 // of its packets: one of a stream is under way at a time
	every  time.Duration
	offset time.Duration // of its first message, so that they do not come together

	due     time.Time // of its next message
	look    time.Time // when it needs its client again
	place   int       // in the agenda
	seq     uint32    // of the last message
	sent    int64     // when that was first sent
	pending bool      // it is not acknowledged
	acked   uint32
}

// window is the nodes' Receive Maximum. A commander of a large fleet has more streams than that.
const window = 1024

// agenda is a heap of streams, by look: a commander has thousands.
type agenda []*outbound

func (a agenda) Len() int           { return len(a) }
func (a agenda) Less(i, j int) bool { return a[i].look.Before(a[j].look) }
func (a agenda) Swap(i, j int) {
	a[i], a[j] = a[j], a[i]
	a[i].place, a[j].place = i, j
}

// Push and Pop are not called: the streams stay the same.
func (agenda) Push(any) {}
func (agenda) Pop() any { return nil }

func (c *client) lookAt(o *outbound, at time.Time) {
	o.look = at
	heap.Fix(c.agenda, o.place)
}

// due writes the messages that are due and a PINGREQ after a silence.
func (c *client) due(now time.Time) error {
	for o := c.first(); o != nil && !now.Before(o.look); o = c.first() {
		switch {
		case o.pending:
			return fmt.Errorf("no PUBACK for %v", ackTimeout)
		case c.w.halted.Load():
			c.lookAt(o, now.Add(pingEvery))
		case c.pending == window:
			c.lookAt(o, now.Add(firstPause))
		default:
			c.w.sample(lag, c.storms, o.due.UnixNano(), now)
			o.seq, o.sent, o.pending = o.seq+1, now.UnixNano(), true
			// Where it fell behind it does not catch up: a device sends what it reads now.
			o.due = o.due.Add(o.every * (1 + now.Sub(o.due)/o.every))
			c.pending++
			c.w.pending.Add(1)
			c.publish(o, now)
		}
	}
	if len(c.out) == 0 && now.Sub(c.spoke) >= pingEvery {
		c.out = append(c.out, rawmqtt.PINGREQ<<4, 0)
	}
	return c.flush(now)
}

// publish has the last message of o written.
func (c *client) publish(o *outbound, now time.Time) {
	p := rawmqtt.Publish{Topic: o.topic, QoS: 1, ID: o.id, Retain: o.retained(), Payload: header{o.stream, o.seq, o.sent}.payload()}
	c.out = append(c.out, p.Packet(version)...)
	c.lookAt(o, now.Add(ackTimeout))
}

// retained tells whether the messages are states.
func (o *outbound) retained() bool { return o.stream%2 == 1 }

// first is the stream that needs the client soonest, nil before publishing has begun.
func (c *client) first() *outbound {
	if c.agenda == nil {
		start := c.w.startedAt()
		if start.IsZero() || len(c.outbound) == 0 {
			return nil
		}
		for i, o := range c.outbound {
			o.place, o.due = i, start.Add(o.offset)
			c.agenda = append(c.agenda, o)
			c.lookAt(o, o.due)
		}
	}
	return c.agenda[0]
}

// next is when something will be due. The caller holds mu, so that a poke after a
// start is not overtaken by a deadline from before it.
func (c *client) next() time.Time {
	ping := c.spoke.Add(pingEvery)
	if o := c.first(); o != nil && o.look.Before(ping) {
		return o.look
	}
	return ping
}

// acked takes a PUBACK.
func (c *client) acked(p *rawmqtt.Packet, now time.Time) error {
	if i := int(p.ID) - 1; i >= 0 && i < len(c.outbound) && c.outbound[i].pending {
		if p.Reason >= 0x80 {
			return fmt.Errorf("PUBACK 0x%02x", p.Reason)
		}
		o := c.outbound[i]
		c.mu.Lock()
		o.pending, o.acked = false, o.seq
		c.mu.Unlock()
		c.w.sample(acknowledged, c.storms, o.sent, now)
		c.lookAt(o, o.due)
		c.pending--
		c.w.pending.Add(-1)
		return nil
	}
	return fmt.Errorf("PUBACK for packet id %d, which is not under way", p.ID)
}
