package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"sort"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// DigestParts is the number of hash buckets in a Digest. Only buckets that differ are compared by record.
const DigestParts = 1 << 14

// Sum is an order-independent hash of records: the XOR of the first half of each record's SHA-256.
type Sum [16]byte

func (s *Sum) xor(o Sum) {
	for i := range s {
		s[i] ^= o[i]
	}
}

// String returns the sum in hexadecimal.
func (s Sum) String() string { return hex.EncodeToString(s[:]) }

// Digest is the hash of the state at one Raft log index. It is equal on all healthy nodes, however much
// garbage each of them has collected.
type Digest struct {
	Index          uint64
	Records, Bytes uint64 // how much was hashed
	// Parts has the sum of each bucket's records, indexed by DigestPart.
	Parts []Sum
	// Faults describes inconsistencies within this node's state, up to maxDigestFaults.
	Faults []string
}

const maxDigestFaults = 20

// DigestPart returns the index of the Digest bucket that a key belongs to.
func DigestPart(k []byte) int {
	h := uint64(14695981039346656037) // FNV-1a
	for _, b := range k {
		h = (h ^ uint64(b)) * 1099511628211
	}
	return int(mixBits(h) % DigestParts)
}

func hashRecord(k, v []byte) (s Sum) {
	h := sha256.New()
	var size [4]byte
	binary.BigEndian.PutUint32(size[:], uint32(len(k)))
	// Writing to a hash cannot fail.
	_, _ = h.Write(size[:])
	_, _ = h.Write(k)
	_, _ = h.Write(v)
	var whole [sha256.Size]byte
	copy(s[:], h.Sum(whole[:0]))
	return s
}

// Digest reads and hashes the whole copy. It calls step before each record, so that the caller can throttle
// the scan, and stops if step returns an error.
func (c *Copy) Digest(step func() error) (*Digest, error) {
	d := &Digest{Index: c.Applied, Parts: make([]Sum, DigestParts)}
	faults, err := c.records.eachComparable(step, func(k, v []byte) error {
		d.Records++
		d.Bytes += uint64(len(k) + len(v))
		d.Parts[DigestPart(k)].xor(hashRecord(k, v))
		return nil
	})
	d.Faults = faults
	return d, err
}

// Sums calls f, in key order, with the key and hash of every record in the Digest buckets listed in parts.
// f must not keep k. step is as in Digest.
func (c *Copy) Sums(step func() error, parts []int, f func(k []byte, s Sum) error) error {
	in := make([]bool, DigestParts)
	for _, p := range parts {
		if p >= 0 && p < DigestParts {
			in[p] = true
		}
	}
	_, err := c.records.eachComparable(step, func(k, v []byte) error {
		if !in[DigestPart(k)] {
			return nil
		}
		return f(k, hashRecord(k, v))
	})
	return err
}

// digestScan is one pass over a copy of the state, which yields the records that must be equal on all nodes.
type digestScan struct {
	snap     *pebble.Snapshot
	payloads *payloadSet
	queues   map[uint64]liveQueue
	step     func() error
	yield    func(k, v []byte) error

	faults []string
	// These describe the previous posting: its filter ID, and that filter's running count and byte sum.
	lastFilter           uint64
	lastCount, lastBytes uint64
	iter                 *pebble.Iterator // over the postings; opened for the first message of a shared subscription
}

// liveQueue says that a filter's messages after a position are still unacknowledged by some session.
type liveQueue struct {
	after  session.Pos
	shared bool
}

// eachComparable calls yield, in key order, for every record that must be equal on all nodes at this log index.
// It omits acknowledged messages and postings (queue index entries), which each node deletes in its own time,
// and the values of postings, which are local. faults lists the inconsistencies that it finds.
func (p *pebbleSnapshot) eachComparable(step func() error, yield func(k, v []byte) error) (faults []string, err error) {
	x := digestScan{snap: p.snap, payloads: p.payloads, queues: map[uint64]liveQueue{}, step: step, yield: yield}
	if err := x.loadLiveQueues(); err != nil {
		return nil, fmt.Errorf("read the subscriptions: %w", err)
	}
	it, err := p.snap.NewIter(nil)
	if err != nil {
		return nil, fmt.Errorf("read the state: %w", err)
	}
	defer func() {
		err = errors.Join(err, it.Close())
		if x.iter != nil {
			err = errors.Join(err, x.iter.Close())
		}
	}()
	for ok := it.First(); ok; ok = it.Next() {
		if err := x.step(); err != nil {
			return nil, err
		}
		if err := x.yieldIfLive(it.Key(), it.Value()); err != nil {
			return nil, err
		}
	}
	return x.faults, it.Error()
}

// yieldIfLive passes a record to x.yield, unless it is garbage that another node may have collected.
func (x *digestScan) yieldIfLive(k, v []byte) error {
	switch k[0] {
	case keyPosting:
		live, err := x.checkPosting(k, v)
		if err != nil || !live {
			return err
		}
		v = nil
	case keyMessage:
		_, message, _ := cutReference(v)
		live, err := x.isMessageLive(k, message)
		if err != nil || !live {
			return err
		}
		if v, err = x.payloads.resolve(k, v); err != nil {
			return err
		}
	case keyReferences:
		return nil
	}
	return x.yield(k, v)
}

// loadLiveQueues fills x.queues. A filter's queue starts at the lowest position that a subscriber still needs:
// one that is after both the session's cursor (its last acknowledged position) and the subscription's start.
func (x *digestScan) loadLiveQueues() error {
	var client string
	var cursor uint64
	return eachRecord(x.snap, keySubscription, func(k, v []byte) error {
		if err := x.step(); err != nil {
			return err
		}
		rec := new(logpb.SessionSubscription)
		if err := proto.Unmarshal(v, rec); err != nil {
			return err
		}
		if rec.Subscription.GetQos() == 0 && !rec.Waits {
			return nil
		}
		subscriber, filter, _ := cutClient(string(k))
		if subscriber != client {
			client, cursor = subscriber, 0
			if err := readUint64(x.snap, string(namedKey(keyCursor, client)), &cursor); err != nil {
				return err
			}
		}
		w := liveQueue{after: session.Pos(max(cursor, rec.Since)), shared: strings.HasPrefix(filter, "$share/")}
		if old, ok := x.queues[rec.FilterId]; ok {
			w.after = min(w.after, old.after)
		}
		x.queues[rec.FilterId] = w
		return nil
	})
}

// checkPosting reports whether a posting (queue index entry) is still unacknowledged, and records a fault if
// its running count and byte sum do not follow from the filter's previous one. The first cannot be checked.
func (x *digestScan) checkPosting(k, v []byte) (live bool, err error) {
	id, p, err := parsePostingKey(k)
	if err != nil {
		return false, err
	}
	w, ok := x.queues[id]
	if !ok || p <= w.after {
		return false, nil
	}
	count, bytes, err := parseTally(v)
	soleSize := parseExclusiveSize(v)
	same := x.lastFilter == id
	switch {
	case err != nil:
		x.addFault(k, err.Error())
	case same && (count <= x.lastCount || bytes <= x.lastBytes):
		x.addFault(k, "its count is not greater than that of the previous entry")
	case same && count == x.lastCount+1 && soleSize != 0 && bytes != x.lastBytes+soleSize:
		x.addFault(k, "its byte total does not equal the previous entry's total plus its own size")
	}
	x.lastFilter, x.lastCount, x.lastBytes = id, count, bytes
	return true, nil
}

func (x *digestScan) addFault(k []byte, what string) {
	if len(x.faults) < maxDigestFaults {
		kind, name := DescribeKey(k)
		x.faults = append(x.faults, fmt.Sprintf("%s %s: %s", kind, name, what))
	}
}

// isMessageLive reports whether some session has yet to acknowledge a stored message. For a shared subscription
// it looks up the posting, because the message may have been reassigned to another member.
func (x *digestScan) isMessageLive(k, v []byte) (live bool, err error) {
	if len(k) != 9 {
		return false, fmt.Errorf("invalid message key length: %d bytes", len(k))
	}
	p := session.Pos(binary.BigEndian.Uint64(k[1:]))
	err = eachFilterID(v, func(id uint64) error {
		w, ok := x.queues[id]
		if live || !ok || p <= w.after {
			return nil
		}
		if !w.shared {
			live = true
			return nil
		}
		if x.iter == nil {
			x.iter, err = x.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
			if err != nil {
				return err
			}
		}
		at := postingKey(id, p)
		live = x.iter.SeekGE(at) && bytes.Equal(x.iter.Key(), at)
		return x.iter.Error()
	})
	if err != nil {
		// An unreadable message is included, so that the comparison with other nodes shows it.
		x.addFault(k, "it cannot be read: "+err.Error())
		return true, nil
	}
	return live, nil
}

// eachFilterID calls f with the ID of each filter for which the encoded logpb.Message v was queued.
func eachFilterID(v []byte, f func(uint64) error) error {
	for len(v) > 0 {
		field, kind, n := protowire.ConsumeTag(v)
		if n < 0 {
			return protowire.ParseError(n)
		}
		v = v[n:]
		n = protowire.ConsumeFieldValue(field, kind, v)
		if n < 0 {
			return protowire.ParseError(n)
		}
		if field == fieldFilters {
			if err := eachVarint(kind, v[:n], f); err != nil {
				return err
			}
		}
		v = v[n:]
	}
	return nil
}

func eachVarint(kind protowire.Type, v []byte, f func(uint64) error) error {
	if kind == protowire.BytesType {
		v, _ = protowire.ConsumeBytes(v) // The caller has checked the length.
	}
	for len(v) > 0 {
		id, n := protowire.ConsumeVarint(v)
		if n < 0 {
			return protowire.ParseError(n)
		}
		if err := f(id); err != nil {
			return err
		}
		v = v[n:]
	}
	return nil
}

// entryDigestKey stores the running hash of applied entries, so that it survives restarts and is in snapshots.
const entryDigestKey = string(keyDigest) + "entries"

// minKeptDigests is how many recent entry digests stay in memory: several seconds' worth at the highest rate.
const minKeptDigests = 1 << 14

// entryDigests is a running hash of the applied Raft log entries and their indexes, with its recent values.
// Once two nodes have applied different entries, their digests differ from then on.
type entryDigests struct {
	sum    uint64 // 0 while a member is below levelSelfCheck
	recent []digestAt
	dirty  bool // sum is not in the Pebble batch yet
}

// digestAt is the running hash of the applied entries from a log index on, until the next command entry.
type digestAt struct{ index, sum uint64 }

// EntrySum returns the hash of the data of one Raft log entry.
func EntrySum(data []byte) uint64 { return xxhash.Sum64(data) }

// digestEntry adds the entry that was just applied to the running hash. An older version keeps no such hash,
// so all nodes restart it at the entry with which the last member reaches levelSelfCheck.
func (a *applier) digestEntry(index uint64) {
	d, sum := &a.digests, uint64(0)
	if a.level >= levelSelfCheck {
		var b [24]byte
		binary.BigEndian.PutUint64(b[:], d.sum)
		binary.BigEndian.PutUint64(b[8:], index)
		binary.BigEndian.PutUint64(b[16:], a.entrySum)
		sum = xxhash.Sum64(b[:])
	}
	if sum != d.sum {
		d.dirty = true
		d.setSum(index, sum)
	}
}

func (a *applier) storeEntryDigest() {
	if d := &a.digests; d.dirty {
		a.set([]byte(entryDigestKey), uint64Value(d.sum))
		d.dirty = false
	}
}

func (d *entryDigests) setSum(index, sum uint64) {
	d.sum = sum
	if len(d.recent) == 2*minKeptDigests {
		d.recent = d.recent[:copy(d.recent, d.recent[minKeptDigests:])]
	}
	d.recent = append(d.recent, digestAt{index, sum})
}

// EntryDigest returns the running hash of the Raft log entries up to index, for comparison with other nodes.
// It is unknown for an index that is not applied yet, is too old, precedes the opening of this state, or at
// which a member was below levelSelfCheck. It takes the apply lock.
func (s *Store) EntryDigest(index uint64) (sum uint64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	recent := s.state.digests.recent
	after := sort.Search(len(recent), func(i int) bool { return recent[i].index > index })
	if after == 0 || index > s.state.applied {
		return 0, false
	}
	sum = recent[after-1].sum
	return sum, sum != 0
}
