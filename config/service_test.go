package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestValuesThatTheServiceWouldIgnore(t *testing.T) {
	dir := t.TempDir()
	packaged := filepath.Join(dir, "packaged.yaml")
	require.NoError(t, os.WriteFile(packaged, []byte("data_dir: data\nnode: {id: a}"), 0o600))
	for _, tt := range []struct{ key, value, want string }{
		{"node.id", "a", "<nil>"},
		{"log.level", "info", "<nil>"},
		{"data_dir", dir, "<nil>"},
		{"node.id", "b", "other values for node.id,"},
		{"listeners", "tls,address=0.0.0.0:8883,require_client_cert=true", "other values for listeners,"},
	} {
		l, err := Load(Input{File: packaged, Packaged: packaged, Flags: map[string][]string{tt.key: {tt.value}}})
		require.NoError(t, err)
		if got := fmt.Sprint(l.CheckService()); !strings.Contains(got, tt.want) {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
	own := filepath.Join(dir, "own.yaml")
	l, err := Load(Input{File: own, Text: []byte("data_dir: data\nnode: {id: b}"), Packaged: packaged})
	if err != nil || !strings.Contains(fmt.Sprint(l.CheckService()), "would ignore "+own) {
		t.Errorf("a second file for the service's directory is accepted (%v)", err)
	}
}
