package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// minReferencedPayload is the size from which the record of a queued message refers to the payload in its Raft log
// entry, instead of containing it. See ADR 27.
const minReferencedPayload = 8 << 10

// maxReferenceAge is how long a message may wait before its payload is copied, in cluster time.
const maxReferenceAge = 5 * time.Second

// referenceMarkerKey exists while the state may contain references. Its value is a position before which there is none.
const referenceMarkerKey = string(keyReferences) + "oldest"

// payloadRef locates a payload in the Raft log entry that the position of its message names.
type payloadRef struct {
	entrySum     uint64 // the entry's hash
	offset, size uint32
}

// A record with a reference consists of a zero byte, the payloadRef, and the logpb.Message without its payload. No
// protobuf message begins with zero, so code that does not expect a reference fails.
const referenceBytes = 1 + 8 + 4 + 4

func (r payloadRef) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, 0), r.entrySum)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(dst, r.offset), r.size)
}

// cutReference splits the record of a queued message. If it has no reference, message is the whole record.
func cutReference(record []byte) (ref payloadRef, message []byte, found bool) {
	if len(record) < referenceBytes || record[0] != 0 {
		return ref, record, false
	}
	ref = payloadRef{binary.BigEndian.Uint64(record[1:]), binary.BigEndian.Uint32(record[9:]), binary.BigEndian.Uint32(record[13:])}
	return ref, record[referenceBytes:], true
}

// appendWithPayload inserts the payload into an encoded message that lacks it. The result is that of appendMessage.
func appendWithPayload(dst, message, payload []byte) []byte {
	field, _, topicEnd := protowire.ConsumeField(message)
	if field != fieldTopic {
		topicEnd = 0
	}
	dst = appendBytesField(append(dst, message[:topicEnd]...), fieldPayload, payload)
	return append(dst, message[topicEnd:]...)
}

// referencedPayload is the payload of the queued message at pos. It is a slice of its Raft log entry.
type referencedPayload struct {
	pos  session.Pos
	data []byte
}

// payloadSet is an immutable list of referenced payloads, sorted by position.
type payloadSet struct {
	list  []referencedPayload
	bytes uint64
}

// search returns the number of payloads before p, and whether there is one at p.
func (s *payloadSet) search(p session.Pos) (int, bool) {
	return slices.BinarySearchFunc(s.list, p, func(r referencedPayload, p session.Pos) int { return cmp.Compare(r.pos, p) })
}

func (s *payloadSet) get(p session.Pos) ([]byte, error) {
	i, found := s.search(p)
	if !found {
		return nil, fmt.Errorf("the payload of message %d.%d is not in memory", p.Index(), p.Item())
	}
	return s.list[i].data, nil
}

// decodeMessage decodes the record of the queued message at p. The result shares no memory with it or with the set.
func (s *payloadSet) decodeMessage(p session.Pos, record []byte) (*logpb.Message, error) {
	m, err := s.borrowMessage(p, record)
	m.Payload = bytes.Clone(m.Payload)
	return m, err
}

// borrowMessage is decodeMessage without the copy of the payload.
func (s *payloadSet) borrowMessage(p session.Pos, record []byte) (*logpb.Message, error) {
	_, message, isReference := cutReference(record)
	m, err := unmarshalBorrowing(message)
	if err == nil && isReference {
		m.Payload, err = s.get(p)
	}
	return m, err
}

// unmarshalBorrowing decodes a message whose payload may then be a part of data. Records begin with topic and payload.
func unmarshalBorrowing(data []byte) (*logpb.Message, error) {
	topic, data := cutBytesField(data, fieldTopic)
	payload, data := cutBytesField(data, fieldPayload)
	m := &logpb.Message{Topic: string(topic), Payload: payload}
	return m, proto.UnmarshalOptions{Merge: true}.Unmarshal(data, m)
}

// cutBytesField returns the value of the first field of data and what follows it, if that field has the given number.
func cutBytesField(data []byte, want protowire.Number) (value, rest []byte) {
	field, kind, n := protowire.ConsumeTag(data)
	if n < 0 || field != want || kind != protowire.BytesType {
		return nil, data
	}
	value, size := protowire.ConsumeBytes(data[n:])
	if size < 0 {
		return nil, data
	}
	return value, data[n+size:]
}

// resolve returns the value of any Pebble record as a snapshot would contain it.
func (s *payloadSet) resolve(k, v []byte) ([]byte, error) {
	_, message, isReference := cutReference(v)
	if k[0] != keyMessage || !isReference {
		return v, nil
	}
	p, err := parseUint64(k[1:])
	if err != nil {
		return nil, err
	}
	payload, err := s.get(session.Pos(p))
	return appendWithPayload(make([]byte, 0, len(message)+sizeBytesField(len(payload))), message, payload), err
}

// payloadStore keeps in memory the payloads to which one Pebble database refers, and copies them into it.
type payloadStore struct {
	db *pebble.DB
	// mu is held for every commit that adds, replaces or deletes a reference. It is taken after the apply lock.
	mu iolock.Mutex
	// current gains a payload before its reference is committed, and loses it only after that was replaced or deleted.
	current atomic.Pointer[payloadSet]
	// selfContained is the applied index of the newest flushed state that is known to have no reference.
	selfContained atomic.Uint64

	// The apply lock guards the remaining fields.
	window      []largeMessage // the newest large messages, also deleted ones
	windowBytes int64          // the size of their entries
	maxBytes    int64          // the limit of windowBytes, or 0 if no references are made
	hasMarker   bool
}

// largeMessage is a recently queued message whose payload is large enough for a reference.
type largeMessage struct {
	pos        session.Pos
	stamp      int64 // cluster time, ms
	filters    []*filter
	entryBytes int64 // 0 if a later message is in the same entry
}

func newPayloadStore(db *pebble.DB) *payloadStore {
	p := &payloadStore{db: db}
	p.current.Store(new(payloadSet))
	return p
}

// newSnapshot returns a Pebble snapshot together with all payloads to which it refers. It does not block.
func (p *payloadStore) newSnapshot() (*pebble.Snapshot, *payloadSet) {
	for {
		payloads, snap := p.current.Load(), p.db.NewSnapshot()
		if p.current.Load() == payloads {
			return snap, payloads
		}
		_ = snap.Close() // It fails only if it is called twice.
	}
}

// commit writes b without a sync. added are the payloads to which it newly refers. Those of the messages that it
// deletes or replaces are released. Every batch that deletes a queued message must be committed here.
func (p *payloadStore) commit(b *pebble.Batch, added []referencedPayload) error {
	if len(added) == 0 && len(p.current.Load().list) == 0 {
		return b.Commit(pebble.NoSync)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.commitLocked(b, added)
}

func (p *payloadStore) commitLocked(b *pebble.Batch, added []referencedPayload) error {
	set := p.current.Load()
	if len(added) > 0 {
		// Earlier sets are not changed by this, because they end before the new elements.
		set = &payloadSet{append(set.list, added...), set.bytes}
		for _, r := range added {
			set.bytes += uint64(len(r.data))
		}
		p.current.Store(set)
	}
	rest, err := set.withoutDeleted(b)
	if err == nil {
		err = b.Commit(pebble.NoSync)
	}
	if err == nil {
		p.current.Store(rest)
	}
	return err
}

// withoutDeleted returns the set without the payloads of the messages that b deletes.
func (s *payloadSet) withoutDeleted(b *pebble.Batch) (*payloadSet, error) {
	var rest *payloadSet
	for r := b.Reader(); ; {
		kind, key, end, more, err := r.Next()
		if err != nil {
			return nil, err
		}
		if !more {
			break
		}
		if kind == pebble.InternalKeyKindSet || key[0] != keyMessage {
			continue
		}
		first := session.Pos(binary.BigEndian.Uint64(key[1:]))
		limit := first + 1
		if kind == pebble.InternalKeyKindRangeDelete {
			limit = session.Pos(binary.BigEndian.Uint64(end[1:]))
		}
		for i, _ := s.search(first); i < len(s.list) && s.list[i].pos < limit; i++ {
			if rest == nil {
				rest = &payloadSet{slices.Clone(s.list), s.bytes}
			}
			rest.bytes -= uint64(len(rest.list[i].data))
			rest.list[i].data = nil
		}
	}
	if rest == nil {
		return s, nil
	}
	rest.list = slices.DeleteFunc(rest.list, func(r referencedPayload) bool { return r.data == nil })
	return rest, nil
}

// referToPayload returns a reference to the payload of a message that is being queued at p, or false if the record must
// contain the payload. It keeps no slice but payload.
func (a *applier) referToPayload(p session.Pos, payload []byte, filters []*filter) (payloadRef, bool) {
	if len(payload) < minReferencedPayload || a.reached < levelV060 || a.gen.payloads.maxBytes == 0 {
		return payloadRef{}, false
	}
	offset, isInEntry := a.payloadOffset(payload)
	if !isInEntry {
		return payloadRef{}, false
	}
	a.gen.payloads.addToWindow(largeMessage{p, a.now, slices.Clone(filters), int64(len(a.data))})
	// A copy after a flush would make Pebble's tables overlap, so that a growing backlog would be rewritten.
	if slices.ContainsFunc(filters, func(f *filter) bool { return f.deadUpTo < f.copiedUpTo }) {
		return payloadRef{}, false
	}
	a.referenced = append(a.referenced, referencedPayload{p, payload})
	return payloadRef{a.entrySum, uint32(offset), uint32(len(payload))}, true
}

func (p *payloadStore) addToWindow(m largeMessage) {
	if n := len(p.window); n > 0 && p.window[n-1].pos.Index() == m.pos.Index() {
		p.window[n-1].entryBytes = 0
	} else {
		p.windowBytes += m.entryBytes
	}
	p.window = append(p.window, m)
}

// storeReferenceMarker sets the marker in a batch that contains references, and deletes it when none is left.
func (a *applier) storeReferenceMarker() {
	store := a.gen.payloads
	earlier := store.current.Load().list
	switch {
	case len(a.referenced) > 0:
		oldest := a.referenced[0].pos
		if len(earlier) > 0 {
			oldest = earlier[0].pos
		}
		a.set([]byte(referenceMarkerKey), uint64Value(uint64(oldest)))
		store.hasMarker = true
	case store.hasMarker && len(earlier) == 0:
		a.del([]byte(referenceMarkerKey))
		store.hasMarker = false
	}
}

// copyOldest copies into the state the payloads that are too old at the cluster time now, and more until the entries
// that the others keep in memory are within the limit. The caller holds the apply lock, and has no open batch.
func (p *payloadStore) copyOldest(now int64) error {
	n := 0
	for ; n < len(p.window) && (p.windowBytes > p.maxBytes || now-p.window[n].stamp > maxReferenceAge.Milliseconds()); n++ {
		m := p.window[n]
		p.windowBytes -= m.entryBytes
		for _, f := range m.filters {
			f.copiedUpTo = m.pos
		}
	}
	if n == 0 {
		return nil
	}
	last := p.window[n-1].pos
	clear(p.window[:n])
	p.window = p.window[n:]
	return p.copyUpTo(last)
}

// copyAll replaces all references by their payloads, which is durable after the next flush. The caller holds the
// apply lock, and has no open batch.
func (p *payloadStore) copyAll() error {
	if !p.hasMarker || planted == keepReferences {
		return nil
	}
	if err := p.copyUpTo(math.MaxUint64); err != nil {
		return err
	}
	p.hasMarker = false
	return p.db.Delete([]byte(referenceMarkerKey), pebble.NoSync)
}

// copyUpTo replaces the references up to a position by their payloads.
func (p *payloadStore) copyUpTo(last session.Pos) error {
	for {
		if list := p.current.Load().list; len(list) == 0 || list[0].pos > last {
			return nil
		}
		if err := p.copyBatch(last); err != nil {
			return fmt.Errorf("copy payloads into the state: %w", err)
		}
	}
}

// copyBatch does one batch of the work of copyUpTo. The lock keeps it from restoring a message that was just collected.
func (p *payloadStore) copyBatch(last session.Pos) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for _, r := range p.current.Load().list {
		if r.pos > last || b.Len() >= maxPebbleBatchBytes/2 {
			break
		}
		record, closer, err := p.db.Get(messageKey(r.pos))
		if err != nil {
			return err
		}
		_, message, _ := cutReference(record)
		if err := errors.Join(replaceReference(b, r.pos, message, r.data), closer.Close()); err != nil {
			return err
		}
	}
	return p.commitLocked(b, nil)
}

// replaceReference adds to b the complete record of the message at p. It deletes the reference first, because the
// collector's SingleDelete removes only one write of a key.
func replaceReference(b *pebble.Batch, p session.Pos, message, payload []byte) error {
	key := messageKey(p)
	if err := b.SingleDelete(key, nil); err != nil {
		return err
	}
	op := b.SetDeferred(len(key), len(message)+sizeBytesField(len(payload)))
	copy(op.Key, key)
	appendWithPayload(op.Value[:0], message, payload)
	return op.Finish()
}

// completeFlushDelay is the time after a flush at which completeFlushLoop examines it. By then, a snapshot has usually
// replaced the flush that precedes it.
const completeFlushDelay = 2 * time.Second

// completeFlushLoop flushes again when Pebble has flushed references by itself. Otherwise the state on disk would need the
// Raft log until the next flush, which can be hours away, and could not repair damage to it.
func (c *collector) completeFlushLoop() {
	for c.awaitSignal(c.store.flushEnded, completeFlushDelay) {
		gen, err := c.store.acquireGeneration()
		if err != nil {
			return
		}
		oldest, err := readFlushedUint64(gen.db, referenceMarkerKey)
		if gen.release(); err == nil && oldest != 0 {
			err = c.store.FlushAll()
		}
		if err != nil {
			c.store.halt("flush the state", err)
			return
		}
	}
}

// ReferencedBytes returns the size of the payloads that the next snapshot has to copy from the Raft log. It does not block.
func (s *Store) ReferencedBytes() uint64 { return s.gen.Load().payloads.current.Load().bytes }

// SelfContainedIndex returns an index up to which the state on disk needs no entry of the Raft log. It advances when
// the store is opened or restored, and with each snapshot. It does not block.
func (s *Store) SelfContainedIndex() uint64 { return s.gen.Load().payloads.selfContained.Load() }
