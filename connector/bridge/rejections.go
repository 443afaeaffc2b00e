package bridge

import (
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A missing permission on the remote broker rejects every message. So, as in a sink, a rejected message is
// held unacknowledged until a later one is accepted, or until a short run of rejections is followed by
// silence. After sink.StallThreshold rejections in a row the messages stay queued.

const (
	// maxHeld limits the rejected messages that are held in search of one that is accepted.
	maxHeld        = 1000
	maxResendDelay = 30 * time.Second
)

// ErrResend ends a connection so that the next one sends the held messages again.
var ErrResend = errors.New("resending rejected messages")

// Rejection is a message to move to the connector's rejected queue.
type Rejection struct {
	Message *session.Message
	Way     spec.Direction
	At      session.Pos // in the connector's queue; 0 if it is not from there
	Reason  error
}

// rejectionRun tracks consecutive rejections by the remote broker, across connections.
type rejectionRun struct {
	mu      iolock.Mutex
	length  int
	resends int
	// retriedUpTo is the queue position up to which messages have been resent, so that a rejection is final.
	retriedUpTo session.Pos

	// These are reset for each connection.
	held    []heldMessage
	changed chan struct{} // is signalled after a rejection
}

// heldMessage is a rejected message whose acknowledgement to the local broker is withheld.
type heldMessage struct {
	Rejection
	ack []byte
}

func (r *Relay) newRejection(m *session.Message, way spec.Direction, id uint16, reason error) Rejection {
	out := Rejection{Message: m, Way: way, Reason: reason}
	if way == spec.Out && m.QoS > 0 {
		out.At = r.session.QueuePos(id)
	}
	return out
}

// mapByPreviousRules maps the topic of a queued message that no current rule matches, using the rules under
// which it was queued. If those are no longer known, mapped is "", and the message will be rejected.
func (r *Relay) mapByPreviousRules(topic string, id uint16) (mapped string, queued bool) {
	if r.session.QueuePos(id) == 0 {
		return "", false
	}
	for _, rules := range r.PreviousRules {
		if mapped, _, ok := rules.Map(spec.Out, topic); ok {
			return mapped, true
		}
	}
	return "", true
}

// rejectOrHold handles a negative acknowledgement. It moves m to the rejected queue if it was not queued or
// has been resent. Otherwise it holds m, whose acknowledgement must then be withheld.
func (r *Relay) rejectOrHold(ctx context.Context, m Rejection, kind byte, id uint16) (held bool, err error) {
	d := &r.rejections
	d.mu.Lock()
	defer d.mu.Unlock()
	if m.At == 0 || m.At <= d.retriedUpTo {
		return false, r.Reject(ctx, m)
	}
	d.held = append(d.held, heldMessage{m, codec.AppendAck(nil, codec.Version5, kind, id, 0)})
	d.length++
	r.remote.inflight.setHeld(min(len(d.held), maxHeld))
	wakeup.Signal(d.changed)
	return true, nil
}

// endRejectionRun is called when the remote broker accepts a message, and rejects the held ones. After a
// stall the broker may just have been fixed, so it returns ErrResend to give them one last attempt, in order.
func (r *Relay) endRejectionRun(ctx context.Context) error {
	d := &r.rejections
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.length == 0 {
		return nil
	}
	stalled := d.length >= sink.StallThreshold
	if d.length, d.resends = 0, 0; !stalled {
		return r.rejectHeldLocked(ctx)
	}
	if r.OnRejecting(nil, time.Time{}); len(d.held) == 0 {
		return nil
	}
	d.retriedUpTo = d.held[len(d.held)-1].At
	return ErrResend
}

// rejectHeldLocked moves the held messages to the rejected queue and acknowledges them, under rejections.mu.
func (r *Relay) rejectHeldLocked(ctx context.Context) error {
	var acks []byte
	for _, m := range r.rejections.held {
		if err := r.Reject(ctx, m.Rejection); err != nil {
			return err
		}
		acks = append(acks, m.ack...)
	}
	r.rejections.held = nil
	r.remote.inflight.setHeld(0)
	return r.local.write(acks)
}

// resetHeld forgets the held messages at the start of a connection, which will receive them again.
func (r *Relay) resetHeld() {
	d := &r.rejections
	if d.length < sink.StallThreshold {
		d.length -= len(d.held)
	}
	d.held, d.changed = nil, make(chan struct{}, 1)
}

// rejectionLoop calls resolveHeld once the delay after a rejection has passed.
func (r *Relay) rejectionLoop(ctx context.Context) error {
	var due <-chan time.Time
	for stalled := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-r.rejections.changed:
			if !stalled {
				var wait time.Duration
				wait, stalled = r.nextHoldDelay()
				due = time.After(wait)
			}
		case <-due:
			if err := r.resolveHeld(ctx); err != nil {
				return err
			}
			due, stalled = nil, false
		}
	}
}

// nextHoldDelay returns how long to hold rejected messages. In a stall it backs off and calls OnRejecting.
func (r *Relay) nextHoldDelay() (wait time.Duration, stalled bool) {
	d := &r.rejections
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.length < sink.StallThreshold || len(d.held) == 0 {
		return sink.RejectDelay, false
	}
	pause := backoff.Policy{First: 2 * sink.RejectDelay, Max: maxResendDelay}.Delay(d.resends)
	d.resends++
	r.OnRejecting(d.held[len(d.held)-1].Reason, time.Now().Add(pause))
	return pause, true
}

// resolveHeld moves the held messages to the rejected queue, or returns ErrResend in a stall.
func (r *Relay) resolveHeld(ctx context.Context) error {
	r.rejections.mu.Lock()
	defer r.rejections.mu.Unlock()
	if r.rejections.length >= sink.StallThreshold {
		return ErrResend
	}
	return r.rejectHeldLocked(ctx)
}
