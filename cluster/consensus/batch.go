package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// A batch is sent as an encoded logpb.Pack, and is marshalled only once: its commands as they are submitted,
// and its header when it gets its number. The leader wraps it in an entry without decoding the commands.
const (
	maxBatchCommands = 256
	maxBatchBytes    = 64 << 10
	// maxFrameBytes limits the frame length that a peer may announce. It fits a single large message.
	maxFrameBytes = 32 << 20
	// entryHeadroom is the most that the entry around a batch needs: two tags, a timestamp and a length.
	entryHeadroom = 1 + 10 + 1 + 5
)

// These are field numbers of logpb.Entry, logpb.Packs and logpb.Pack. A test compares them with the generated code.
const (
	fieldStamp       = 1
	fieldPack        = 2
	fieldPacks       = 6
	fieldPacksPack   = 1
	fieldNode        = 1
	fieldIncarnation = 2
	fieldNumber      = 3
	fieldItem        = 4
)

// batch is a run of this node's commands that becomes one Raft log entry. It waits in the proposer's queue
// without a number, and then in its window with one, until its last command is applied here.
type batch struct {
	number      uint64
	items       []byte // the encoded commands, until seal
	headroom    int    // unused bytes at the start of items; see newLargeBatch
	frame       []byte // after seal: entryHeadroom bytes, which end with the length, and the encoded batch
	ownedByRaft bool   // raft has frame, which must not be written to any more
	dones       []func(fsm.Result)
	reported    int // how many of dones have run
	createdAt   time.Time
	sentAt      time.Time // when it was first sent
	// queuedBytes is what this batch adds to proposer.bytes.
	queuedBytes   int
	sent          bool
	connects      int // its commands of clients that connect or disconnect
	lastConnectAt time.Time
	hasClaim      bool
	hasMessage    bool // it has a message or a will to publish
	syncPubs      []*publisher
	urgent        bool // a client waits for it, so it must not linger
	frequent      bool // it holds a message of a client that is not quiet; see lingerPolicy.extraDelay
	qos2          bool // it holds a step of a QoS 2 exchange
	grouped       bool // it has lingered or is a small QoS 2 step, and may wait for the leader's group commit
}

// newLargeBatch returns an empty batch for one command that exceeds maxBatchBytes. Its buffer has headroom
// for the headers of the entry and the batch, so that seal need not copy the command.
func newLargeBatch(node string, size int) *batch {
	headroom := entryHeadroom + 3*(1+binary.MaxVarintLen64) + len(node)
	return &batch{createdAt: time.Now(), headroom: headroom, items: make([]byte, headroom, headroom+size)}
}

// add encodes a command into the batch, and keeps done for its result.
func (b *batch) add(item *logpb.Item, done func(fsm.Result)) error {
	before := len(b.items)
	buf := protowire.AppendTag(b.items, fieldItem, protowire.BytesType)
	buf = protowire.AppendVarint(buf, uint64(fsm.ItemSize(item)))
	buf, err := fsm.AppendItem(buf, item)
	if err != nil {
		b.items = b.items[:before]
		return fmt.Errorf("marshal a command: %w", err)
	}
	b.items = buf
	b.dones = append(b.dones, done)
	return nil
}

// isFull reports whether the batch has reached its limit in commands or in bytes.
func (b *batch) isFull() bool {
	return len(b.dones) >= maxBatchCommands || len(b.items) >= maxBatchBytes
}

// fits reports whether a command of n bytes may be added. An empty batch takes one of any size.
func (b *batch) fits(n int) bool {
	return !b.isFull() && (len(b.dones) == 0 || len(b.items)+n <= maxBatchBytes)
}

// seal gives the batch its number, and builds its frame from the header and the commands. It returns the
// buffer that held the commands for reuse, or nil if that has become the frame.
func (b *batch) seal(node string, incarnation, number uint64) (spare []byte) {
	head := make([]byte, 0, 64)
	head = protowire.AppendTag(head, fieldNode, protowire.BytesType)
	head = protowire.AppendString(head, node)
	head = protowire.AppendTag(head, fieldIncarnation, protowire.VarintType)
	head = protowire.AppendVarint(head, incarnation)
	head = protowire.AppendTag(head, fieldNumber, protowire.VarintType)
	head = protowire.AppendVarint(head, number)
	b.number = number
	n := len(head) + len(b.items) - b.headroom
	if b.headroom > 0 {
		b.frame, b.items = b.items[b.headroom-len(head)-entryHeadroom:], nil
		appendLength(b.frame[:entryHeadroom-4], n)
		copy(b.frame[entryHeadroom:], head)
		return nil
	}
	b.frame = make([]byte, entryHeadroom-4, entryHeadroom+n)
	b.frame = append(append(appendLength(b.frame, n), head...), b.items...)
	spare, b.items = b.items[:0], nil
	return spare
}

// body returns the encoded logpb.Pack of a sealed batch.
func (b *batch) body() []byte { return b.frame[entryHeadroom:] }

// wireFrame returns the sealed batch with its length prefix, to be written to the leader. An empty frame
// directly before it marks it for group commit.
func (b *batch) wireFrame() []byte {
	if !b.ownedByRaft && b.grouped {
		return b.frame[entryHeadroom-8:]
	}
	if !b.ownedByRaft {
		return b.frame[entryHeadroom-4:]
	}
	buf := appendLength(make([]byte, 0, 4+len(b.body())), len(b.body()))
	return append(buf, b.body()...)
}

// bufferForRaft returns the sealed batch after entryHeadroom bytes, in a buffer that raft may keep. That is
// the frame itself the first time, and a copy afterwards.
func (b *batch) bufferForRaft() []byte {
	if b.ownedByRaft { // and an entry's header has been written to it
		return append(make([]byte, entryHeadroom, len(b.frame)), b.body()...)
	}
	b.ownedByRaft = true
	return b.frame
}

// appendLength appends n as a frame's length prefix: four bytes, big-endian.
func appendLength(b []byte, n int) []byte {
	return append(b, byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
}

// wrapInEntry writes the header of a logpb.Entry in front of the batch in buf[entryHeadroom:], and returns
// the encoded entry, which is a part of buf.
func wrapInEntry(buf []byte, stamp int64) []byte {
	var head [entryHeadroom]byte
	h := protowire.AppendTag(head[:0], fieldStamp, protowire.VarintType)
	h = protowire.AppendVarint(h, uint64(stamp))
	h = protowire.AppendTag(h, fieldPack, protowire.BytesType)
	h = protowire.AppendVarint(h, uint64(len(buf)-entryHeadroom))
	start := entryHeadroom - len(h)
	copy(buf[start:], h)
	return buf[start:]
}

// joinInEntry returns an encoded logpb.Entry with a copy of the batch in buf[entryHeadroom:] of each of bufs.
func joinInEntry(bufs [][]byte, stamp int64) []byte {
	size := 0
	for _, buf := range bufs {
		size += protowire.SizeTag(fieldPacksPack) + protowire.SizeBytes(len(buf)-entryHeadroom)
	}
	entry := protowire.AppendTag(make([]byte, 0, entryHeadroom+size), fieldStamp, protowire.VarintType)
	entry = protowire.AppendVarint(entry, uint64(stamp))
	entry = protowire.AppendVarint(protowire.AppendTag(entry, fieldPacks, protowire.BytesType), uint64(size))
	for _, buf := range bufs {
		entry = protowire.AppendBytes(protowire.AppendTag(entry, fieldPacksPack, protowire.BytesType), buf[entryHeadroom:])
	}
	return entry
}

var errMalformedBatch = errors.New("malformed batch")

// peekBatchHeader returns the node, incarnation and number of an encoded batch without decoding its commands.
// It rejects unknown fields. If a field occurs twice the last one counts, as it does for apply.
func peekBatchHeader(b []byte) (node string, incarnation, number uint64, err error) {
	for len(b) > 0 {
		field, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return "", 0, 0, errMalformedBatch
		}
		b = b[n:]
		switch {
		case typ == protowire.BytesType && (field == fieldNode || field == fieldItem):
			var v []byte
			if v, n = protowire.ConsumeBytes(b); n >= 0 && field == fieldNode {
				node = string(v)
			}
		case typ == protowire.VarintType && field == fieldIncarnation:
			incarnation, n = protowire.ConsumeVarint(b)
		case typ == protowire.VarintType && field == fieldNumber:
			number, n = protowire.ConsumeVarint(b)
		default:
			n = -1
		}
		if n < 0 {
			return "", 0, 0, errMalformedBatch
		}
		b = b[n:]
	}
	if node == "" || incarnation == 0 || number == 0 {
		return "", 0, 0, errMalformedBatch
	}
	return node, incarnation, number, nil
}
