package backup

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// offer plays a node that has these segments, each with its name as its content.
func offer(names ...string) func(have []string, w io.Writer) error {
	return func(have []string, w io.Writer) (err error) {
		out := NewSegmentWriter(w)
		for _, name := range names {
			if slices.Contains(have, name) {
				err = errors.Join(err, out.PutPresent(name))
			} else {
				err = errors.Join(err, out.Put(name, int64(len(name)), strings.NewReader(name)))
			}
		}
		return errors.Join(err, out.Close())
	}
}

func newSegmentStore(t *testing.T, dir string) (SegmentStore, Key) {
	t.Helper()
	secret, recipient, err := GenerateKey()
	key, keyErr := ParseSecretKey(secret)
	store, storeErr := OpenSegmentStore(Disk{}, dir, recipient)
	require.NoError(t, errors.Join(err, keyErr, storeErr))
	return store, key
}

func readSegment(key Key, dir, name string) (string, error) {
	src, err := key.OpenSegments(Disk{}, dir)
	if err != nil {
		return "", err
	}
	in, err := src.Open(name)
	if err != nil {
		return "", err
	}
	defer in.Close()
	text, err := io.ReadAll(in)
	return string(text), err
}

func TestEachKeyGetsItsOwnSegments(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		store, key := newSegmentStore(t, dir)
		if c, err := store.Update(offer("1.sst", "2.sst")); err != nil || c.Copied != 2 {
			t.Fatalf("%+v, %v", c, err)
		}
		if c, err := store.Update(offer("2.sst", "3.sst")); err != nil || c.Copied != 1 || c.Present != 1 {
			t.Fatalf("%+v, %v", c, err)
		}
		if got, err := readSegment(key, dir, "1.sst"); got != "1.sst" {
			t.Errorf("read %q, %v", got, err)
		}
		if _, err := readSegment(key, dir, "4.sst"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("an absent segment: %v", err)
		}
	}
	// A wrong key must not look like an absent file, which a restore turns into a gap.
	_, other := newSegmentStore(t, t.TempDir())
	if _, err := readSegment(other, dir, "1.sst"); err == nil || errors.Is(err, os.ErrNotExist) {
		t.Errorf("with another key: %v", err)
	}
}

func TestInterruptedUpdateKeepsWholeSegmentsOnly(t *testing.T) {
	store, _ := newSegmentStore(t, t.TempDir())
	_, err := store.Update(func(_ []string, w io.Writer) error {
		out := NewSegmentWriter(w)
		return errors.Join(out.Put("1.sst", 1, strings.NewReader("x")), out.Put("2.sst", 100, strings.NewReader("short")))
	})
	if names, _ := store.Names(); err == nil || !slices.Equal(names, []string{"1.sst"}) {
		t.Errorf("the store has %v after %v", names, err)
	}
	if _, err := store.Update(offer("../3.sst")); err == nil {
		t.Error("a path was accepted as a name")
	}
}

func TestSegmentsLiveAsLongAsTheirBackups(t *testing.T) {
	d := Directory{Storage: Disk{}, Path: t.TempDir(), Prefix: "c-a-"}
	store, _ := newSegmentStore(t, d.HistoryDir())
	for i, step := range []struct{ cluster, kept []string }{
		{[]string{"1.sst", "2.sst"}, []string{"1.sst", "2.sst"}},
		{[]string{"2.sst", "3.sst"}, []string{"1.sst", "2.sst", "3.sst"}},
		{[]string{"4.sst"}, []string{"2.sst", "3.sst", "4.sst"}},
	} {
		entry := Entry{Taken: time.Unix(int64(1000+i), 0)}
		c, err := store.Update(offer(step.cluster...))
		err = errors.Join(err, os.WriteFile(d.FilePath(entry), nil, 0o600), d.Rotate(entry, 2))
		_, keepErr := d.KeepSegments(d.FilePath(entry), c.Names)
		if names, _ := store.Names(); errors.Join(err, keepErr) != nil || !slices.Equal(names, step.kept) {
			t.Fatalf("backup %d: %v, want %v (%v, %v)", i, names, step.kept, err, keepErr)
		}
	}
	if lists, _ := filepath.Glob(filepath.Join(d.HistoryDir(), "*"+listSuffix)); len(lists) != 2 {
		t.Errorf("the lists are %v", lists)
	}
}

func TestSegmentsWithPassphrase(t *testing.T) {
	if testing.Short() {
		t.Skip("slow under the race detector, and no test of concurrency")
	}
	dir, phrase := t.TempDir(), []byte("correct horse")
	for _, copied := range []int{1, 0} {
		store, err := OpenPassphraseSegmentStore(Disk{}, dir, phrase)
		require.NoError(t, err)
		if c, err := store.Update(offer("1.sst")); err != nil || c.Copied != copied {
			t.Fatalf("%+v, %v", c, err)
		}
	}
	key, err := PassphraseKey(phrase)
	require.NoError(t, err)
	if got, err := readSegment(key, dir, "1.sst"); got != "1.sst" {
		t.Errorf("read %q, %v", got, err)
	}
}
