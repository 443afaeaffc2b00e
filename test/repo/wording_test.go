package repo

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// unusualWords maps words that operators do not use or search for to the usual terms.
var unusualWords = map[string]string{
	`verbs?`:            "command",
	`anew`:              "again",
	`mend(s|ed|ing)?`:   "fix or repair",
	`under\s+way`:       "in flight or in progress",
	`sen(t|ds?)\s+away`: "disconnect",
	`for\s+good`:        "permanently",
	`whoever`:           "a noun, such as a client or an operator",
}

// TestUsualTerms keeps those words out of the README, the manual and the command help.
func TestUsualTerms(t *testing.T) {
	files := []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "cmd/mqcluster/app/testdata/help.txt"}
	for _, path := range documents(t) {
		if file, err := filepath.Rel(root, path); err == nil && strings.HasPrefix(filepath.ToSlash(file), "docs/") {
			files = append(files, file)
		}
	}
	if len(files) < 30 {
		t.Fatalf("only %d files were found", len(files))
	}
	for word, usual := range unusualWords {
		pattern := regexp.MustCompile(`(?i)\b` + word + `\b`)
		for _, file := range files {
			text := read(t, file)
			for _, at := range pattern.FindAllStringIndex(text, -1) {
				t.Errorf("%s:%d: instead of %q, write %s", file, 1+strings.Count(text[:at[0]], "\n"), text[at[0]:at[1]], usual)
			}
		}
	}
}
