package main

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	pingAfter  = 40 * time.Second // of silence
	ackTimeout = 20 * time.Second // ends the connection
	// receiveMaximum is that of the nodes. A commander of a large fleet has more streams, and while
	// it has that many messages in flight, it postpones others by postponeBy.
	receiveMaximum = 1024
	postponeBy     = 500 * time.Millisecond
)

// busyBackoff is the longest wait before another attempt to connect.
var busyBackoff = backoff.Policy{First: 500 * time.Millisecond, Max: 4 * time.Second}

// busyClient is a client of the busy fleet. Unlike a quiet device, it can publish many streams, with
// one message of each in flight.
type busyClient struct {
	client
	population *busyPopulation
	balancer   int
	storms     bool
	dropped    atomic.Bool // a storm has closed the connection

	streams  []*scheduledStream // by packet ID, less 1
	schedule schedule           // the same, once publishing has begun
	inFlight int
}

// scheduledStream is a stream with the times at which its publisher has to act.
type scheduledStream struct {
	outbox *outbox
	id     uint16 // of its packets
	every  time.Duration
	offset time.Duration // of its first message, so that the streams are spread

	due            time.Time // of its next message
	wake           time.Time // when its next message is sent, or its PUBACK is overdue
	position       int       // in the schedule
	unacknowledged []byte    // the payload in flight, or nil
	sent           time.Time // when that was first sent
}

// schedule is a heap of streams, ordered by wake.
type schedule []*scheduledStream

func (s schedule) Len() int           { return len(s) }
func (s schedule) Less(i, j int) bool { return s[i].wake.Before(s[j].wake) }
func (s schedule) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].position, s[j].position = i, j
}

// Push and Pop are not called, because the streams stay the same.
func (schedule) Push(any) {}
func (schedule) Pop() any { return nil }

func (c *busyClient) wakeAt(s *scheduledStream, at time.Time) {
	s.wake = at
	heap.Fix(c.schedule, s.position)
}

// run keeps the client connected until the context ends.
func (c *busyClient) run(ctx context.Context) {
	var offline time.Time // since when; zero until the client has been online
	for failures := 0; ctx.Err() == nil; {
		online := c.connect(ctx, offline)
		if online {
			failures, offline = 0, time.Now()
		}
		if c.dropped.Swap(false) && online {
			continue
		}
		_ = pause(ctx, rand.N(busyBackoff.Delay(failures))) // the loop checks the context
		failures++
	}
}

// connect returns when the connection has failed, and reports whether the client was online.
// Only first connections take turns: after an outage, all clients come at once.
func (c *busyClient) connect(ctx context.Context, offline time.Time) bool {
	endTurn := func() {}
	if offline.IsZero() {
		c.population.logins <- struct{}{}
		endTurn = sync.OnceFunc(func() { <-c.population.logins })
	}
	defer endTurn()
	return c.population.handshakes.Wait(ctx) == nil && c.visit(ctx, c.balancer, func() error {
		endTurn()
		if !offline.IsZero() {
			c.g.ledger.addTiming(newTiming(offlineTime, c.storms, offline, time.Now()))
		}
		return c.serve()
	})
}

// serve repeats the unacknowledged messages, and then publishes and pings until the connection fails.
func (c *busyClient) serve() error {
	for _, s := range c.streams {
		if s.unacknowledged != nil {
			c.publish(s, time.Now())
		}
	}
	for {
		start := c.population.start.Load()
		if start != nil && c.schedule == nil {
			c.makeSchedule(*start)
		}
		if err := c.sendDue(time.Now()); err != nil {
			return err
		}
		if err := c.conn.SetReadDeadline(c.nextWake()); err != nil {
			return err
		}
		if c.population.start.Load() != start {
			continue // Publishing has just begun, and the deadline may have replaced the interruption.
		}
		p, err := c.readUntil(rawmqtt.PUBACK)
		if err == nil {
			err = c.acknowledge(p, time.Now())
		}
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
}

func (c *busyClient) makeSchedule(start time.Time) {
	for i, s := range c.streams {
		s.position, s.due = i, start.Add(s.offset)
		c.schedule = append(c.schedule, s)
		c.wakeAt(s, s.due)
	}
}

func (c *busyClient) nextWake() time.Time {
	ping := c.lastSent.Add(pingAfter)
	if len(c.schedule) > 0 && c.schedule[0].wake.Before(ping) {
		return c.schedule[0].wake
	}
	return ping
}

// sendDue sends the messages that are due, or a PINGREQ after a silence.
func (c *busyClient) sendDue(now time.Time) error {
	for len(c.schedule) > 0 && !now.Before(c.schedule[0].wake) {
		switch s := c.schedule[0]; {
		case s.unacknowledged != nil:
			return fmt.Errorf("no PUBACK for %v", ackTimeout)
		case c.inFlight == receiveMaximum:
			c.wakeAt(s, now.Add(postponeBy))
		default:
			c.publishNext(s, now)
		}
	}
	if len(c.unsent) == 0 && now.Sub(c.lastSent) >= pingAfter {
		c.unsent = append(c.unsent, rawmqtt.PINGREQ<<4, 0)
	}
	return c.flush()
}

func (c *busyClient) publishNext(s *scheduledStream, now time.Time) {
	if s.unacknowledged = c.g.ledger.newMessage(s.outbox, now); s.unacknowledged == nil {
		c.wakeAt(s, now.Add(pingAfter)) // the fleet has stopped
		return
	}
	c.g.ledger.addTiming(newTiming(sendLag, c.storms, s.due, now))
	// A stream that fell behind does not catch up, because a device sends what it reads now.
	s.sent, s.due = now, s.due.Add(s.every*(1+now.Sub(s.due)/s.every))
	c.inFlight++
	c.publish(s, now)
}

func (c *busyClient) publish(s *scheduledStream, now time.Time) {
	p := rawmqtt.Publish{Topic: s.outbox.Topic, QoS: 1, ID: s.id, Retain: isState(s.outbox.stream), Payload: s.unacknowledged}
	c.unsent = append(c.unsent, p.Packet(c.login.Version)...)
	c.wakeAt(s, now.Add(ackTimeout))
}

func (c *busyClient) acknowledge(p *rawmqtt.Packet, now time.Time) error {
	if p.ID == 0 || int(p.ID) > len(c.streams) || c.streams[p.ID-1].unacknowledged == nil {
		return fmt.Errorf("a PUBACK arrived for packet ID %d, which is not in flight", p.ID)
	}
	if p.Reason >= 0x80 {
		return fmt.Errorf("a message was refused with code %d", p.Reason)
	}
	s := c.streams[p.ID-1]
	s.unacknowledged = nil
	c.inFlight--
	c.g.ledger.acknowledge(s.outbox)
	c.g.ledger.addTiming(newTiming(ackTime, c.storms, s.sent, now))
	c.wakeAt(s, s.due)
	return nil
}
