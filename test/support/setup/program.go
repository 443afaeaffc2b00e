//go:build linux

// Package setup has what tests need before they start real processes: mqcluster, and ports
// that nobody else has, not even a test in another process.
package setup

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Main runs the tests of a package that starts mqcluster. Meanwhile program is its path:
// the one that MQCLUSTER_BIN names, or that of a program which is built for these tests.
// With -short nothing runs. It returns the exit code.
func Main(m *testing.M, program *string) int {
	flag.Parse()
	if testing.Short() {
		fmt.Println("nothing runs with -short: these tests start real processes")
		return 0
	}
	if *program = os.Getenv("MQCLUSTER_BIN"); *program != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "mqcluster-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	*program = filepath.Join(dir, "mqcluster")
	if err := Build(*program); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Build builds mqcluster at path, with further flags of go build.
func Build(path string, flags ...string) error {
	args := slices.Concat([]string{"build", "-o", path}, flags, []string{"github.com/mqcluster/mqcluster/cmd/mqcluster"})
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}
