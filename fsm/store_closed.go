package fsm

import (
	"errors"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// ErrClosed is returned by a read of the disk after Store.Close, such as that of a request that has outlasted its node.
var ErrClosed = errors.New("the node is stopping, and its state is closed")

// closedView is the View of a closed store. Its reads fail, because an empty result would look like a fact.
type closedView struct{ pos session.Pos }

func (v closedView) Pos() session.Pos { return v.pos }

func (closedView) Queue(dst []Queued, _ string, _ session.Pos, _ int) ([]Queued, error) {
	return dst, ErrClosed
}

func (closedView) Deliveries(string, session.Pos, int) ([]Queued, error) { return nil, ErrClosed }

func (closedView) Retained(string, []byte, session.Pos, func(session.Pos, *session.Message) bool) error {
	return ErrClosed
}

func (closedView) Sent(session.Pos, string) (*session.Message, error) { return nil, ErrClosed }

func (closedView) SetKeeper(Keeper) {}

func (closedView) Close() error { return nil }

// closedSnapshot is the snapshotReader of a closed store.
type closedSnapshot struct{}

func (closedSnapshot) eachForBackup(func(k, v []byte) error) error { return ErrClosed }

func (closedSnapshot) eachComparable(func() error, func(k, v []byte) error) ([]string, error) {
	return nil, ErrClosed
}

func (closedSnapshot) scanSegment(*Segment, Scan, func(Record) bool) error { return ErrClosed }

func (closedSnapshot) close() error { return nil }
