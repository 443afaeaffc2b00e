package snapshot

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// A snapshot directory holds either a checkpoint (separate files) or an archive (one tar file).
const (
	checkpointDir = "files"
	// The metadata is stored twice because it can be the only record of the members.
	checkpointMeta     = "checkpoint.json"
	checkpointMetaCopy = "checkpoint-copy.json"

	archiveFile = "state.bin"
	archiveMeta = "meta.json"
)

var errChecksum = errors.New("wrong checksum")

// snapshotID identifies a snapshot by its last Raft entry and creation time. Its String names the directory.
type snapshotID struct {
	term, index uint64
	millis      int64
}

func (n snapshotID) String() string { return fmt.Sprintf("%d-%d-%d", n.term, n.index, n.millis) }

func (n snapshotID) compare(o snapshotID) int {
	return cmp.Or(cmp.Compare(n.term, o.term), cmp.Compare(n.index, o.index), cmp.Compare(n.millis, o.millis))
}

func parseID(s string) (n snapshotID, ok bool) {
	_, err := fmt.Sscanf(s, "%d-%d-%d", &n.term, &n.index, &n.millis)
	return n, err == nil && n.String() == s
}

// File is the name, size and checksum of one file of a checkpoint.
type File struct {
	Name string
	Size int64
	CRC  uint32 // Castagnoli
}

// metadata is the stored description of a snapshot: Raft's fields, and the checksums of its data.
type metadata struct {
	raft.SnapshotMeta
	Files []File `json:",omitempty"` // of a checkpoint, by name
	CRC   []byte `json:",omitempty"` // of an archive: CRC-64, ECMA
}

func (m *metadata) isArchive() bool { return m.CRC != nil }

func (m *metadata) findFile(name string) (File, bool) {
	i, ok := slices.BinarySearchFunc(m.Files, name, func(f File, name string) int { return cmp.Compare(f.Name, name) })
	if !ok {
		return File{}, false
	}
	return m.Files[i], true
}

// diskSnapshot is a snapshot on disk. It is reference-counted, and deleted with the last reference.
type diskSnapshot struct {
	metadata
	id           snapshotID
	dir          string
	refs         atomic.Int32 // readers, and the Store while this is the newest
	damaged      atomic.Bool
	justReceived atomic.Bool // it came from a peer and was not restored yet, so its checksums are fresh
}

func (p *diskSnapshot) checkpointPath(file string) string {
	return filepath.Join(p.dir, checkpointDir, file)
}

// checksummedMetadata is the JSON form of a checkpoint's metadata file, with a CRC-32C of the metadata.
type checksummedMetadata struct {
	CRC      uint32
	Snapshot json.RawMessage
}

func crc32cTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// writeMetadata writes the snapshot's metadata twice. The files are durable on return.
func (p *diskSnapshot) writeMetadata() error {
	b, err := json.Marshal(p.metadata)
	if err != nil {
		return err
	}
	if b, err = json.Marshal(checksummedMetadata{crc32.Checksum(b, crc32cTable()), b}); err != nil {
		return err
	}
	return errors.Join(
		atomicfile.Write(filepath.Join(p.dir, checkpointMeta), 0o600, b),
		atomicfile.Write(filepath.Join(p.dir, checkpointMetaCopy), 0o600, b))
}

// readMetadata reads a metadata file, and checks its checksum, if any, and that it matches its directory.
func readMetadata(path string) (m metadata, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return m, err
	}
	archive := filepath.Base(path) == archiveMeta
	if !archive {
		var e checksummedMetadata
		if err := json.Unmarshal(b, &e); err != nil {
			return m, err
		}
		if b = e.Snapshot; crc32.Checksum(b, crc32cTable()) != e.CRC {
			return m, errChecksum
		}
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, err
	}
	n, _ := parseID(m.ID)
	if m.ID != filepath.Base(filepath.Dir(path)) || n.term != m.Term || n.index != m.Index ||
		m.Version != raft.SnapshotVersionMax || m.isArchive() != archive {
		return m, fmt.Errorf("it describes a different snapshot, at entry %d in term %d", m.Index, m.Term)
	}
	return m, nil
}

// loadSnapshot opens a snapshot in dir from its first intact metadata file. It reads none of the data.
func loadSnapshot(dir string, n snapshotID) (*diskSnapshot, error) {
	dir = filepath.Join(dir, n.String())
	cause := os.ErrNotExist
	for _, file := range []string{checkpointMeta, checkpointMetaCopy, archiveMeta} {
		m, err := readMetadata(filepath.Join(dir, file))
		switch {
		case err == nil:
			return &diskSnapshot{metadata: m, id: n, dir: dir}, nil
		case !isDamage(err):
			return nil, fmt.Errorf("read snapshot %s: %w", n, err)
		case !errors.Is(err, os.ErrNotExist):
			cause = err
		}
	}
	return nil, unreadableError{fmt.Errorf("%w: metadata of %s: %w", ErrDamaged, dir, cause), n.index}
}

// unreadableError means that a snapshot's metadata is damaged. index comes from the directory's name.
type unreadableError struct {
	error
	index uint64
}

func (e unreadableError) Unwrap() error { return e.error }

// IsUnreadableUpTo reports whether err means that a snapshot ending at or before index has damaged metadata.
func IsUnreadableUpTo(err error, index uint64) bool {
	e, ok := errors.AsType[unreadableError](err)
	return ok && e.index <= index
}
