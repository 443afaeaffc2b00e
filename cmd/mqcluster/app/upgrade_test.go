package app

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestReadBuildOf(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), mode))
		return path
	}
	for _, path := range []string{
		file("version.json", ` {"version":"v2","feature_level":3}`, 0o600),
		file("program", "#!/bin/sh\necho '{\"version\":\"v2\",\"feature_level\":3}'\n", 0o700),
	} {
		if b, err := readTargetBuild(t.Context(), path); err != nil || b.Level != 3 {
			t.Errorf("%s: %+v %v", path, b, err)
		}
	}
	for _, path := range []string{
		file("none.json", `{"version":"v2"}`, 0o600), file("broken", "#!/bin/sh\nexit 1\n", 0o700), filepath.Join(dir, "missing"),
	} {
		if _, err := readTargetBuild(t.Context(), path); err == nil || !strings.Contains(err.Error(), " ") {
			t.Errorf("%s: %v", path, err)
		}
	}
}
