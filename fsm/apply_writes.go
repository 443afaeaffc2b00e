package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"google.golang.org/protobuf/proto"
)

// batch collects what a batch of Raft entries produces: Pebble writes, events, and work for the garbage collector.
type batch struct {
	writes
	gcUpdate
	db      *pebble.DB // does not show the writes until they are committed
	err     error      // the first storage error, which halts the node
	events  []Event
	encoded []byte // of a record that setProto stores
	// needsFlush is set if the node must have this batch after a crash, even before a leader reports what is
	// committed. Operators need their tokens most when there is no leader.
	needsFlush bool
	// needsSplit is set after a range of retained messages was deleted, which later entries must see in Pebble.
	needsSplit bool
	// accessChanged is set from an EventPolicy until its change is visible.
	accessChanged bool
}

// reset empties b for the next batch, and keeps its buffers.
func (b *batch) reset() {
	clear(b.touched)
	clear(b.moved)
	clear(b.posted)
	b.gcUpdate = gcUpdate{touched: b.touched[:0], moved: b.moved[:0], posted: b.posted[:0], removed: b.removed[:0]}
	clear(b.events)
	b.events, b.err, b.needsFlush, b.needsSplit = b.events[:0], nil, false, false
}

func (b *batch) set(k, v []byte) {
	if b.err == nil {
		b.err = b.other.Set(k, v, nil)
	}
}

func (b *batch) del(k []byte) {
	if b.err == nil {
		b.err = b.other.Delete(k, nil)
	}
}

// singleDelete deletes the key of a message or a posting. Such a key is set only once, so the write and the
// deletion can cancel out at a flush, whereas an ordinary tombstone would pass through every level.
func (b *batch) singleDelete(k []byte) {
	if b.err == nil {
		b.err = b.other.SingleDelete(k, nil)
	}
}

func (b *batch) delPrefix(prefix []byte) {
	if b.err == nil {
		b.err = b.other.DeleteRange(prefix, prefixEnd(prefix), nil)
	}
}

func (b *batch) setProto(k []byte, m proto.Message) {
	// Deterministic, so that the stores of two nodes can be compared.
	v, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(b.encoded[:0], m)
	b.encoded, b.err = v, cmp.Or(b.err, err)
	b.set(k, v)
}

func (b *batch) emit(e Event) {
	b.events = append(b.events, e)
	b.accessChanged = b.accessChanged || e.Kind == EventPolicy
}

// writes collects the Pebble writes of a batch of entries, to commit them atomically. Most are messages and
// postings. Each of these kinds is written in key order, because the memtable then inserts a key beside the
// previous one without a search. They go first, so that a deletion in the same batch comes after the write.
type writes struct {
	messages      *pebble.Batch       // already in key order, because positions grow
	referenced    []referencedPayload // the payloads to which messages refers
	postings      []pendingPosting
	postingValues []byte
	records       *pebble.Batch // history records; nil until there is one
	other         *pebble.Batch
}

type pendingPosting struct {
	posting
	from, to int // the range of its value in postingValues
}

func (w *writes) beginBatch(db *pebble.DB) {
	w.messages, w.other = db.NewBatch(), db.NewBatch()
	w.postings, w.postingValues, w.referenced = w.postings[:0], w.postingValues[:0], nil
}

func (w *writes) isBatchEmpty() bool {
	return w.messages.Empty() && w.other.Empty() && w.records == nil && len(w.postings) == 0
}

// writeMessage adds the message at p to the batch. write must append exactly size bytes, and p must increase.
func (w *writes) writeMessage(p session.Pos, size int, write func(dst []byte) []byte) {
	op := w.messages.SetDeferred(9, size)
	op.Key[0] = keyMessage
	binary.BigEndian.PutUint64(op.Key[1:], uint64(p))
	write(op.Value[:0])
	_ = op.Finish() // only an indexed batch can fail
}

// writePosting adds a queue index entry for the message at p. number and bytes are the filter's running
// totals. soleSize is the size of the message if it has no other posting, and otherwise 0.
func (w *writes) writePosting(filter uint64, p session.Pos, number, bytes, soleSize uint64) {
	from := len(w.postingValues)
	w.postingValues = appendTally(w.postingValues, number, bytes, soleSize)
	w.postings = append(w.postings, pendingPosting{posting{filter, p}, from, len(w.postingValues)})
}

// commit writes everything to Pebble as one batch, without a sync.
func (w *writes) commit(payloads *payloadStore) error {
	slices.SortFunc(w.postings, func(x, y pendingPosting) int {
		return cmp.Or(cmp.Compare(x.filter, y.filter), cmp.Compare(x.pos, y.pos))
	})
	b := w.messages
	for _, n := range w.postings {
		op := b.SetDeferred(17, n.to-n.from)
		putPostingKey(op.Key, n.filter, n.pos)
		copy(op.Value, w.postingValues[n.from:n.to])
		_ = op.Finish() // as above
	}
	var err error
	if w.records != nil {
		err = errors.Join(b.Apply(w.records, nil), w.records.Close())
		w.records = nil
	}
	if err == nil {
		err = b.Apply(w.other, nil)
	}
	if err == nil {
		err = payloads.commit(b, w.referenced)
	}
	w.referenced = nil
	return errors.Join(err, w.other.Close(), b.Close())
}
