//go:build linux

package interop

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestReadme holds the table of differences in README.md to what the cases say. UPDATE=1
// writes it.
func TestReadme(t *testing.T) {
	scripts, err := readScripts()
	setup.Must(t, err)
	var table strings.Builder
	table.WriteString("| case | difference, and why it stays |\n|---|---|\n")
	known := map[string]bool{}
	for _, s := range scripts {
		if known[s.name] {
			t.Errorf("two cases are called %q", s.name)
		}
		known[s.name] = true
		if s.differs != "" {
			fmt.Fprintf(&table, "| %s | %s |\n", s.name, s.differs)
		}
	}
	text, err := os.ReadFile("README.md")
	setup.Must(t, err)
	const title = "## What stays different\n\n"
	before, after, found := strings.Cut(string(text), title)
	switch {
	case !found:
		t.Errorf("README.md has no %q", title)
	case after == table.String():
	case os.Getenv("UPDATE") != "":
		if err := os.WriteFile("README.md", []byte(before+title+table.String()), 0o600); err != nil {
			t.Error(err)
		}
	default:
		t.Error("the table of README.md is not what the cases say: write it with UPDATE=1 make interop RUN=TestReadme")
	}
}
