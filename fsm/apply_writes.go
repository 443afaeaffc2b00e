package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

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
