package fsm

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// TestEveryKind: whatever any version has stored has a name and can be read, and all of
// it that the state is made of is loaded.
func TestEveryKind(t *testing.T) {
	names, seen := map[string]byte{}, map[byte]bool{}
	for key := range byte(255) {
		is := kindOf(key)
		if is.name == "" {
			continue
		}
		if names[is.name] != 0 {
			t.Errorf("%q and %q are both called %s", names[is.name], key, is.name)
		}
		names[is.name] = key
		if stays := strings.ContainsRune("mijrehfUPZ", rune(key)); is.decode == nil || stays != (is.load == nil) {
			t.Errorf("%s: read %t, loaded %t", is.name, is.decode != nil, is.load != nil)
		}
	}
	dirs, err := filepath.Glob(filepath.Join("testdata", "v*"))
	if err != nil || len(dirs) < 5 {
		t.Fatalf("testdata has %v: %v", dirs, err)
	}
	for _, dir := range dirs {
		s := newTape(t).open(vfs.NewMem())
		s.ApplyBatch(readLogs(t, filepath.Join(dir, "log.bin")))
		it, err := s.gen.Load().db.NewIter(&pebble.IterOptions{})
		require.NoError(t, err)
		for ok := it.First(); ok; ok = it.Next() {
			k := it.Key()
			seen[k[0]] = true
			kind, name := DescribeKey(k)
			if _, err := kindOf(k[0]).decodeRecord(k[1:], it.Value()); err != nil || kind == "unknown record" || name == "" {
				t.Errorf("%s: %q is %s %q: %v", dir, k, kind, name, err)
			}
		}
		require.NoError(t, it.Close())
		copied(t, s) // a backup may have all of it
	}
	for name, key := range names {
		if !seen[key] && key != keyReferences { // No snapshot has that.
			t.Errorf("there is no %s in testdata", name)
		}
	}
}

func TestDescribeKey(t *testing.T) {
	for key, want := range map[string]string{
		"Baddress\x0010.0.0.0/8":                   "ban of address 10.0.0.0/8",
		"J\x00\x00\x00\x00\x00\x00\x00\x01":        "audit entry log index 0 item 1",
		"H\x00\x00\x00\x00\x00\x00\x00\x07":        "version of the rules 7",
		"Yscram.mock":                              "secret scram.mock",
		"y12ab":                                    "API token 12ab",
		"s\x00$share/g/x":                          "session $share/g/x",
		"b\x00$share/g/x\x00$share/g/x":            "subscription $share/g/x of the group's queue $share/g/x",
		"bdev\x00a/#":                              "subscription a/# of client dev",
		"qdev\x00\x01\x02":                         "QoS 2 packet id from client dev, 258",
		"odev\x00\x00\x00\x00\x00\x00\x00\x00\x01": "QoS 2 state to client dev, log index 0 item 1",
		"m1":  `unknown record "m1"`,
		"zed": `unknown record "zed"`,
		"":    `unknown record ""`,
	} {
		if kind, name := DescribeKey([]byte(key)); kind+" "+name != want {
			t.Errorf("%q is %s %s, want %s", key, kind, name, want)
		}
	}
}
