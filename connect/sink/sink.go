// Package sink feeds the queue of a connector to a target that only takes messages. A message is
// acknowledged when the target has it, or when it is among the refused ones.
package sink

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/session"
)

// Message is one for a target.
type Message struct {
	session.Message
	// At is its place in the log, which is the same each time it comes. A message of QoS 0 that
	// was not queued has none, and comes at most once.
	At session.Pos
	// Time is when the cluster took it.
	Time time.Time

	id uint16 // of its packet
}

// Target is a connection to where messages go. One goroutine uses it.
type Target interface {
	// Batch is how many messages Write takes at most.
	Batch() int
	// Write returns nil when the target has all of the messages for good. After an error that is
	// no Unfit the target is closed, and they come again by another connection.
	Write(ctx context.Context, batch []Message) error
	Close()
}

// Unfit says that the target will never take one of the messages.
type Unfit struct{ Reason string }

func (e *Unfit) Error() string { return e.Reason }

// Busy says that the target wants to be left alone for a while.
type Busy struct {
	Reason string
	For    time.Duration
}

func (e *Busy) Error() string { return e.Reason }
