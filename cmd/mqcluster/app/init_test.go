package app

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// What init is told with flags is there for a node that is run by hand, also where the package
// has brought a file; and whoever runs the service is told that it reads that one.
func TestKeepBesidePackage(t *testing.T) {
	dir, packaged := t.TempDir(), filepath.Join(t.TempDir(), "mqcluster.yaml")
	require.NoError(t, os.WriteFile(packaged, []byte("node: {id: a}\n"), 0o600))
	for _, flags := range []map[string][]string{
		{"data_dir": {dir}},
		{"data_dir": {dir}, "log.level": {"debug"}},
	} {
		cfg, err := config.Load(config.Input{File: packaged, Flags: flags})
		require.NoError(t, err)
		cfg.Packaged = true
		var said bytes.Buffer
		a := &App{Console: &cli.Console{Err: &said}}
		require.NoError(t, a.saveConfig(cfg))
		text, err := os.ReadFile(filepath.Join(dir, config.FileName))
		if told := len(flags) > 1; told != (err == nil) || told != strings.Contains(string(text), "debug") || told != strings.Contains(said.String(), "the service") {
			t.Errorf("%v: %v\n%s\n%s", flags, err, text, said.String())
		}
	}
}
