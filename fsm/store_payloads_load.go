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

// payloadLoader replaces the references that a crash has left in the state.
type payloadLoader struct {
	store *Store
	log   LogReader
	batch *pebble.Batch
	index uint64 // of the entry in data
	data  []byte
	lost  error // the first ErrEntryLost of a reference that remains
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
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: messageKey(session.Pos(oldest)), UpperBound: []byte{keyMessage + 1}})
	if err != nil {
		return err
	}
	l := payloadLoader{store: s, log: openLog(), batch: db.NewBatch()}
	defer func() { err = errors.Join(err, it.Close(), l.batch.Close(), l.log.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		if err := l.load(it.Key(), it.Value()); err != nil {
			return err
		}
		if l.batch.Len() >= maxPebbleBatchBytes {
			if err := l.batch.Commit(pebble.NoSync); err != nil {
				return err
			}
			l.batch.Reset()
		}
	}
	if err = it.Error(); err == nil && l.lost == nil {
		err = l.batch.Delete([]byte(referenceMarkerKey), nil)
	}
	if err := errors.Join(err, l.batch.Commit(pebble.NoSync), db.Flush()); err != nil {
		return err
	}
	return l.lost
}

// load adds to the batch what becomes of a message's record, if that has a reference.
func (l *payloadLoader) load(key, record []byte) error {
	ref, message, isReference := cutReference(record)
	if !isReference {
		return nil
	}
	at, err := parseUint64(key[1:])
	p := session.Pos(at)
	if err == nil && p.Index() != l.index {
		l.index = 0
		l.data, err = l.log.Entry(p.Index(), ref.entrySum)
	}
	switch end := uint64(ref.offset) + uint64(ref.size); {
	case errors.Is(err, ErrEntryLost) && l.store.cfg.DropLostPayloads:
		return l.drop(p, message, err)
	case errors.Is(err, ErrEntryLost):
		l.lost = cmp.Or(l.lost, err)
		return nil
	case err != nil:
		return err
	case end > uint64(len(l.data)):
		return fmt.Errorf("%w (message %d.%d ends beyond its Raft log entry)", ErrCorrupt, p.Index(), p.Item())
	default:
		l.index = p.Index()
		return replaceReference(l.batch, p, message, l.data[ref.offset:end])
	}
}

// drop deletes a message whose payload is lost from all its queues.
func (l *payloadLoader) drop(p session.Pos, message []byte, cause error) error {
	var m logpb.Message
	if err := proto.Unmarshal(message, &m); err != nil {
		return err
	}
	l.store.deps.Logger.Error("deleted a queued message, which may not have been delivered", "topic", m.Topic, "publisher", m.Publisher, "err", cause)
	err := l.batch.Delete(messageKey(p), nil)
	for _, id := range m.Filters {
		err = errors.Join(err, l.batch.Delete(postingKey(id, p), nil))
	}
	return err
}
