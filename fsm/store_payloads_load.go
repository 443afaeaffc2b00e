package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// LogReader reads the Raft log of a node that has not opened it yet.
type LogReader interface {
	// Entry returns the data of the entry at index, if its EntrySum is sum. The error wraps ErrEntryLost if the
	// log no longer has that data.
	Entry(index, sum uint64) ([]byte, error)
	io.Closer
}

// ErrEntryLost means that the state refers to a payload in a Raft log entry that is damaged or missing.
var ErrEntryLost = errors.New("the payload of a queued message cannot be read")

// LostPayloadError is returned by Open if payloads cannot be read from the Raft log. It wraps the LogReader's first error.
type LostPayloadError struct {
	cause error
	// Members are the members of the cluster according to the state, from which the node can be rebuilt.
	Members []*logpb.Member
}

func (e *LostPayloadError) Error() string { return e.cause.Error() }
func (e *LostPayloadError) Unwrap() error { return e.cause }

// resolvedReference is the record of a queued message that refers to the Raft log, and what the log has of its payload.
type resolvedReference struct {
	pos              session.Pos
	message, payload []byte
	size             uint32 // of the payload
	lost             error  // an ErrEntryLost if the payload cannot be read
}

// eachReference calls f for the queued messages from oldest on whose records have a reference. It closes log.
func eachReference(db pebble.Reader, oldest uint64, log LogReader, f func(resolvedReference) error) error {
	var index uint64 // of the entry that was read last
	var entry []byte
	var entryErr error
	err := eachInRange(db, messageKey(session.Pos(oldest)), []byte{keyMessage + 1}, func(k, v []byte) (bool, error) {
		ref, message, isReference := cutReference(v)
		at, err := parseUint64(k[1:])
		if !isReference || err != nil {
			return true, err
		}
		r := resolvedReference{pos: session.Pos(at), message: message, size: ref.size}
		if r.pos.Index() != index {
			index = r.pos.Index()
			entry, entryErr = log.Entry(index, ref.entrySum)
		}
		switch end := uint64(ref.offset) + uint64(ref.size); {
		case errors.Is(entryErr, ErrEntryLost):
			r.lost = entryErr
		case entryErr != nil:
			return false, entryErr
		case end > uint64(len(entry)):
			return false, fmt.Errorf("%w (message %d.%d ends beyond its Raft log entry)", ErrCorrupt, index, r.pos.Item())
		default:
			r.payload = entry[ref.offset:end]
		}
		return true, f(r)
	})
	return errors.Join(err, log.Close())
}

// loadPayloads copies all payloads to which db refers from the Raft log, and flushes them. If some are lost, it still
// copies the others, and returns an ErrEntryLost. openLog may be nil if there must be no reference.
func (s *Store) loadPayloads(db *pebble.DB, openLog func() LogReader) (err error) {
	var oldest uint64
	if err := readUint64(db, referenceMarkerKey, &oldest); err != nil || oldest == 0 {
		return err
	}
	if openLog == nil {
		return fmt.Errorf("%w (it refers to the Raft log)", ErrCorrupt)
	}
	b := db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	var lost error // the first ErrEntryLost of a reference that remains
	err = eachReference(db, oldest, openLog(), func(r resolvedReference) (err error) {
		switch {
		case r.lost == nil:
			err = replaceReference(b, r.pos, r.message, r.payload)
		case s.cfg.DropLostPayloads:
			err = s.dropLostMessage(b, r)
		default:
			lost = cmp.Or(lost, r.lost)
		}
		if err == nil && b.Len() >= maxPebbleBatchBytes {
			err = b.Commit(pebble.NoSync)
			b.Reset()
		}
		return err
	})
	if err == nil && lost == nil {
		err = b.Delete([]byte(referenceMarkerKey), nil)
	}
	if err != nil {
		return err
	}
	return cmp.Or(errors.Join(b.Commit(pebble.NoSync), db.Flush()), lost)
}

// dropLostMessage adds to b the deletion of a message from all its queues.
func (s *Store) dropLostMessage(b *pebble.Batch, r resolvedReference) error {
	var m logpb.Message
	if err := proto.Unmarshal(r.message, &m); err != nil {
		return err
	}
	s.deps.Logger.Error("deleted a queued message, which may not have been delivered", "topic", m.Topic, "publisher", m.Publisher, "err", r.lost)
	err := b.Delete(messageKey(r.pos), nil)
	for _, id := range m.Filters {
		err = errors.Join(err, b.Delete(postingKey(id, r.pos), nil))
	}
	return err
}
