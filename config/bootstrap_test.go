package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	mtls "github.com/mqcluster/mqcluster/tls"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestBootstrapProblems(t *testing.T) {
	for text, want := range map[string]string{
		"{peers: [a]}":                      "use host:port",
		"{peers: [':7883']}":                "has no host",
		"{peers: ['a:1', 'a:1']}":           "twice",
		"{restore_file: f}":                 "without bootstrap.peers",
		"{peers: ['a:1'], restore_file: f}": "exactly one of",
	} {
		_, file := write(t, "bootstrap: "+text)
		if _, err := Load(Input{File: file}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestUnusableSecretIsOnlyAWarning(t *testing.T) {
	c := Defaults()
	c.Bootstrap.SecretFile = filepath.Join(t.TempDir(), "secret")
	check := func(want int) {
		t.Helper()
		if warnings, err := c.CheckStart(); err != nil || len(warnings) != want {
			t.Errorf("%v, %v; want %d warnings", warnings, err, want)
		}
	}
	check(1)
	require.NoError(t, os.WriteFile(c.Bootstrap.SecretFile, []byte(mtls.NewSecret()), 0o600))
	check(0)
	require.NoError(t, os.Chmod(c.Bootstrap.SecretFile, 0o644))
	check(1)
}

func TestLeftOverFileIsReportedOnlyIfItMatters(t *testing.T) {
	_, file := write(t, "log: {level: debug}")
	for leftOver, matters := range map[string]bool{
		"log: {level: debug}": false,
		"node: {id: other}":   false, // the flag would override it
		"listeners: [{kind: tls, address: '0.0.0.0:8883'}]": false,
		"log: {level: warn}":  true,
		"log: {format: json}": true,
		"no such key: 1":      true,
	} {
		dir, _ := write(t, leftOver)
		l, err := Load(Input{File: file, Flags: map[string][]string{"data_dir": {dir}, "node.id": {"a"}}})
		require.NoError(t, err)
		if slices.ContainsFunc(l.Warnings, func(w string) bool { return strings.Contains(w, "has no effect") }) != matters {
			t.Errorf("%s: %v", leftOver, l.Warnings)
		}
	}
}
