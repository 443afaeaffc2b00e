package history

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/history/segment"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// localFile is a segment file in the directory. Service.mu guards its fields.
type localFile struct {
	size int64
	// damaged files stay until they are replaced or their segment is dropped.
	damaged bool
	// cacheUsedAt is when a reader last used a cached file: one that the node fetched for a reader, but has no
	// space to keep. It is zero for other files.
	cacheUsedAt time.Time
	// rangeChecked is set once a reader has confirmed that the file holds the offsets of its segment.
	rangeChecked atomic.Bool
}

// rescanDir updates Service.files from the directory, in which an operator may have deleted or added files.
func (s *Service) rescanDir() error {
	s.dirMu.Lock()
	defer s.dirMu.Unlock()
	names, err := s.dir.listSegmentFiles()
	if err != nil {
		return err
	}
	files, added := make(map[string]*localFile, len(names)), false
	for _, name := range names {
		s.mu.Lock()
		f := s.files[name]
		s.mu.Unlock()
		if f == nil {
			info, err := s.dir.fs.Stat(s.dir.pathOf(name))
			if err != nil {
				return err
			}
			f, added = &localFile{size: info.Size()}, true
		}
		files[name] = f
	}
	s.mu.Lock()
	s.files = files
	s.mu.Unlock()
	if added {
		s.wakeReaders()
	}
	return nil
}

// addFile renames a temporary file to the segment file name, wakes the readers, and returns the file's size.
func (s *Service) addFile(temporary, name string, cached bool) (int64, error) {
	s.dirMu.Lock()
	defer s.dirMu.Unlock()
	size, err := s.dir.commit(temporary, name)
	if err != nil {
		return 0, err
	}
	f := &localFile{size: size}
	if cached {
		f.cacheUsedAt = time.Now()
	}
	s.mu.Lock()
	s.files[name] = f
	delete(s.wanted, name)
	s.mu.Unlock()
	s.wakeReaders()
	return size, nil
}

// removeFile deletes a segment file and returns the bytes freed, which are 0 after a failure.
func (s *Service) removeFile(name string) int64 {
	s.dirMu.Lock()
	defer s.dirMu.Unlock()
	if err := s.dir.remove(name); err != nil {
		s.log.Debug("failed to delete a history segment; retrying", "file", name, "err", err)
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.files[name]
	if f == nil {
		return 0
	}
	delete(s.files, name)
	return f.size
}

// intactLocked returns the local file, or nil if it is absent or known to be damaged. The caller holds mu.
func (s *Service) intactLocked(name string) *localFile {
	if f := s.files[name]; f != nil && !f.damaged {
		return f
	}
	return nil
}

// intactFile returns the local file, or nil if it is absent or known to be damaged.
func (s *Service) intactFile(name string) *localFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.intactLocked(name)
}

// useOrRequest returns the intact file for a reader, and keeps it from expiring if it is cached. If there is
// none, it returns nil and has the repairer fetch it with priority.
func (s *Service) useOrRequest(name string) *localFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.intactLocked(name)
	if f == nil {
		if _, waiting := s.wanted[name]; !waiting {
			s.wanted[name] = time.Now()
			s.wakeRepairer()
		}
	} else if !f.cacheUsedAt.IsZero() {
		f.cacheUsedAt = time.Now()
	}
	return f
}

func (s *Service) wakeRepairer() {
	wakeup.Signal(s.wakeRepair)
}

// recordIfUnusable reports whether err, from reading f, means that the file is damaged or gone, and records
// that so that it is fetched again. A file that has been replaced in the meantime is not affected.
func (s *Service) recordIfUnusable(name string, f *localFile, err error) bool {
	gone, damaged := errors.Is(err, os.ErrNotExist), errors.Is(err, segment.ErrDamaged)
	if !gone && !damaged {
		return false
	}
	s.mu.Lock()
	first := s.intactLocked(name) == f
	switch {
	case first && gone:
		delete(s.files, name)
	case first:
		f.damaged, s.status.DamagedAt = true, time.Now()
	}
	s.mu.Unlock()
	if first && damaged {
		s.metrics.damaged.Inc()
		s.log.Error("a history segment is damaged; fetching it from another node", "file", s.dir.pathOf(name), "err", err)
	}
	return true
}

// markIncoming marks a segment as being written or fetched, and thus not lost, until done is called.
func (s *Service) markIncoming(id segmentID) (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.incoming[id]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.incoming[id]--; s.incoming[id] == 0 {
			delete(s.incoming, id)
		}
	}
}
