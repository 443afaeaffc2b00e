package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

const (
	// Entries are flushed from the journal to raft.db when this many entries or bytes are pending, or after
	// flushDelay. Entries are counted too because even the smallest append takes a page of the journal.
	flushEntries = 1024
	flushBytes   = 2 << 20
	flushDelay   = 5 * time.Second
	// One to two earlyFlushDelay after the last flush, earlyFlushBytes are enough for the next. Writing
	// megabytes delays messages by ten milliseconds, which is negligible only at full load.
	earlyFlushBytes = 192 << 10
	earlyFlushDelay = 300 * time.Millisecond
)

// Store is the Raft log on disk: raft.db with a write-ahead journal in front of it. StoreLogs returns once
// the journal has the entries. That takes one write, whereas a bbolt transaction takes two, which also carry
// the tree's overhead. The entries are then pending until they are flushed to raft.db, up to megabytes at a
// time. So raft.db lacks only the newest entries, and never more than fit in the journal.
//
// In the order of the journal's records, each entry is either in raft.db already or follows its end. To
// keep that true, the journal is reset before entries are deleted from the end of the log.
//
// For a large entry, the journal and raft.db hold only a reference to its data in a segment file.
type Store struct {
	*checksumStore
	journal  *journal
	segments *segmentSet
	// DroppedEntries is the number of entries that Open discarded because their segment data was incomplete.
	DroppedEntries int
	// Repairs describes the damage that Open found and dropped or repaired. Torn writes are not damage. Each
	// error is an ErrDamaged that names its file.
	Repairs []error
	// guardWrite runs the transaction of each flush and reports its failure. See Start.
	guardWrite func(what string, f func() error) error

	writeMu         sync.Mutex   // It guards journal and the next three fields. Take it before flushMu.
	state           journalState // This is a copy of what raft.db stores.
	lastIndex       uint64       // It is 0 if the log is empty.
	hasSegmentsMark bool         // It is set once raft.db has segmentsMark.

	flushMu      sync.Mutex  // It allows one flush at a time, and is taken before mu.
	mu           sync.Mutex  // It guards the next four fields.
	pending      []*raft.Log // These entries are in the journal but not yet in raft.db.
	pendingBytes int
	earlyFlushAt time.Time // From then on, earlyFlushBytes are enough for a flush.
	writeErr     error     // After a failed write, the content of the files is unknown.

	hasPending, flushNow chan struct{}
	quit                 chan struct{}
	wg                   sync.WaitGroup
}

// Start begins flushing journal entries to raft.db in the background, until Close. Each flush is timed in
// latency and run through guardWrite, which must report a failure, because no caller may receive it.
func (s *Store) Start(guardWrite func(what string, f func() error) error, latency prometheus.Observer) {
	s.guardWrite = func(what string, f func() error) error {
		start := time.Now()
		defer func() { latency.Observe(time.Since(start).Seconds()) }()
		return guardWrite(what, f)
	}
	s.wg.Go(s.flushLoop)
}

// IsMonotonic returns true, so that raft clears the log after installing a snapshot instead of leaving a gap.
func (s *Store) IsMonotonic() bool { return true }

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries, whose indexes must continue the log. They are durable when it returns nil.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if err := s.checkCanAppend(logs); err != nil {
		return err
	}
	if err := s.writeEntries(logs); err != nil {
		return s.recordFailure(err)
	}
	s.lastIndex = logs[len(logs)-1].Index
	return nil
}

// writeEntries durably writes logs to the journal, or to raft.db if they would fill more than half a journal
// file. The data of large entries may go to a segment. The caller holds writeMu.
func (s *Store) writeEntries(logs []*raft.Log) error {
	logs, writeData, err := s.prepareLargeEntries(logs)
	if err != nil {
		return err
	}
	if recordSize(logs) > s.journal.fileSize/2 {
		// This is too large for the journal. raft.db may refer only to data that is durable.
		if writeData != nil {
			err = writeData()
		}
		if err := errors.Join(err, s.flushAll()); err != nil {
			return err
		}
		return s.checksumStore.StoreLogs(logs)
	}
	if !s.journal.hasSpaceFor(logs) {
		if err := s.switchJournalFile(); err != nil {
			return err
		}
	}
	if writeData == nil {
		err = s.journal.append(logs)
	} else {
		// The writes overlap, so that an append waits for the disk only once. See isInterruptedAppend.
		written := make(chan error, 1)
		go func() { written <- writeData() }()
		err = s.journal.append(logs)
		err = errors.Join(err, <-written)
	}
	if err == nil {
		s.addPending(logs)
	}
	return err
}

// prepareLargeEntries returns logs with segment references in place of large data, and a function that
// durably writes that data. It first stores segmentsMark if necessary. If no entry goes to a segment,
// writeData is nil.
func (s *Store) prepareLargeEntries(logs []*raft.Log) (stored []*raft.Log, writeData func() error, err error) {
	if !slices.ContainsFunc(logs, isLarge) {
		return logs, nil, nil
	}
	if !s.hasSegmentsMark {
		if err := s.Set(keyJournalID, append(binary.BigEndian.AppendUint64(nil, s.journal.id), segmentsMark...)); err != nil {
			return nil, nil, fmt.Errorf("record the use of segments: %w", err)
		}
		s.hasSegmentsMark = true
	}
	return s.segments.prepareAppend(logs)
}

// checkCanAppend returns an error if an earlier write has failed, or if logs do not follow the last entry.
func (s *Store) checkCanAppend(logs []*raft.Log) error {
	if err := s.failure(); err != nil {
		return err
	}
	end := s.lastIndex
	for _, l := range logs {
		if end != 0 && l.Index != end+1 {
			return fmt.Errorf("cannot store entry %d after entry %d", l.Index, end)
		}
		end = l.Index
	}
	return nil
}

// switchJournalFile flushes until raft.db has the entries of the other journal file, then reuses it.
func (s *Store) switchJournalFile() error {
	for s.firstPending() <= s.journal.lastIndex[1-s.journal.active] {
		if err := s.Flush(); err != nil {
			return err
		}
	}
	s.journal.switchFile()
	return nil
}

// noIndex stands for no entry, and is greater than every real Raft index.
const noIndex = ^uint64(0)

// firstPending returns the index of the first entry that is in the journal but not in raft.db, or noIndex.
func (s *Store) firstPending() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) == 0 {
		return noIndex
	}
	return s.pending[0].Index
}

// addPending queues entries that the journal has for the next flush to raft.db, and wakes flushLoop.
func (s *Store) addPending(logs []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = append(s.pending, logs...)
	for _, l := range logs {
		s.pendingBytes += entryHeaderSize + len(l.Data)
	}
	wakeup.Signal(s.hasPending)
	if s.pendingBytes >= flushBytes || len(s.pending) >= flushEntries ||
		s.pendingBytes >= earlyFlushBytes && time.Now().After(s.earlyFlushAt) {
		wakeup.Signal(s.flushNow)
	}
}

// flushLoop copies journal entries to raft.db after flushDelay, or sooner if many are pending, until Close.
func (s *Store) flushLoop() {
	timer := time.NewTimer(flushDelay)
	defer timer.Stop()
	for {
		select {
		case <-s.quit:
			return
		case <-s.hasPending:
		}
		timer.Reset(flushDelay)
		select {
		case <-s.quit:
			return
		case <-timer.C:
		case <-s.flushNow:
		}
		if s.Flush() != nil {
			return // guardWrite has reported the error.
		}
	}
}

// Flush durably copies to raft.db, in one transaction, the entries that only the journal has when it begins.
func (s *Store) Flush() error {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	s.mu.Lock()
	batch, err := s.pending, s.writeErr
	s.earlyFlushAt = time.Now().Add(earlyFlushDelay + rand.N(earlyFlushDelay)) // Nodes should not flush together.
	s.mu.Unlock()
	if err != nil || len(batch) == 0 {
		return err
	}
	if err := s.guardWrite("write the Raft log", func() error { return s.checksumStore.StoreLogs(batch) }); err != nil {
		return s.recordFailure(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// The rest is copied to a new array, so that the flushed entries can be garbage collected.
	s.pending = append([]*raft.Log(nil), s.pending[len(batch):]...)
	for _, l := range batch {
		s.pendingBytes -= entryHeaderSize + len(l.Data)
	}
	return nil
}

// flushAll flushes until raft.db has every entry of the journal. The caller must prevent appends.
func (s *Store) flushAll() error {
	for s.firstPending() != noIndex {
		if err := s.Flush(); err != nil {
			return err
		}
	}
	return s.failure()
}

// recordFailure keeps and returns the first write error. All later appends and flushes fail with it.
func (s *Store) recordFailure(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writeErr == nil {
		s.writeErr = err
	}
	return s.writeErr
}

// failure returns the error of the first failed write, or nil.
func (s *Store) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeErr
}

// DeleteRange durably deletes the entries from first to last, inclusive. Raft deletes either a prefix of the
// log, which does not block appends, or a suffix, which does.
func (s *Store) DeleteRange(first, last uint64) error {
	// References are so small that a truncation often reaches those still in the journal.
	if last+1 >= s.firstPending() {
		if err := s.Flush(); err != nil {
			return err
		}
	}
	if last < s.firstPending() {
		end, err := s.checksumStore.LastIndex()
		if err != nil {
			return err
		}
		if last < end {
			return s.deleteEntries(first, last)
		}
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if err := s.flushAll(); err != nil {
		return err
	}
	if last >= s.lastIndex {
		if err := s.resetJournal(false); err != nil {
			return s.recordFailure(err)
		}
	}
	if err := s.deleteEntries(first, last); err != nil {
		return s.recordFailure(err)
	}
	end, err := s.checksumStore.LastIndex()
	s.lastIndex = end
	return err
}

// deleteEntries deletes a range of entries from raft.db, and then the segment files that only they used.
func (s *Store) deleteEntries(first, last uint64) error {
	if err := s.checksumStore.DeleteRange(first, last); err != nil {
		return err
	}
	return s.segments.removeUnused(first, last)
}

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) {
	pending := s.firstPending()
	first, err := s.checksumStore.FirstIndex()
	if err == nil && first == 0 && pending != noIndex {
		first = pending
	}
	return first, err
}

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) {
	s.mu.Lock()
	if n := len(s.pending); n > 0 {
		defer s.mu.Unlock()
		return s.pending[n-1].Index, nil
	}
	s.mu.Unlock()
	return s.checksumStore.LastIndex()
}

// GetLog reads an entry from the pending ones or from raft.db, and the data of a large one from its segment.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	s.segments.removeMu.RLock()
	defer s.segments.removeMu.RUnlock()
	if err := s.getUnresolved(index, l); err != nil {
		return err
	}
	return s.segments.resolve(l)
}

// getUnresolved reads an entry from the pending ones or from raft.db, leaving any segment reference in place.
func (s *Store) getUnresolved(index uint64, l *raft.Log) error {
	s.mu.Lock()
	if len(s.pending) > 0 && index >= s.pending[0].Index && index-s.pending[0].Index < uint64(len(s.pending)) {
		*l = *s.pending[index-s.pending[0].Index]
		s.mu.Unlock()
		return nil
	}
	s.mu.Unlock()
	return s.checksumStore.GetLog(index, l)
}

// SegmentBytes returns the size of all segment files.
func (s *Store) SegmentBytes() uint64 {
	s.segments.mu.Lock()
	defer s.segments.mu.Unlock()
	var bytes uint64
	for _, g := range s.segments.files {
		bytes += uint64(g.bytes)
	}
	return bytes
}

// Close flushes every entry to raft.db, records there that the journal is empty, and closes the files.
func (s *Store) Close() error {
	if s.journal == nil {
		return s.checksumStore.Close()
	}
	close(s.quit)
	s.wg.Wait()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	// A node also closes its log after finding damaged pages in it, so these writes may fault.
	err := catchFaults(s.path, func() error {
		if err := s.flushAll(); err != nil {
			return err
		}
		return s.resetJournal(true)
	})
	return errors.Join(err, s.journal.close(), s.segments.closeActive(), s.checksumStore.Close())
}
