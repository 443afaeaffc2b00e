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
		{"Makefile", "RACE_INTEGRATION ?= ", raceIntegrationSource(t)},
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

// raceIntegrationSource returns the tests of the packages that make race-integration runs.
func raceIntegrationSource(t *testing.T) (source string) {
	t.Helper()
	m := regexp.MustCompile(`\./test/integration/,([a-z ]+)\),race-integration`).FindStringSubmatch(read(t, "Makefile"))
	if m == nil {
		t.Fatal("the Makefile names no packages for race-integration")
	}
	for subject := range strings.FieldsSeq(m[1]) {
		source += testSource(t, "test/integration/"+subject+"/*_test.go")
	}
	return source
}

// TestExpensiveTestsRun: make test skips a listed name in every package, and make test-all runs it only in the
// packages that are listed. So a name that two packages use must be listed for both.
func TestExpensiveTestsRun(t *testing.T) {
	listed := map[string][]string{}
	for line := range strings.Lines(read(t, "test/expensive.txt")) {
		if f := strings.Fields(line); len(f) > 0 && f[0] != "#" {
			if len(f) != 2 {
				t.Fatalf("test/expensive.txt: write PACKAGE TEST instead of %q", line)
			}
			listed[f[1]] = append(listed[f[1]], f[0])
		}
	}
	declared := map[string][]string{}
	declaration := regexp.MustCompile(`\nfunc ((?:Test|Fuzz)\w+)\(`)
	otherLayers := regexp.MustCompile(`^test/(e2e|interop|packages|aws|servers|helm)(/|$)`)
	for _, s := range sources(t) {
		if s.test && !otherLayers.MatchString(s.dir) {
			for _, m := range declaration.FindAllStringSubmatch(read(t, s.path), -1) {
				declared[m[1]] = append(declared[m[1]], s.dir)
			}
		}
	}
	for name, dirs := range listed {
		slices.Sort(dirs)
		if slices.Sort(declared[name]); !slices.Equal(dirs, declared[name]) {
			t.Errorf("test/expensive.txt lists %s for %v, but it is declared in %v", name, dirs, declared[name])
		}
	}
}

// TestWorkflowRunsEveryStage: the workflow names the stages one by one, so a new stage could be left out.
func TestWorkflowRunsEveryStage(t *testing.T) {
	workflow := read(t, ".github/workflows/ci.yml")
	stages := append(defaultStages(t), "infrastructure")
	for _, list := range [][]string{stages, slices.Concat(stages, []string{"long", "release"})} {
		if want := `'["` + strings.Join(list, `", "`) + `"]'`; !strings.Contains(workflow, want) {
			t.Errorf("the workflow's matrix lacks %s", want)
		}
	}
}

func defaultStages(t *testing.T) []string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^default=\((.+)\)$`).FindStringSubmatch(read(t, ".ci/run"))
	if m == nil {
		t.Fatal(".ci/run has no list of stages")
	}
	return strings.Fields(m[1])
}

// TestLongStageListsExistingTests: the default stages skip a listed name in every package, so it must name one test.
func TestLongStageListsExistingTests(t *testing.T) {
	all, expensive := allTestSource(t), read(t, "test/expensive.txt")
	withProcesses := testSource(t, "test/e2e/*_test.go") + testSource(t, "test/dashboard/*_test.go")
	for _, name := range captures(regexp.MustCompile(`(?m)^([^#\n].*)$`), read(t, ".ci/long")) {
		declaration := "\nfunc " + name + "("
		if n := strings.Count(all, declaration); n != 1 {
			t.Errorf(".ci/long lists %q, which is the name of %d tests", name, n)
		} else if !strings.Contains(withProcesses, declaration) && !strings.Contains(expensive, " "+name+"\n") {
			t.Errorf(".ci/long lists %q, which is not in test/e2e, test/dashboard or test/expensive.txt", name)
		}
	}
}

// TestGuaranteesAreTestedByDefault keeps the tests that the guarantees cite in the default run of CI.
func TestGuaranteesAreTestedByDefault(t *testing.T) {
	all := allTestSource(t)
	leftOut := slices.Concat(strings.Fields(read(t, ".ci/long")), selectedTests(t, ".ci/run", "variants="))
	cited := regexp.MustCompile("`Test(\\w+)`").FindAllStringSubmatch(read(t, "docs/internals/guarantee-tests.md"), -1)
	if len(cited) < 12 {
		t.Fatalf("the guarantees cite only %d tests", len(cited))
	}
	for _, m := range cited {
		switch name := m[1]; {
		case !strings.Contains(all, "\nfunc Test"+name+"("):
			t.Errorf("Test%s does not exist", name)
		case slices.Contains(leftOut, "Test"+name), slices.Contains(leftOut, name), strings.HasPrefix(name, "Terraform"),
			strings.HasPrefix(name, "OlderReleases"):
			t.Errorf("Test%s is not in the default run", name)
		}
	}
}

// TestEveryDeletionHasATest compares the guarantees' table of deletions with the table of its tests.
func TestEveryDeletionHasATest(t *testing.T) {
	rows := captures(regexp.MustCompile(`(?m)^\| (D\d+) \|`), read(t, "docs/reference/guarantees.md"))
	tested := captures(regexp.MustCompile("(?m)^\\| (D\\d+) \\|.*`Test\\w+`"), read(t, "docs/internals/guarantee-tests.md"))
	if len(rows) == 0 || !slices.Equal(rows, tested) {
		t.Errorf("the guarantees have the rows %v, and tests are named for %v", rows, tested)
	}
}

// TestReleaseStageHasTheVariants checks that the release stage takes exactly the end-to-end tests
// that compile a variant of the program. One that is missing costs every CI run minutes.
func TestReleaseStageHasTheVariants(t *testing.T) {
	var want []string
	compiles := regexp.MustCompile(`\b(Variant|ParallelWithShiftedClock|ShiftedProgram)\(|\bWall: +true`)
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
	return testSource(t, "*/*_test.go") + testSource(t, "*/*/*_test.go") + testSource(t, "*/*/*/*_test.go")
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
	out, err := exec.CommandContext(t.Context(), "bash", filepath.Join(root, ".ci/run"), "preflight", "nonsense").CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 {
		t.Fatalf("got %v, want exit code 2:\n%s", err, out)
	}
	for _, stage := range append(defaultStages(t), "preflight", "infrastructure", "long", "release") {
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
