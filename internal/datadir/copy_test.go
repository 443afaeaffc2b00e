package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

// A copy keeps what the directory held at the first attempt, and holds no earlier copy.
func TestKeepCopyBefore(t *testing.T) {
	d, _ := memberDir(t)
	file := filepath.Join(d.Raft(), "log")
	must(t, os.WriteFile(file, []byte("whole"), 0o600))
	must(t, d.KeepCopyBefore(7))
	must(t, os.WriteFile(file, []byte("cut"), 0o600))
	must(t, d.KeepCopyBefore(7))
	must(t, d.KeepCopyBefore(9))
	for index, want := range map[uint64]string{7: "whole", 9: "cut"} {
		kept := Dir(d.CopyBefore(index))
		if got, err := os.ReadFile(filepath.Join(kept.Raft(), "log")); string(got) != want || kept.HasCopyBefore(7) {
			t.Errorf("copy %d has %q (%v), want %q and no other copy", index, got, err, want)
		}
	}
}
