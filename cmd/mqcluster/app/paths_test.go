package app

import (
	"os"
	"strings"
	"testing"
)

func TestURLIsNoPath(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, line := range []string{
		"backup URL", "backup x --history URL",
		"backup keygen URL", "restore URL", "restore x --key-file URL", "debug URL", "docs URL", "man URL",
		"cert issue x --dir URL", "init --token-out URL", "init --data-dir URL", "status --config URL", "user import URL",
	} {
		var out strings.Builder
		app := fakeApp()
		app.Out, app.Err = &out, &out
		code := app.Main(t.Context(), strings.Fields(strings.ReplaceAll(line, "URL", "sftp://host/x")))
		if code == 0 || !strings.Contains(out.String(), "is a URL") {
			t.Errorf("%s: exit code %d, %s", line, code, &out)
		}
	}
	if left, err := os.ReadDir("."); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}
