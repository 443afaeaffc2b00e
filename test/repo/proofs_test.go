package repo

import (
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// proofName matches the first line of a proof in the Makefile's table.
var proofName = regexp.MustCompile(`(?m)^([a-z-]+)\.about `)

// runMake runs make in the repository. GO=true keeps it from starting the Go command.
func runMake(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"GO=true", "RUN=", "REPORT="}, args...)...)
	cmd.Dir = root
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestProofsSelectTests checks each command of each proof, because go test succeeds if its pattern matches no test.
func TestProofsSelectTests(t *testing.T) {
	command := regexp.MustCompile(`(?m) test .* -run '([^'/]*)[^']*' (.+)$`)
	declaration := regexp.MustCompile(`\nfunc (Test\w+)\(`)
	for _, proof := range captures(proofName, read(t, "Makefile")) {
		out, err := runMake(t, "--dry-run", "proof", "NAME="+proof)
		commands := command.FindAllStringSubmatch(out, -1)
		if err != nil || len(commands) == 0 {
			t.Fatalf("proof %s runs no test: %v\n%s", proof, err, out)
		}
		for _, m := range commands {
			var tests []string
			for arg := range strings.FieldsSeq(m[2]) {
				if dir, ok := strings.CutPrefix(arg, "./"); ok {
					tests = append(tests, captures(declaration, testSource(t, path.Join(strings.Replace(dir, "...", "*", 1), "*_test.go")))...)
				}
			}
			if m[1] == "" || !slices.ContainsFunc(tests, regexp.MustCompile(m[1]).MatchString) {
				t.Errorf("proof %s: the pattern %q selects no test in %s", proof, m[1], m[2])
			}
		}
	}
}

func TestUnknownProofListsTheProofs(t *testing.T) {
	for _, name := range []string{"", "nonsense"} {
		out, err := runMake(t, "proof", "NAME="+name)
		if err == nil {
			t.Errorf("make proof NAME=%s succeeded", name)
		}
		for _, proof := range captures(proofName, read(t, "Makefile")) {
			if !strings.Contains(out, "\n  "+proof+" ") {
				t.Errorf("make proof NAME=%s does not list %s:\n%s", name, proof, out)
			}
		}
	}
}
