package repo

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestSelectedTestsExist: go test ignores a name in -run that matches nothing, so a renamed
// test would silently leave the race slice, or start to run beside the compiler.
func TestSelectedTestsExist(t *testing.T) {
	e2e := testSource(t, "test/e2e/*_test.go")
	for _, list := range []struct{ file, start, source string }{
		{"Makefile", "SMOKE ?= ", e2e},
		{"Makefile", "RACE_INTEGRATION ?= ", e2e},
		{"Makefile", "RACE_E2E ?= ", e2e},
		{"Makefile", "RACE_SKIP ?= ", allTestSource(t)},
		{".ci/run", "sensitive=", e2e},
	} {
		for _, name := range selectedTests(t, list.file, list.start) {
			if !strings.Contains(list.source, "\nfunc Test"+name+"(") {
				t.Errorf("%s: %s selects Test%s, which does not exist", list.file, list.start, name)
			}
		}
	}
}

func TestLongStageListsExistingTests(t *testing.T) {
	e2e := testSource(t, "test/e2e/*_test.go")
	for line := range strings.Lines(read(t, ".ci/long")) {
		if name := strings.TrimSpace(line); !strings.HasPrefix(name, "#") && !strings.Contains(e2e, "\nfunc "+name+"(") {
			t.Errorf(".ci/long lists %q, which is no end-to-end test", name)
		}
	}
}

// TestGuaranteesAreTestedByDefault keeps the tests that the guarantees cite in the default run of CI.
func TestGuaranteesAreTestedByDefault(t *testing.T) {
	all := allTestSource(t)
	leftOut := slices.Concat(strings.Fields(read(t, ".ci/long")), selectedTests(t, ".ci/run", "variants="))
	cited := regexp.MustCompile("`Test(\\w+)`").FindAllStringSubmatch(read(t, "docs/reference/guarantees.md"), -1)
	if len(cited) < 12 {
		t.Fatalf("the guarantees cite only %d tests", len(cited))
	}
	for _, m := range cited {
		switch name := m[1]; {
		case !strings.Contains(all, "\nfunc Test"+name+"("):
			t.Errorf("Test%s does not exist", name)
		case slices.Contains(leftOut, "Test"+name), slices.Contains(leftOut, name), strings.HasPrefix(name, "Terraform"):
			t.Errorf("Test%s is not in the default run", name)
		}
	}
}

// TestReleaseStageHasTheVariants checks that the release stage takes exactly the end-to-end tests
// that compile a variant of the program. One that is missing costs every CI run minutes.
func TestReleaseStageHasTheVariants(t *testing.T) {
	var want []string
	compiles := regexp.MustCompile(`\b(variant|parallelWithShiftedClock|shiftedProgram)\(|\bWall: +true`)
	for _, m := range regexp.MustCompile(`(?ms)^func Test(\w+)\(.*?^}`).FindAllStringSubmatch(testSource(t, "test/e2e/*_test.go"), -1) {
		if compiles.MatchString(m[0]) {
			want = append(want, m[1])
		}
	}
	got := selectedTests(t, ".ci/run", "variants=")
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("variants in .ci/run lists %v, want %v", got, want)
	}
}

func allTestSource(t *testing.T) string {
	t.Helper()
	return testSource(t, "*/*_test.go") + testSource(t, "*/*/*_test.go") + testSource(t, "cmd/*/*/*_test.go")
}

// testSource returns the concatenated files that match a pattern.
func testSource(t *testing.T, pattern string) string {
	t.Helper()
	files, err := fs.Glob(os.DirFS(root), pattern)
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	for _, file := range files {
		source.WriteString(read(t, file))
	}
	return source.String()
}

// selectedTests returns the names, without "Test", in the line of file that begins with start.
func selectedTests(t *testing.T, file, start string) []string {
	t.Helper()
	line := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(start) + `(.*)$`).FindStringSubmatch(read(t, file))
	if line == nil {
		t.Fatalf("%s has no line that starts with %q", file, start)
	}
	return regexp.MustCompile(`[A-Z]\w+`).FindAllString(strings.ReplaceAll(line[1], "Test", ""), -1)
}

func TestStageTimesPrecedeTheCounts(t *testing.T) {
	// A step takes time by advancing the shell's clock.
	const script = `set -euo pipefail; . .ci/steps.sh
		take() { SECONDS=$((SECONDS + $1)); }
		current_stage=unit; background race take 100; await race
		current_stage=e2e; phase e2e false
		current_stage=unit; phase test take 2000
		finish`
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir = root
	out, err := cmd.CombinedOutput()
	want := `\nunit +2\d{3}  race \d{3}, test 2\d{3}\ne2e +\d+  e2e \d+\n== all: \d+ s, failed: e2e\n2 passed, 1 failed, 0 skipped\n$`
	if err == nil || !regexp.MustCompile(want).Match(out) {
		t.Errorf("got %v, want a failure and output that matches %s:\n%s", err, want, out)
	}
}

func TestUnknownStageListsTheStages(t *testing.T) {
	all := regexp.MustCompile(`(?m)^default=\((.+)\)$`).FindStringSubmatch(read(t, ".ci/run"))
	if all == nil {
		t.Fatal(".ci/run has no list of stages")
	}
	out, err := exec.CommandContext(t.Context(), "bash", filepath.Join(root, ".ci/run"), "preflight", "nonsense").CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 {
		t.Fatalf("got %v, want exit code 2:\n%s", err, out)
	}
	for _, stage := range append(strings.Fields(all[1]), "preflight", "infrastructure", "long", "release") {
		if !strings.Contains(string(out), "\n  "+stage+" ") {
			t.Errorf("stage %s is not listed:\n%s", stage, out)
		}
	}
}

func TestBackgroundStepFailsOnlyIfItDidNotEnd(t *testing.T) {
	// A bare wait makes the shell forget its processes.
	const script = `set -euo pipefail; . .ci/steps.sh
		die() { kill -9 "$BASHPID"; }
		background forgotten true; wait; await forgotten
		background killed die; await killed
		finish`
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir = root
	if out, _ := cmd.CombinedOutput(); !strings.HasSuffix(string(out), "failed: killed\n1 passed, 1 failed, 0 skipped\n") {
		t.Errorf("only the killed step should fail:\n%s", out)
	}
}
