package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// refusedRetryDelay is how long a publisher waits before it resends a message that the broker refused.
const refusedRetryDelay = 50 * time.Millisecond

// reading is the JSON payload of a demo message. N is the device's sequence number, starting at 1.
type reading struct {
	Device string  `json:"device"`
	N      uint64  `json:"n"`
	Sent   int64   `json:"sent"` // time of the first attempt, in Unix nanoseconds
	Value  float64 `json:"value"`
}

// publisher is a simulated device that publishes numbered QoS 1 messages, one at a time. It resends a
// message until it is acknowledged, across reconnects, so no sequence number is skipped.
type publisher struct {
	client
	topic    string
	retain   bool
	interval time.Duration
	halt     <-chan struct{} // when closed, the publisher finishes the message in flight and stops
	onAck    func(n uint64, at time.Time)

	seq         uint64 // sequence number of the current message
	due         time.Time
	acked       atomic.Uint64 // last sequence number that was acknowledged
	ackedSentAt atomic.Int64  // when that message was first sent, in Unix nanoseconds
	inFlight    bool          // the current message was sent but not acknowledged
	firstSent   time.Time     // when the current message was first sent
}

func newPublisher(id, topic string, at dialConfig, interval time.Duration, halt <-chan struct{}) *publisher {
	p := &publisher{client: client{id: id, dialer: at}, topic: topic, interval: interval, halt: halt, seq: 1}
	p.client.serve = p.publishLoop
	return p
}

// publishLoop publishes on one connection. It returns true once halted with no message in flight, and false
// if the connection fails.
func (p *publisher) publishLoop(ctx context.Context, c *paho.Client) (finished bool) {
	for {
		if !p.inFlight && !p.waitUntilDue(ctx) {
			return p.isHalted()
		}
		if !p.publishOne(ctx, c) {
			return false
		}
	}
}

func (p *publisher) isHalted() bool {
	select {
	case <-p.halt:
		return true
	default:
		return false
	}
}

// waitUntilDue waits until the next message is due. It returns false if halted or if ctx is cancelled.
func (p *publisher) waitUntilDue(ctx context.Context) bool {
	// Do not send a burst to catch up after an outage.
	p.due = p.due.Add(p.interval)
	if now := time.Now(); p.due.Before(now) {
		p.due = now
	}
	select {
	case <-time.After(time.Until(p.due)):
	case <-p.halt:
		return false
	case <-ctx.Done():
		return false
	}
	return !p.isHalted() // select chooses at random if the timer fired too
}

// publishOne sends the current message, waits for PUBACK, and reports whether the connection is still usable.
func (p *publisher) publishOne(ctx context.Context, c *paho.Client) bool {
	if !p.inFlight {
		p.inFlight, p.firstSent = true, time.Now()
	}
	payload, err := json.Marshal(reading{p.id, p.seq, p.firstSent.UnixNano(), 20 + float64(p.seq%50)/10})
	if err != nil {
		return false // cannot happen with these types
	}
	response, err := c.Publish(ctx, &paho.Publish{Topic: p.topic, QoS: 1, Retain: p.retain, Payload: payload})
	switch {
	case err == nil:
		p.onAck(p.seq, time.Now())
		p.ackedSentAt.Store(p.firstSent.UnixNano())
		p.acked.Store(p.seq)
		p.seq++
		p.inFlight = false
		return true
	case response != nil: // refused, and so not acknowledged
		return backoff.Sleep(ctx, refusedRetryDelay)
	}
	// The connection failed or timed out. The message may not be stored, so resend it on a new connection.
	return false
}

// hasAckSince reports whether a message that was first sent after t has been acknowledged.
func (p *publisher) hasAckSince(t time.Time) bool { return p.ackedSentAt.Load() > t.UnixNano() }

// parseReading decodes a demo message. ok is false for other messages, such as those that the user publishes.
func parseReading(p *paho.Publish) (r reading, ok bool) {
	if err := json.Unmarshal(p.Payload, &r); err != nil || r.N == 0 || r.Device == "" {
		return reading{}, false
	}
	return r, p.Topic == sensorTopic(r.Device) || p.Topic == stateTopic
}

const topicPrefix = "park/"

// stateTopic is the topic of the demo's retained message.
const stateTopic = topicPrefix + "state"

func sensorTopic(id string) string { return fmt.Sprintf("%s%s/data", topicPrefix, id) }
