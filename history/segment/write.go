// Package segment reads and writes the immutable files that hold sealed history records.
// It does not know which files a node should have; that is the job of package history.
//
// A segment is a Pebble sstable with four kinds of keys:
//
//	r OFFSET   a record: time, topic and body
//	s TIME     the offset of the first record at that time, about once per block
//	t TOPIC    the offsets of the topic's records; empty if there are too many to list
//	u          in place of all t keys, if the topics are too many to index
//
// Its digest covers only the records, so that nodes with different compressors agree on it.
package segment

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm"
)

const (
	keyRecord  = 'r'
	keyTime    = 's'
	keyTopic   = 't'
	keyNoIndex = 'u'

	offsetBytes = 12
	blockBytes  = 16 << 10
	// maxOffsets limits the offsets that the index lists for a topic. It is the number of blocks in the
	// largest segment: a topic with more records is read faster by scanning than by seeking.
	maxOffsets = 4096
	// maxIndexMemory limits the topic index in bytes. A topic costs its length plus topicOverhead.
	maxIndexMemory = 32 << 20
	topicOverhead  = 128
)

// Summary describes the records of a segment.
type Summary struct {
	Digest [sha256.Size]byte
}

// digester hashes records. The hash is compared between nodes and stored in the replicated
// state, so it must never change.
type digester struct {
	hash   hash.Hash
	length [4]byte
}

func (d *digester) add(key, value []byte) {
	binary.BigEndian.PutUint32(d.length[:], uint32(len(value)))
	d.hash.Write(key)
	d.hash.Write(d.length[:])
	d.hash.Write(value)
}

func (d *digester) summary() Summary {
	return Summary{Digest: [sha256.Size]byte(d.hash.Sum(nil))}
}

// Write writes a segment file with the records that fill passes to add, which must be in offset order with
// times that do not decrease. It closes f, and has synced it if it returns no error.
func Write(f vfs.File, fill func(add func(fsm.Record) error) error) (Summary, error) {
	table := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		BlockSize: blockBytes, IndexBlockSize: 4 << 10, Compression: sstable.ZstdCompression,
		// The first format with a checksum in its footer. Nodes of the previous release must be able to read the files.
		TableFormat: sstable.TableFormatPebblev6, DisableValueBlocks: true,
	})
	sum, index := digester{hash: sha256.New()}, indexer{topics: map[string]*offsetList{}}
	var key, value []byte
	err := fill(func(r fsm.Record) error {
		key, value = appendOffset(append(key[:0], keyRecord), r.Offset), appendRecord(value[:0], r)
		sum.add(key, value)
		index.add(r, len(value))
		return table.Set(key, value)
	})
	if err == nil {
		err = index.writeIndexes(table)
	}
	return sum.summary(), errors.Join(err, table.Close())
}

// indexer collects the time and topic indexes while records are written.
type indexer struct {
	topics   map[string]*offsetList // nil once they exceed maxIndexMemory
	memory   int
	times    []timeIndexEntry
	lastTime int64 // time of the previous record
	pending  int   // bytes of records since the last entry in times
}

type timeIndexEntry struct {
	time   int64
	offset fsm.Offset
}

func (x *indexer) add(r fsm.Record, bytes int) {
	if x.times == nil || x.pending >= blockBytes && r.Time > x.lastTime {
		x.times, x.pending = append(x.times, timeIndexEntry{r.Time, r.Offset}), 0
	}
	x.lastTime, x.pending = r.Time, x.pending+bytes
	list := x.topics[r.Topic]
	if list == nil {
		if x.memory += topicOverhead + len(r.Topic); x.memory > maxIndexMemory {
			x.topics = nil
			return
		}
		list = new(offsetList)
		x.topics[r.Topic] = list
	}
	list.add(r.Offset)
}

func (x *indexer) writeIndexes(table *sstable.Writer) error {
	for _, m := range x.times {
		if err := table.Set(timeKey(m.time), appendOffset(nil, m.offset)); err != nil {
			return err
		}
	}
	if x.topics == nil {
		return table.Set([]byte{keyNoIndex}, nil)
	}
	for _, topic := range slices.Sorted(maps.Keys(x.topics)) {
		if err := table.Set(topicKey(topic), x.topics[topic].encoded); err != nil {
			return err
		}
	}
	return nil
}
