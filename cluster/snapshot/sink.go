package snapshot

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

var errCancelled = errors.New("the snapshot was cancelled")

// sink implements raft.SnapshotSink. It builds a snapshot in a temporary directory, either from a local
// checkpoint (Link) or from a tar stream (Write).
type sink struct {
	store *Store
	snap  *diskSnapshot

	pipe     *io.PipeWriter // nil before the first Write
	consumed chan error
	finished bool
	err      error // the result of finish
}

// Create implements raft.SnapshotStore. It starts a snapshot, which becomes visible when its sink is closed.
func (s *Store) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	s.lastMillis = max(s.lastMillis+1, time.Now().UnixMilli())
	n := snapshotID{term, index, s.lastMillis}
	s.mu.Unlock()
	p := &diskSnapshot{id: n, dir: filepath.Join(s.dir, n.String()+unfinishedSuffix)}
	p.SnapshotMeta = raft.SnapshotMeta{Version: v, ID: n.String(), Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex}
	if err := os.MkdirAll(p.checkpointPath(""), 0o700); err != nil {
		return nil, fmt.Errorf("create a snapshot: %w", err)
	}
	return &sink{store: s, snap: p}, nil
}

// ID returns the ID of the snapshot that is being written.
func (k *sink) ID() string { return k.snap.ID }

// Link fills the snapshot with hard links to the files in dir, which must be synced and immutable. Only files
// that the previous snapshot lacks are checksummed and passed to validate.
func (k *sink) Link(dir string, validate func(path string) error) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	previous := k.store.acquireNewest()
	defer k.store.release(previous)
	for _, e := range entries {
		path := k.snap.checkpointPath(e.Name())
		if err := vfs.LinkOrCopy(vfs.Default, filepath.Join(dir, e.Name()), path); err != nil {
			return err
		}
		f, ok := previous.findSameFile(path)
		if !ok {
			if f, err = checksumFile(path); err != nil {
				return err
			}
			if err := validate(path); err != nil {
				return err
			}
		}
		k.snap.Files = append(k.snap.Files, f)
	}
	return nil
}

// findSameFile returns p's record of the file at path, if p, which may be nil, has a hard link to it. It
// compares inodes, because table names repeat after a state was restored.
func (p *diskSnapshot) findSameFile(path string) (File, bool) {
	if p == nil {
		return File{}, false
	}
	f, ok := p.findFile(filepath.Base(path))
	if !ok {
		return File{}, false
	}
	a, errA := os.Stat(path)
	b, errB := os.Stat(p.checkpointPath(f.Name))
	return f, errA == nil && errB == nil && os.SameFile(a, b)
}

func checksumFile(path string) (File, error) {
	f, err := os.Open(path)
	if err != nil {
		return File{}, err
	}
	defer f.Close()
	sum := crc32.New(crc32cTable())
	size, err := io.Copy(sum, f)
	return File{filepath.Base(path), size, sum.Sum32()}, err
}

// Write takes the next bytes of a tar archive, which a goroutine extracts.
func (k *sink) Write(b []byte) (int, error) {
	if k.pipe == nil {
		r, w := io.Pipe()
		k.pipe, k.consumed = w, make(chan error, 1)
		go func() {
			err := k.snap.extractArchive(r)
			_ = r.CloseWithError(err) // always nil
			k.consumed <- err
		}()
	}
	n, err := k.pipe.Write(b)
	k.snap.Size += int64(n)
	return n, err
}

// extractArchive saves the files in the tar stream r as p's checkpoint, and records their checksums.
func (p *diskSnapshot) extractArchive(r io.Reader) error {
	t := tar.NewReader(r)
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			p.justReceived.Store(true)
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg || !filepath.IsLocal(h.Name) || filepath.Base(h.Name) != h.Name {
			return fmt.Errorf("the archive contains %q, which is not a state file", h.Name)
		}
		sum := crc32.New(crc32cTable())
		if err := writeNewFileSynced(p.checkpointPath(h.Name), io.TeeReader(t, sum)); err != nil {
			return err
		}
		p.Files = append(p.Files, File{h.Name, h.Size, sum.Sum32()})
	}
}

func writeNewFileSynced(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Sync(), f.Close())
}

// Close implements raft.SnapshotSink. The snapshot is durable when it returns nil.
func (k *sink) Close() error { return k.finish(nil) }

// Cancel implements raft.SnapshotSink. It deletes the unfinished snapshot.
func (k *sink) Cancel() error {
	_ = k.finish(errCancelled)
	return nil
}

// finish commits the snapshot if err is nil, and otherwise deletes it. Later calls return the first result,
// because both Raft and the state machine close a sink.
func (k *sink) finish(err error) error {
	if k.finished {
		return k.err
	}
	k.finished = true
	if k.pipe != nil {
		k.pipe.CloseWithError(err)
		err = cmp.Or(err, <-k.consumed)
	}
	if err == nil {
		err = k.commit()
	}
	if err != nil {
		k.store.removeDir(filepath.Join(k.store.dir, k.ID()+unfinishedSuffix))
		k.err = fmt.Errorf("store snapshot %s: %w", k.ID(), err)
	}
	return k.err
}

// commit writes the metadata, durably renames the directory to its final name, and installs the snapshot.
func (k *sink) commit() error {
	p := k.snap
	// The tar reader accepts an archive that ends between two files.
	size := archiveSize(p.Files)
	if len(p.Files) == 0 || k.pipe != nil && p.Size != size {
		return io.ErrUnexpectedEOF
	}
	p.Size = size
	slices.SortFunc(p.Files, func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	if err := atomicfile.SyncDir(p.checkpointPath("")); err != nil {
		return err
	}
	if err := p.writeMetadata(); err != nil {
		return err
	}
	final := filepath.Join(k.store.dir, p.ID)
	if err := os.Rename(p.dir, final); err != nil {
		return err
	}
	p.dir = final
	if err := atomicfile.SyncDir(k.store.dir); err != nil {
		return err
	}
	k.store.install(p)
	return nil
}
