package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func load(t *testing.T, in Input) *Loaded {
	t.Helper()
	l, err := Load(in)
	require.NoError(t, err)
	return l
}

func TestAdopt(t *testing.T) {
	dir, path := write(t, "raft: {lease: 5s}\n")
	old := load(t, Input{Flags: map[string][]string{"data_dir": {dir}, "node.id": {"a"}}})
	require.NoError(t, os.WriteFile(path, []byte("raft: {lease: 9s}\nlimits: {max_inflight: 7}\nlisteners: [{kind: tls, address: ':1'}]\n"), 0o600))
	next, err := old.Again("", nil)
	require.NoError(t, err)
	tell := func(c *Config) (all []string) {
		for _, d := range old.Differences(c) {
			all = append(all, strings.Join([]string{d.Name, d.Old, d.New}, " "))
		}
		return all
	}
	all := []string{
		"listeners tls,name=tls-8883,address=0.0.0.0:8883,min_version=1.2,identity=none tls,name=tls-1,address=:1,min_version=1.2,identity=none",
		"limits.max_inflight 1024 7", "raft.lease 5s 9s",
	}
	if diff := cmp.Diff(all, tell(&next.Config)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(all[:2], tell(old.Adopt(&next.Config))); diff != "" {
		t.Errorf("taken over: %s", diff)
	}
	require.NoError(t, os.Remove(path))
	if _, err := old.Again("", nil); err == nil {
		t.Error("the file is gone, and the defaults stand in for it")
	}
}

// The file of the package is that of a node in the default data directory, and of no other.
func TestPackagedFile(t *testing.T) {
	dir, own := write(t, "node: {id: own}\n")
	_, packaged := write(t, "node: {id: packaged}\n")
	if _, err := os.Stat(filepath.Join(Defaults().DataDir, FileName)); err == nil {
		t.Skip("this machine has a node")
	}
	for _, tt := range []struct {
		name string
		in   Input
		want string
	}{
		{"nothing is said", Input{}, packaged},
		{"the default directory", Input{Flags: map[string][]string{"data_dir": {Defaults().DataDir}}}, packaged},
		{"another directory", Input{Flags: map[string][]string{"data_dir": {dir}}}, own},
		{"another directory without a file", Input{Env: []string{"MQCLUSTER_DATA_DIR=" + t.TempDir()}}, ""},
		{"another file", Input{Env: []string{"MQCLUSTER_CONFIG=" + own}}, own},
	} {
		tt.in.Packaged = packaged
		if got := load(t, tt.in).File; got != tt.want {
			t.Errorf("%s: %q is read, want %q", tt.name, got, tt.want)
		}
	}
	if got := load(t, Input{Packaged: filepath.Join(dir, "none")}).File; got != "" {
		t.Errorf("without a package %q is read", got)
	}
}
