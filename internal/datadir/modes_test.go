package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestTighten(t *testing.T) {
	d := Dir(filepath.Join(t.TempDir(), "data"))
	modes := []struct {
		name          string
		before, after fs.FileMode
	}{
		{"", fs.ModeDir | 0o775, 0o775},
		{"tls", fs.ModeDir | 0o770, 0o700},
		{"tls/node.key", 0o660, 0o600},
		{"tls/server.pem", 0o666, 0o600},
		{"tls/ca.crt", 0o664, 0o664},
		{"raft", fs.ModeDir | 0o770, 0o700},
		{"logins.json", 0o660, 0o600},
		{"notes.txt", 0o664, 0o664},
	}
	for _, m := range modes {
		path := filepath.Join(string(d), m.name)
		create := func() error { return os.WriteFile(path, nil, 0o600) }
		if m.before.IsDir() {
			create = func() error { return os.Mkdir(path, 0o700) }
		}
		must(t, errors.Join(create(), os.Chmod(path, m.before)))
	}
	if changed, err := d.RestrictModes(); len(changed) != 5 || err != nil || len(d.ExposedPaths()) != 0 {
		t.Errorf("changed %v, %v; still exposed: %v", changed, err, d.ExposedPaths())
	}
	for _, m := range modes {
		if info, err := os.Stat(filepath.Join(string(d), m.name)); err != nil || info.Mode().Perm() != m.after {
			t.Errorf("%q: %v, %v; want mode %04o", m.name, info, err, m.after)
		}
	}
	for mode, want := range map[fs.FileMode]bool{0o700: false, 0o755: true, fs.ModeSetgid | 0o775: false} {
		must(t, os.Chmod(string(d), mode))
		if _, got := d.RootExposed(); got != want {
			t.Errorf("a directory of mode %v: exposed is %v", mode, got)
		}
	}
}
