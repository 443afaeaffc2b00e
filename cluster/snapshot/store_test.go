package snapshot

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

var members = raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a"}, {ID: "n2", Address: "b", Suffrage: raft.Nonvoter}}}

// rig is a Store with the directory of a state.
type rig struct {
	*Store
	t           *testing.T
	base, state string
	reported    []string // damaged files
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, base: t.TempDir(), state: t.TempDir()}
	r.put("1.sst", 2*chunkSize+1)
	r.put("2.sst", 512)
	r.put("marker", 0)
	r.check(r.reopen())
	return r
}

func (r *rig) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) reopen() (err error) {
	r.Store, err = Open(r.base, Deps{
		OnDamage: func(path string, _ error) { r.reported = append(r.reported, filepath.Base(path)) },
	})
	return err
}

func (r *rig) put(name string, size int) {
	path := filepath.Join(r.state, name)
	r.check(errors.Join(os.RemoveAll(path), os.WriteFile(path, bytes.Repeat([]byte(name[:1]), size), 0o600)))
}

func (r *rig) create(index uint64) *sink {
	k, err := r.Create(1, index, 1, members, 1, nil)
	r.check(err)
	return k.(*sink)
}

// take returns the files that were read.
func (r *rig) take(index uint64) (read []string) {
	k := r.create(index)
	r.check(k.Link(r.state, func(path string) error { read = append(read, filepath.Base(path)); return nil }))
	r.check(errors.Join(k.Close(), k.Close()))
	return read
}

func (r *rig) receive(index uint64, data []byte) error {
	k := r.create(index)
	if _, err := k.Write(data); err != nil {
		return errors.Join(err, k.Cancel())
	}
	return k.Close()
}

func (r *rig) wantOnDisk(n int) {
	r.t.Helper()
	if all, err := os.ReadDir(r.dir); len(all) != n {
		r.t.Fatalf("on disk: %v, %v; want %d snapshots", all, err, n)
	}
}

func (r *rig) flip(file string, at int) {
	path := filepath.Join(r.newest.dir, file)
	b, err := os.ReadFile(path)
	r.check(err)
	b[at] ^= 1
	r.check(os.WriteFile(path, b, 0o600))
}

func send(s raft.SnapshotStore) ([]byte, error) {
	list, err := s.List()
	if len(list) == 0 {
		return nil, errors.Join(err, os.ErrNotExist)
	}
	_, r, err := s.Open(list[0].ID)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func TestOnlyNewFilesAreRead(t *testing.T) {
	r := newRig(t)
	r.take(1)
	r.check(r.reopen())
	r.put("2.sst", 512) // the same name and size, but another file
	r.put("3.sst", 10)
	if read := r.take(2); !slices.Equal(read, []string{"2.sst", "3.sst"}) {
		t.Errorf("read %v", read)
	}
	if _, ok := r.newest.findSameFile(filepath.Join(r.state, "1.sst")); !ok {
		t.Error("a table was copied")
	}
	r.wantOnDisk(1)
}

func TestTransfer(t *testing.T) {
	from, to := newRig(t), newRig(t)
	from.take(1)
	data, err := send(from)
	if err != nil || int64(len(data)) != from.newest.Size {
		t.Fatalf("sent %d of %d bytes: %v", len(data), from.newest.Size, err)
	}
	for _, n := range []int{0, 100, 512, chunkSize, len(data) - 1536, len(data) - 1024, len(data) - 1} {
		if to.receive(1, data[:n]) == nil {
			t.Errorf("%d of %d bytes were accepted", n, len(data))
		}
	}
	to.wantOnDisk(0)
	to.check(errors.Join(to.receive(1, data), to.reopen()))
	if diff := cmp.Diff(from.Info(), to.Info()); diff != "" {
		t.Error(diff)
	}
	if again, err := send(to); err != nil || !bytes.Equal(data, again) {
		t.Errorf("the archive changed on the way: %v", err)
	}
}

func TestBadNamesAreRefused(t *testing.T) {
	r := newRig(t)
	for _, names := range [][]string{{"../x"}, {"a/b"}, {"."}, {".."}, {"twice", "twice"}} {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, name := range names {
			r.check(w.WriteHeader(&tar.Header{Name: name}))
		}
		r.check(w.Close())
		if r.receive(1, b.Bytes()) == nil {
			t.Errorf("%q was accepted", names)
		}
	}
	r.wantOnDisk(0)
}

func TestOlderSnapshots(t *testing.T) {
	r := newRig(t)
	r.take(5)
	_, sending, err := r.Open(r.newest.ID)
	r.check(err)
	r.take(10)
	r.take(9) // finishes late
	r.wantOnDisk(2)
	_, err = io.ReadAll(sending)
	r.check(errors.Join(err, sending.Close(), sending.Close()))
	r.wantOnDisk(1)

	// A crash leaves one that was half removed and one that was half written.
	old := r.acquireNewest()
	r.take(100)
	r.check(errors.Join(os.Remove(filepath.Join(old.dir, checkpointMeta)), os.Remove(filepath.Join(old.dir, checkpointMetaCopy))))
	r.check(r.create(101).Link(r.state, func(string) error { return nil }))
	if m, err := Newest(r.base); err != nil || m.Index != 100 {
		t.Errorf("newest: %v, %v", m, err)
	}
	r.wantOnDisk(3)
	r.check(r.reopen())
	r.wantOnDisk(1)
	r.check(r.Verify(t.Context(), 1<<30))
}

// storeArchive leaves a snapshot in the format of the first releases, which used raft's own store.
func (r *rig) storeArchive(index uint64, data []byte) {
	old, err := raft.NewFileSnapshotStore(r.base, 2, io.Discard)
	r.check(err)
	_, trans := raft.NewInmemTransport("")
	k, err := old.Create(1, index, 1, members, 1, trans)
	r.check(err)
	_, err = k.Write(data)
	r.check(errors.Join(err, k.Close(), r.reopen()))
}

func TestArchivesAreRead(t *testing.T) {
	r := newRig(t)
	r.storeArchive(1, []byte("theirs"))
	r.check(r.Verify(t.Context(), 1<<30))
	if got, err := send(r); string(got) != "theirs" {
		t.Errorf("after an upgrade: %q, %v", got, err)
	}
	r.take(2)
	if r.wantOnDisk(1); r.Info().Archive {
		t.Error("the archive was not replaced")
	}
}

func TestDamagedData(t *testing.T) {
	for name, damage := range map[string]func(*rig){
		"flipped": func(r *rig) { r.flip("files/1.sst", 7) },
		"short":   func(r *rig) { r.check(os.Truncate(r.newest.checkpointPath("2.sst"), 1)) },
		"long":    func(r *rig) { r.check(os.Truncate(r.newest.checkpointPath("2.sst"), 513)) },
		"missing": func(r *rig) { r.check(os.Remove(r.newest.checkpointPath("marker"))) },
		"before the next snapshot": func(r *rig) {
			r.flip("files/1.sst", 7)
			r.take(2)
		},
		"archive": func(r *rig) {
			r.storeArchive(2, make([]byte, 2*chunkSize))
			r.flip(archiveFile, 7)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.take(1)
			damage(r)
			// This is all that raft does for a dead follower.
			_, unread, err := r.Open(r.newest.ID)
			r.check(err)
			if r.check(unread.Close()); r.Info().Damaged {
				t.Error("Open read the snapshot")
			}
			if data, err := send(r); !errors.Is(err, ErrDamaged) || int64(len(data)) >= r.newest.Size {
				t.Errorf("sent %d of %d bytes: %v", len(data), r.newest.Size, err)
			}
			if err := r.Verify(t.Context(), 1<<30); !errors.Is(err, ErrDamaged) || !r.Info().Damaged || len(r.reported) != 1 {
				t.Errorf("Verify: %v, reported %v", err, r.reported)
			}
		})
	}
}

func TestDamagedMetadata(t *testing.T) {
	r := newRig(t)
	r.take(1)
	want := r.newest.metadata
	b, err := os.ReadFile(filepath.Join(r.newest.dir, checkpointMeta))
	r.check(err)
	for at := range b {
		r.flip(checkpointMeta, at)
		if err := r.verifyMetadata(r.newest); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d: %v", at, err)
		}
		r.flip(checkpointMeta, at)
	}
	vote := bytes.Index(b, []byte(`"Suffrage":`)) + len(`"Suffrage":`)
	r.flip(checkpointMeta, vote)
	r.check(r.reopen())
	if diff := cmp.Diff(want, r.newest.metadata); diff != "" || !r.Info().Damaged {
		t.Errorf("with one good copy: damaged %v, %s", r.Info().Damaged, diff)
	}
	r.flip(checkpointMetaCopy, vote)
	if err := r.reopen(); !errors.Is(err, ErrDamaged) {
		t.Errorf("with no good copy: %v", err)
	}
}

func TestVerifyIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.put("1.sst", 11*chunkSize)
		r.take(1)
		start := time.Now()
		r.check(r.Verify(t.Context(), chunkSize))
		if took := time.Since(start).Round(time.Second); took != 10*time.Second {
			t.Errorf("11 chunks at one a second took %v of simulated time", took)
		}
	})
}
