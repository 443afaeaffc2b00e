package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/hashicorp/raft"
)

// journal is the write-ahead log in front of raft.db: two files of fixed size that are used alternately, each
// from its beginning to its end. A record is durable after one write of whole, preallocated pages. Neither
// the file's block list or length nor a page that holds an older record has to be written with it.
//
// A record is "MQJ1", a checksum of what follows, the journal's ID, the file's generation, a sequence number
// within that, the record's length, the number of entries, and the entries. Each use of a file has a new
// generation, so that records left by an earlier use are not replayed.
type journal struct {
	fs        FileSystem
	files     [2]*os.File
	fileSize  int64
	id        uint64
	active    int
	offset    int64     // The next record is written here in the active file.
	gen       uint64    // This is the generation of the active file.
	seq       uint64    // This is the sequence number of the next record.
	lastIndex [2]uint64 // These are the last entries written to each file, or 0.
	buf       []byte
}

const (
	journalMagic     = "MQJ1"
	recordHeaderSize = 40
	journalPageSize  = 4096
	// entryHeaderSize is the size of an entry's index, term, type, time and data length in a record.
	entryHeaderSize = 8 + 8 + 1 + 8 + 4
)

// JournalPath returns the path of journal file n, which is 0 or 1.
func JournalPath(dir string, n int) string {
	return filepath.Join(dir, fmt.Sprintf("journal-%d", n))
}

// createJournal creates both journal files in the state after a reset, with the generations gen and gen+1. It
// fills them with zeros, so that later writes allocate no blocks. It is durable on return.
func createJournal(fs FileSystem, dir string, size int64, id, gen uint64) error {
	content := make([]byte, size)
	for n := range 2 {
		f, err := fs.OpenFile(JournalPath(dir, n), os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
		if err != nil {
			return fmt.Errorf("create the journal: %w", err)
		}
		encodeRecord(content, id, gen+uint64(n), 0, nil)
		err = fs.WriteAt(f, content, 0)
		if err := errors.Join(err, fs.Sync(f), f.Close()); err != nil {
			return fmt.Errorf("create the journal: %w", err)
		}
	}
	if err := fs.SyncDir(dir); err != nil {
		return fmt.Errorf("create the journal: %w", err)
	}
	return nil
}

// openJournal opens both journal files so that each write is durable on return. Call reset before appending.
func openJournal(fs FileSystem, dir string, id uint64) (*journal, error) {
	j := &journal{fs: fs, id: id}
	for n := range j.files {
		f, err := fs.OpenFile(JournalPath(dir, n), os.O_RDWR|syncWriteFlag)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open the journal: %w", err), j.close())
		}
		j.files[n] = f
		dropPageCache(f)
		setDirectIO(f, true)
		info, err := f.Stat()
		// A process that was killed in createJournal may have left the file complete but not durable.
		if err := errors.Join(err, fs.Sync(f)); err != nil {
			return nil, errors.Join(fmt.Errorf("open the journal: %w", err), j.close())
		}
		j.fileSize = info.Size()
	}
	return j, nil
}

func (j *journal) close() error {
	var errs []error
	for _, f := range j.files {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

// recordSize returns the size in bytes of a journal record that holds logs, rounded up to whole pages.
func recordSize(logs []*raft.Log) int64 {
	n := recordHeaderSize
	for _, l := range logs {
		n += entryHeaderSize + len(l.Data)
	}
	return int64(n+journalPageSize-1) / journalPageSize * journalPageSize
}

// hasSpaceFor reports whether a record that holds logs fits in the rest of the active file.
func (j *journal) hasSpaceFor(logs []*raft.Log) bool { return j.offset+recordSize(logs) <= j.fileSize }

// append writes logs to the active file as one record, which is durable when it returns nil.
func (j *journal) append(logs []*raft.Log) error {
	size := recordSize(logs)
	b := j.writeBuffer(int(size))[:size]
	encodeRecord(b, j.id, j.gen, j.seq, logs)
	if err := j.fs.WriteAt(j.files[j.active], b, j.offset); err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	j.offset += size
	j.seq++
	if len(logs) > 0 {
		j.lastIndex[j.active] = logs[len(logs)-1].Index
	}
	return nil
}

// switchFile continues at the start of the other file, in the next generation. raft.db must have its entries.
func (j *journal) switchFile() {
	j.active = 1 - j.active
	j.gen++
	j.offset, j.seq, j.lastIndex[j.active] = 0, 0, 0
}

// reset durably writes an empty record at the start of both files, with the generations gen and gen+1.
// raft.db must have every entry. Nothing else writes an empty record, so either one makes all earlier
// generations obsolete.
func (j *journal) reset(gen uint64) error {
	j.gen = gen - 1
	for range 2 {
		j.switchFile()
		if err := j.append(nil); err != nil {
			return err
		}
	}
	return nil
}

// encodeRecord fills pages, which has at least recordSize bytes, with a journal record and then zeros.
func encodeRecord(pages []byte, id, gen, seq uint64, logs []*raft.Log) {
	b := append(pages[:0], journalMagic...)
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint64(b, id)
	b = binary.BigEndian.AppendUint64(b, gen)
	b = binary.BigEndian.AppendUint64(b, seq)
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(len(logs)))
	for _, l := range logs {
		b = binary.BigEndian.AppendUint64(b, l.Index)
		b = binary.BigEndian.AppendUint64(b, l.Term)
		b = append(b, byte(l.Type))
		b = binary.BigEndian.AppendUint64(b, unixNanosOrZero(l.AppendedAt))
		b = binary.BigEndian.AppendUint32(b, uint32(len(l.Data)))
		b = append(b, l.Data...)
	}
	binary.BigEndian.PutUint32(b[32:], uint32(len(b)))
	binary.BigEndian.PutUint32(b[4:], crc32c(b[8:]))
	clear(pages[len(b):])
}

// writeBuffer returns an empty, page-aligned buffer for size bytes. It is valid until the next call.
func (j *journal) writeBuffer(size int) []byte { return alignedBuffer(&j.buf, size, 1<<20) }

// alignedBuffer returns an empty buffer with capacity for size bytes, aligned to a page as direct I/O
// requires. A buffer of at most maxCached bytes is kept in *buf and reused by later calls.
func alignedBuffer(buf *[]byte, size, maxCached int) []byte {
	if size <= cap(*buf) {
		return *buf
	}
	cached := size <= maxCached
	if cached {
		size = 1 << bits.Len(uint(size-1))
	}
	b := make([]byte, size+journalPageSize)
	b = b[-reflect.ValueOf(b).Pointer()%journalPageSize:][:0]
	if cached {
		*buf = b
	}
	return b
}

func unixNanosOrZero(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixNano())
}

// journalRecord is a decoded record of the journal, which holds the entries of one append.
type journalRecord struct {
	id, gen, seq uint64
	logs         []*raft.Log
	size         int64
	file         int // It is 0 or 1, and is set by readJournal.
}

// parseRecord decodes the journal record at the beginning of b. It returns false if there is no valid one.
func parseRecord(b []byte) (r journalRecord, ok bool) {
	if len(b) < recordHeaderSize || string(b[:4]) != journalMagic {
		return r, false
	}
	length := int64(binary.BigEndian.Uint32(b[32:]))
	if length < recordHeaderSize || length > int64(len(b)) || binary.BigEndian.Uint32(b[4:]) != crc32c(b[8:length]) {
		return r, false
	}
	r.id, r.gen, r.seq = binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])
	r.size = (length + journalPageSize - 1) / journalPageSize * journalPageSize
	count := binary.BigEndian.Uint32(b[36:])
	for b = b[recordHeaderSize:length]; count > 0; count-- {
		if len(b) < entryHeaderSize {
			return r, false
		}
		l := &raft.Log{
			Index: binary.BigEndian.Uint64(b), Term: binary.BigEndian.Uint64(b[8:]), Type: raft.LogType(b[16]),
		}
		if at := int64(binary.BigEndian.Uint64(b[17:])); at != 0 {
			l.AppendedAt = time.Unix(0, at)
		}
		n := binary.BigEndian.Uint32(b[25:])
		if b = b[entryHeaderSize:]; int64(n) > int64(len(b)) {
			return r, false
		}
		l.Data, b = bytes.Clone(b[:n]), b[n:]
		r.logs = append(r.logs, l)
	}
	return r, len(b) == 0
}
