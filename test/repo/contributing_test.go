package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestContributingNames checks that the files, folders and declarations which the pages for contributors name exist.
func TestContributingNames(t *testing.T) {
	for _, page := range []string{"CONTRIBUTING.md", "docs/internals/code-paths.md", "docs/internals/common-changes.md"} {
		found := 0
		for _, name := range captures(regexp.MustCompile("`([^`\\s]+)`"), read(t, page)) {
			declared := regexp.MustCompile(`^([a-z/]+)\.([A-Z]\w+)$`).FindStringSubmatch(name)
			switch {
			case declared != nil:
				if !declares(t, declared[1], declared[2]) {
					t.Errorf("%s names %s, which is not declared there", page, name)
				}
			case strings.Contains(name, "/") && !strings.HasPrefix(name, "/"), regexp.MustCompile(`\.(go|md|proto|ya?ml|sh)$`).MatchString(name):
				if files, err := filepath.Glob(filepath.Join(root, name)); err != nil || len(files) == 0 {
					t.Errorf("%s names %s, which is not there", page, name)
				}
			default:
				continue
			}
			found++
		}
		if found < 20 {
			t.Errorf("%s names only %d files and declarations", page, found)
		}
	}
}

// TestDocumentedTargets checks that the Makefile has each target and each proof that a document names.
func TestDocumentedTargets(t *testing.T) {
	makefile := read(t, "Makefile")
	targets := captures(regexp.MustCompile(`(?m)^([a-z0-9-]+):.*## `), makefile)
	proofs := captures(proofName, makefile)
	for _, file := range documents(t) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, target := range captures(regexp.MustCompile("(?m)(?:`|^    )make ([a-z][a-z0-9-]*)"), string(text)) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s: there is no make %s", file, target)
			}
		}
		for _, proof := range captures(regexp.MustCompile(`make\s+proof\s+NAME=([a-z-]+)`), string(text)) {
			if !slices.Contains(proofs, proof) {
				t.Errorf("%s: there is no proof %s", file, proof)
			}
		}
	}
}

// declares reports whether a package of the house declares a name, as a field too.
func declares(t *testing.T, folder, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root, folder, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	declaration := regexp.MustCompile(`(?m)^(?:func (?:\([^)]*\) )?|type |const |var |\t)` + name + `\b`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if declaration.Match(text) {
			return true
		}
	}
	return false
}
