package fsm

import (
	"archive/tar"
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	pebblerecord "github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// Snapshot implements raft.FSM. Without a write-ahead log, Pebble's checkpoint omits the memtable,
// so that is flushed first. Both happen in the background (see pendingCheckpoint), and Raft
// truncates its log only after Persist has waited for them.
func (s *Store) Snapshot() (raft.FSMSnapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.halted != nil { // Raft believes that the state has applied more.
		return nil, s.halted
	}
	gen, err := s.acquireGeneration()
	if err != nil {
		return nil, err
	}
	index := s.state.applied
	pending, err := s.startCheckpointFlush(gen)
	if err != nil {
		gen.release()
		return nil, fmt.Errorf("flush the state: %w", err)
	}
	p := &snapshot{store: s, fs: s.cfg.FS, dir: filepath.Join(s.cfg.Dir, fmt.Sprintf("snapshot-%d", index)), done: pending.done}
	go func() {
		defer close(pending.done)
		defer gen.release()
		<-pending.flushed
		gen.payloads.selfContained.Store(index)
		p.err = p.createCheckpoint(gen.db, index)
	}()
	return p, nil
}

// snapshot is a Raft snapshot in the form of a Pebble checkpoint directory. It is sent as a tar archive.
type snapshot struct {
	store *Store
	fs    vfs.FS
	dir   string

	done  <-chan struct{} // closed when the fields below are set
	bytes uint64
	err   error
}

// createCheckpoint writes a Pebble checkpoint to p.dir. The entries up to index must have been flushed.
func (p *snapshot) createCheckpoint(db *pebble.DB, index uint64) error {
	if err := p.fs.RemoveAll(p.dir); err != nil {
		return fmt.Errorf("remove an older snapshot: %w", err)
	}
	err := db.Checkpoint(p.dir)
	if isDamagedManifest(err) {
		p.store.halt("checkpoint the state", fmt.Errorf("%w (read the MANIFEST in %s: %w)", ErrCorrupt, p.store.cfg.Dir, err))
	}
	if err == nil {
		err = checkNotFlushedBeyond(db, index)
	}
	if err != nil {
		return fmt.Errorf("checkpoint the state: %w", err)
	}
	p.bytes = db.Metrics().DiskSpaceUsage()
	return nil
}

// isDamagedManifest recognises the errors of a checkpoint that cannot read the manifest. Nothing
// else reads it while the state is open, so every later checkpoint would fail too.
func isDamagedManifest(err error) bool {
	return pebblerecord.IsInvalidRecord(err) || errors.Is(err, io.ErrUnexpectedEOF) || pebble.IsCorruptionError(err)
}

// Persist implements raft.FSMSnapshot. It copies no table if sink is a LinkingSink.
func (p *snapshot) Persist(sink raft.SnapshotSink) error {
	if <-p.done; p.err != nil {
		return errors.Join(p.err, sink.Cancel())
	}
	err := errors.ErrUnsupported
	if l, ok := sink.(LinkingSink); ok {
		err = l.Link(p.dir, p.store.validateTable)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		err = p.writeArchive(sink)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write the snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

func (p *snapshot) writeArchive(sink io.Writer) error {
	if !p.store.deps.Room(p.bytes) {
		return ErrNoRoom
	}
	w := bufio.NewWriterSize(sink, 256<<10)
	t := tar.NewWriter(w)
	if err := p.writeFiles(t); err != nil {
		return err
	}
	return errors.Join(t.Close(), w.Flush())
}

func (p *snapshot) writeFiles(t *tar.Writer) error {
	names, err := p.fs.List(p.dir)
	if err != nil {
		return err
	}
	for _, n := range names {
		if err := p.writeFile(t, n); err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
	}
	return nil
}

func (p *snapshot) writeFile(t *tar.Writer, name string) error {
	f, err := p.fs.Open(filepath.Join(p.dir, name))
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		return nil
	}
	if err := t.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: 0o600, Typeflag: tar.TypeReg}); err != nil {
		return err
	}
	_, err = io.Copy(t, f)
	return err
}

// Release implements raft.FSMSnapshot. It waits for the checkpoint and deletes its directory.
func (p *snapshot) Release() {
	<-p.done
	if err := p.fs.RemoveAll(p.dir); err != nil {
		p.store.deps.Logger.Warn("failed to remove a snapshot", "err", err)
	}
}

// Restore implements raft.FSM. It builds and syncs the new state in another directory before it replaces the
// old one, which is deleted when its last reader is closed.
func (s *Store) Restore(r io.ReadCloser) error {
	defer r.Close()
	name, err := s.nextGenerationName()
	if err != nil {
		return err
	}
	if err := s.extractSnapshot(r, name); err != nil {
		return errors.Join(fmt.Errorf("unpack the snapshot: %w", err), s.cfg.FS.RemoveAll(filepath.Join(s.cfg.Dir, name)))
	}
	gen, st, err := s.openGeneration(name, nil)
	if err != nil {
		return errors.Join(err, s.cfg.FS.RemoveAll(filepath.Join(s.cfg.Dir, name)))
	}
	if err := s.writeCurrentFile(name); err != nil {
		return errors.Join(err, gen.db.Close())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.gen.Load()
	s.installState(gen, st)
	old.onUnused = func(g *generation) {
		s.closeGeneration(g)
		if err := s.cfg.FS.RemoveAll(filepath.Join(s.cfg.Dir, g.name)); err != nil {
			s.deps.Logger.Warn("failed to remove the state that the snapshot replaced", "err", err)
		}
	}
	old.release()
	s.deps.Observe([]Event{{Kind: EventRestored}, {Kind: EventPolicy}, {Kind: EventMembers}})
	return nil
}

// nextGenerationName returns an unused name for a Pebble directory. It lists the disk, because after a failed
// restore CURRENT may name a newer directory than the one in use.
func (s *Store) nextGenerationName() (string, error) {
	names, err := s.cfg.FS.List(s.cfg.Dir)
	if err != nil {
		return "", fmt.Errorf("list the state directory: %w", err)
	}
	next := 0
	for _, name := range names {
		if n, ok := parseGenerationName(name); ok {
			next = max(next, n+1)
		}
	}
	return generationName(next), nil
}

// unpackArchive extracts a snapshot's tar archive into the Pebble directory genName. It is durable on return.
func (s *Store) unpackArchive(r io.Reader, genName string) error {
	fs, dir := s.cfg.FS, filepath.Join(s.cfg.Dir, genName)
	if err := fs.RemoveAll(dir); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	end := &trailingZeroReader{r: bufio.NewReaderSize(r, 256<<10)}
	t := tar.NewReader(end)
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			if end.zeros < tarTrailerBytes {
				return fmt.Errorf("it is truncated: %w", io.ErrUnexpectedEOF)
			}
			break
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg || strings.ContainsAny(h.Name, `/\`) || h.Name == ".." {
			return fmt.Errorf("it contains %q, which is not a state file", h.Name)
		}
		if !s.deps.Room(uint64(h.Size)) {
			return ErrNoRoom
		}
		if err := s.unpackFile(t, filepath.Join(dir, h.Name)); err != nil {
			return err
		}
	}
	return errors.Join(SyncDir(s.cfg.FS, dir), SyncDir(s.cfg.FS, s.cfg.Dir))
}

// trailingZeroReader counts the zero bytes at the end of what was read. A tar archive ends with two blocks of
// them, but the tar reader also accepts one that is truncated between two files.
type trailingZeroReader struct {
	r     io.Reader
	zeros int
}

const tarTrailerBytes = 1024

func (t *trailingZeroReader) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	rest := len(bytes.TrimRight(p[:n], "\x00"))
	if rest > 0 {
		t.zeros = 0
	}
	t.zeros += n - rest
	return n, err
}

func (s *Store) unpackFile(r io.Reader, path string) error {
	f, err := s.cfg.FS.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Sync(), f.Close())
}
