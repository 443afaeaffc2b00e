package forward

import (
	"encoding/binary"
	"errors"
	"slices"
)

// A record has a format byte, the route log's ID (8 bytes), and then as uvarints its version, the Raft index to apply and the
// number of confirmations, which follow. It ends with kindDelta and the body of such a frame, or with kindSnapChunk and all
// filters.
const (
	recordFormat = 1
	// maxRecordBytes limits a record. The confirmations for maxPeers nodes take less than 7 KiB of it.
	maxRecordBytes = 8 << 10
	maxNodeIDBytes = 63
)

var errMalformedRecord = errors.New("the record of a node's routes is malformed")

// routeRecord is what a node gossips.
type routeRecord struct {
	version       uint64      // of its route log; update ends before that if the record is truncated
	index         uint64      // see routeLog.index
	update        routeUpdate // of its filters
	confirmations []confirmation
}

// confirmation is what a record says to one peer. A node sends it to the peers that it waits for before SUBACK.
type confirmation struct {
	node        string
	incarnation uint64 // of that peer
	logID, has  uint64 // the state of the author's copy of the peer's routes
	// serves answers the peer's last request: the author's messages reach the subscriptions up to this version. That exceeds
	// has while it sends all QoS 0 messages through the Raft log.
	serves  uint64
	request request
}

// request is what a record asks of a peer.
type request byte

const (
	requestNone    request = iota
	requestConfirm         // to confirm at once, and to probe the link first unless the author has just responded on it
	requestProbe           // likewise, but to probe in any case, because the author's stream is down
)

// confirmationFor returns what the record says to a node, or the zero value.
func (r *routeRecord) confirmationFor(node string) confirmation {
	if i := slices.IndexFunc(r.confirmations, func(c confirmation) bool { return c.node == node }); i >= 0 {
		return r.confirmations[i]
	}
	return confirmation{}
}

// encodeRecord returns a record that brings copies with the given versions up to date. It holds the changes since the oldest
// of them, or else all filters. If neither fits, it is truncated: it holds the first changes, and the rest follow when the
// peers have those.
func (l *routeLog) encodeRecord(confirmations []confirmation, copies []uint64) (record []byte, truncated bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	head := binary.BigEndian.AppendUint64([]byte{recordFormat}, l.logID)
	head = appendUvarints(head, l.version(), l.index, uint64(len(confirmations)))
	for _, c := range confirmations {
		head = binary.BigEndian.AppendUint64(appendString(head, c.node), c.logID)
		head = append(appendUvarints(head, c.incarnation, c.has, c.serves), byte(c.request))
	}
	head = slices.Clip(head)

	from, discarded := l.version(), false
	for _, version := range copies {
		if version < l.base {
			discarded = true
		} else {
			from = min(from, version)
		}
	}
	delta := binary.BigEndian.AppendUint64(append(head, byte(kindDelta)), from)
	delta, complete := appendWhileRoom(delta, l.changes[from-l.base:], appendChange)
	if complete && !discarded {
		return delta, false
	}
	if snapshot, complete := appendWhileRoom(append(head, byte(kindSnapChunk)), l.filters.all, appendString); complete {
		return snapshot, false
	}
	return delta, true
}

// appendWhileRoom appends as many items to a record as maxRecordBytes allows, and reports whether those are all.
func appendWhileRoom[T any](record []byte, items []T, appendItem func([]byte, T) []byte) (_ []byte, complete bool) {
	for _, item := range items {
		longer := appendItem(record, item)
		if len(longer) > maxRecordBytes {
			return record, false
		}
		record = longer
	}
	return record, true
}

func appendUvarints(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// decodeRecord decodes and checks a record. The result shares no memory with b.
func decodeRecord(b []byte) (*routeRecord, error) {
	c := bodyReader{b: b}
	if len(b) > maxRecordBytes || c.byte() != recordFormat {
		return nil, errMalformedRecord
	}
	r := &routeRecord{update: routeUpdate{logID: c.uint64()}}
	r.version, r.index = c.uvarint(), c.uvarint()
	for n := c.uvarint(); n > 0 && !c.failed; n-- {
		next := confirmation{node: string(c.bytes(maxNodeIDBytes)), logID: c.uint64()}
		next.incarnation, next.has, next.serves, next.request = c.uvarint(), c.uvarint(), c.uvarint(), request(c.byte())
		if next.request > requestProbe {
			c.fail()
		}
		r.confirmations = append(r.confirmations, next)
	}
	u, err := &r.update, errMalformed
	switch frameKind(c.byte()) {
	case kindDelta:
		u.version, u.changes, err = decodeDelta(c.b)
	case kindSnapChunk:
		u.version, u.isSnapshot = r.version, true
		u.filters, err = decodeFilters(nil, c.b)
		u.hash = hashFilters(u.filters)
	}
	if err != nil || u.logID == 0 || u.version > r.version || uint64(len(u.changes)) > r.version-u.version {
		return nil, errMalformedRecord
	}
	return r, nil
}
