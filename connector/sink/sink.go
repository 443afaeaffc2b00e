// Package sink delivers a connector's queue to a write-only target, such as a database. A message is
// acknowledged once the target has stored it, or once it is in the connector's rejected queue.
package sink

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Message is an MQTT message to be written to a Target, with its position and mapped rows.
type Message struct {
	session.Message
	// At is its Raft log position, which is the same on every delivery. It is 0 for a QoS 0 message that was
	// not queued, which is delivered at most once.
	At session.Pos
	// Time is when the cluster accepted the message.
	Time time.Time
	// Redelivered marks a rejected message that an operator has retried. It keeps its original At and Time, so
	// its At may be lower than that of messages written before it, even within one batch.
	Redelivered bool
	// Rows is the output of the connector's mapping, identical and in the same order on every delivery. It is
	// nil if the mapping has no fields. A message that maps to no row is not passed to the target.
	Rows []mapping.Row

	packetID uint16
	pos      session.Pos       // in the queue
	backfill *BackfillProgress // nil unless it is part of a backfill
	state    deliveryState
	reason   error // why it was rejected
	retried  bool  // It is being retried after a stall, so another rejection is final.
	failed   bool  // A probe with it has ended in an *AmbiguousError.
	probed   bool  // It was delivered as a probe, possibly ahead of older messages.
	strikes  int
}

// Target is a connection to the system that a sink writes to. One goroutine uses it.
type Target interface {
	// MaxBatch returns the maximum number of messages for one Write.
	MaxBatch() int
	// Write returns nil if the target has durably stored all messages, a *RejectedError if it stored none
	// because of one of them, or Outcomes if it knows the result for each. After any other error the messages
	// are written again, on a new connection unless it is an *AmbiguousError.
	Write(ctx context.Context, batch []Message) error
	Close()
}

// RejectedError means that the target rejects one of the messages, and would do so again if nothing changes.
type RejectedError struct {
	Reason error
	// Final means that the connector itself could not map or encode the message, which says nothing about the
	// target. The message then goes to the rejected queue, however many before it were rejected.
	Final bool
}

func (e *RejectedError) Error() string { return e.Reason.Error() }
func (e *RejectedError) Unwrap() error { return e.Reason }

// AmbiguousError is a failure that may be caused by the target or by one of the messages, such as HTTP status
// 500. The target must remain usable, so that the feed can find out by writing other messages.
type AmbiguousError struct{ Err error }

func (e *AmbiguousError) Error() string { return e.Err.Error() }
func (e *AmbiguousError) Unwrap() error { return e.Err }

// Outcomes is the error of a Write with mixed results. It has one element per message of the batch: nil if
// delivered, a *RejectedError, ErrFiltered, or any other error if the message must be written again. The
// first such error other than ErrNotTried closes the target, and is reported as the connector's problem.
type Outcomes []error

// ErrNotTried is the outcome of a message that was held back, for example behind a failed one with the same
// topic. If no other message of the batch has failed, it is passed to Write again at once.
var ErrNotTried = errors.New("delivery of the message was not attempted")

// ErrFiltered is the outcome of a message that the mapping filters out. It counts as delivered.
var ErrFiltered = errors.New("the message was filtered out")

func (o Outcomes) Error() string { return cmp.Or(o.TargetError(), cmp.Or(o...), ErrNotTried).Error() }

// TargetError returns the first error that is a failure of the target and not of one message, or nil.
func (o Outcomes) TargetError() error {
	for _, err := range o {
		if _, unfit := errors.AsType[*RejectedError](err); err != nil && !unfit && !errors.Is(err, ErrNotTried) && !errors.Is(err, ErrFiltered) {
			return err
		}
	}
	return nil
}

// BusyError means that the target has asked not to be contacted for RetryAfter.
type BusyError struct {
	Reason     error
	RetryAfter time.Duration
}

func (e *BusyError) Error() string { return e.Reason.Error() }
func (e *BusyError) Unwrap() error { return e.Reason }

// DryRunResult is returned by the DryRun function of each kind of sink. That takes sample messages along the
// path of Open and Write as far as that can be undone, and undoes it. The samples are mapped and have an At;
// if there are none, it checks what it can. Its error is one that Open or Write would return, and with a
// *RejectedError or Outcomes the result is valid too.
type DryRunResult struct {
	// Findings describe what was checked. The first completes the sentence "Node a ...".
	Findings []error
	// Written has one text, without secrets, for each row, request or record that was or would be written.
	Written []string
}

// Found returns the findings as one text, without a full stop.
func (r DryRunResult) Found() string { return strings.Join(fault.Texts(r.Findings), "; ") }

// RedeliveryProperties returns the properties with which a rejected message is queued again: its own, after
// its original position, time, QoS and publisher. No client can forge these, since none can use the retry ID.
func RedeliveryProperties(m *Message) []byte {
	return append(codec.AppendOrigin(nil, codec.Origin{Pos: m.At, Stamp: m.Stamp, QoS: m.QoS, Publisher: m.Publisher}), m.Properties...)
}

// FromQueue converts the message at pos in a sink's queue to a Message, without setting Time. If it was
// published by retryClientID, its origin is restored from its properties.
func FromQueue(pos session.Pos, m *session.Message, retryClientID string) Message {
	out := Message{Message: *m, At: pos, pos: pos}
	if m.Publisher != retryClientID {
		return out
	}
	if from, properties, err := codec.CutOrigin(m.Properties); err == nil {
		out.At, out.Stamp, out.QoS, out.Publisher, out.Properties, out.Redelivered = from.Pos, from.Stamp, from.QoS, from.Publisher, properties, true
	}
	return out
}

// Pos returns the message's position in the queue, which differs from At if it is redelivered.
func (m *Message) Pos() session.Pos { return m.pos }

// CheckFinite returns an error if the message must be rejected by a target that has no NaN or infinity.
func (m *Message) CheckFinite() error {
	for _, row := range m.Rows {
		if err := row.CheckFinite(); err != nil {
			return err
		}
	}
	return nil
}
