package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestUnexpectedSkipFails(t *testing.T) {
	allowed, err := readSkips(write(t, "skips", "# comment\n\nrace p A too slow\nunit * * no servers\n"))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, phase, test string
		fails             bool
	}{
		{"listed", "race", "p A", false},
		{"package without tests", "race", "q", false},
		{"other phase", "e2e", "p A", true},
		{"wildcard", "unit", "q C", false},
		{"wildcard, but skipped in another phase too", "unit", "p A", true},
		{"other package", "race", "q A", true},
		{"subtest of a listed test", "race", "p A/part", true},
		{"passed in another phase", "race", "p B", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSummary()
			s.allowed = allowed
			for _, path := range []string{write(t, "report.smoke", lines("pass "+module+"p B")), write(t, "report."+tt.phase, lines("skip "+module+tt.test))} {
				if err := s.readFile(path); err != nil {
					t.Fatal(err)
				}
			}
			var out strings.Builder
			s.details(&out)
			if err := s.verdict(); (err != nil) != tt.fails || strings.Contains(out.String(), tt.phase+" "+tt.test+" REASON") != tt.fails {
				t.Errorf("verdict %v, want failure %v; details:\n%s", err, tt.fails, &out)
			}
		})
	}
}

func TestSkipNeedsAReason(t *testing.T) {
	if _, err := readSkips(write(t, "skips", "race p A\n")); err == nil {
		t.Error("a line without a reason was accepted")
	}
	if _, err := readSkips("../../../.ci/skips"); err != nil {
		t.Error(err)
	}
}

func TestWildcardSkipMustRunElsewhere(t *testing.T) {
	s := newSummary()
	var err error
	if s.allowed, err = readSkips(write(t, "skips", "unit p Listed a benchmark\nunit * * no servers\n")); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{
		write(t, "report.race", lines("pass "+module+"p Before")),
		write(t, "report.unit", lines("skip "+module+"p Before", "skip "+module+"p After", "skip "+module+"p Listed", "skip "+module+"p Never")),
		write(t, "report.race", lines("pass "+module+"p After")),
	} {
		if err := s.readFile(path); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	s.failNeverRun(&out)
	if got, want := s.closing(), "2 passed, 1 failed, 1 skipped"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if !strings.Contains(out.String(), "Never") || !strings.Contains(out.String(), "no other step") {
		t.Errorf("the summary does not name the test and the cause:\n%s", &out)
	}
}
