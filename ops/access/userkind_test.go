package access

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

func TestLocalSecrets(t *testing.T) {
	parse := func(text []byte, resolve manifest.Resolver) (*manifest.File, []api.FileError) {
		return manifest.Parse([]manifest.AnySection{UserKind}, text, resolve, 0)
	}
	dir := t.TempDir()
	for name, content := range map[string]string{"windows": "\ufeff pass \r\n", "empty": "\n", "two": "a\nb\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	local := &manifest.LocalResolver{Dir: dir, Getenv: func(name string) (string, bool) { return "from env", name == "SET" }}
	text := []byte("users:\n  a: {password_file: windows}\n  b: {password_env: SET}\n")
	for _, resolve := range []func() manifest.Resolver{func() manifest.Resolver { return local.Resolve }, func() manifest.Resolver { return manifest.MapResolver(local.Secrets) }} {
		f, errs := parse(text, resolve())
		if errs != nil || string(manifest.Entries[User](f, fsm.KindUser)[0].Value.password) != " pass " || string(manifest.Entries[User](f, fsm.KindUser)[1].Value.password) != "from env" {
			t.Errorf("got %+v, %v", f, errs)
		}
	}
	if _, errs := parse([]byte("users:\n  a: {password_file: empty}\n  b: {password_file: two}\n  c: {password_env: UNSET}\n  d: {password_file: .}\n"), local.Resolve); len(errs) != 4 {
		t.Errorf("got %v, want an error for each user", errs)
	}
}
