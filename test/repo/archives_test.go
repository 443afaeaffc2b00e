//go:build !race

// A run with the race detector has no ordinary archives in its build cache, and would have to compile them all.

package repo

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A package's compiled archive may be bytesPerSourceByte times as large as its source, plus an allowance for the
// generic types that it uses. Most packages use less than half of the default allowance, and the largest users
// leave a tenth of their limit for new versions of Go. A field of type *fsm.Store adds about 5 MB.
// The sizes are those without debugging information, as make builds.
const (
	bytesPerSourceByte = 15
	defaultAllowanceMB = 5.0
)

// allowancesMB lists the packages that have to reach the store's engine or a whole node.
var allowancesMB = map[string]float64{
	"fsm":                  9,  // holds Pebble
	"node":                 15, // connects all components
	"bootstrap":            8,  // opens the store of a stopped node
	"cmd/mqcluster/app":    12, // calls node.Open
	"test/harness":         8,  // changes records in the Pebble files of a stopped node
	"test/support/opstest": 8,  // opens a store for the tests of services
}

const archiveAdvice = `Go compiles the methods of every generic type that a package can reach again in that package, also through
private fields and the signatures of private methods, and every build waits for that. Look for a new field, parameter
or result that leads to *fsm.Store, *broker.Broker, *node.Node or Pebble, and declare an interface with the methods that
are needed instead. If many packages have grown, the cause is in a type that they share. To see what an archive holds:

	go tool nm -size -sort size $(go list -export -f '{{.Export}}' ./PACKAGE)

See "Build time" in docs/internals/architecture.md.`

// Compile time follows the size of the compiler's output, which does not depend on how busy the machine is.
func TestCompiledPackagesStaySmall(t *testing.T) {
	// Under make, this finds the archives of the test's own build in the build cache.
	cmd := exec.CommandContext(t.Context(), "go", "list", "-export", "-gcflags=all=-dwarf=false",
		"-f", `{{if .GoFiles}}{{.ImportPath}} {{.Export}}{{end}}`, "./...")
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, stderr.String())
	}
	seen, tooLarge := map[string]bool{}, false
	for line := range strings.Lines(string(out)) {
		pkg, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		dir := strings.TrimPrefix(pkg, module+"/")
		seen[dir] = true
		archive, err := os.Stat(path)
		if err != nil {
			t.Fatalf("the archive of %s: %v", dir, err)
		}
		source, allowance := sourceMB(t, dir), cmp.Or(allowancesMB[dir], defaultAllowanceMB)
		if size, limit := float64(archive.Size())/1e6, bytesPerSourceByte*source+allowance; size > limit {
			tooLarge = true
			t.Errorf("%s compiles to %.1f MB, and its limit is %.1f MB: %d times its %.0f kB of source, plus %.1f MB",
				dir, size, limit, bytesPerSourceByte, 1000*source, allowance)
		}
	}
	if tooLarge {
		t.Log(archiveAdvice)
	}
	for dir := range allowancesMB {
		if !seen[dir] {
			t.Errorf("allowancesMB lists %s, which is not a package", dir)
		}
	}
}

// A small package can hold the broker and stay within its allowance, so the rule itself is checked too.
func TestOnlyTheNodeHoldsTheStoreAndTheBroker(t *testing.T) {
	for name, holders := range map[string][]string{
		"*fsm.Store":     {"node", "bootstrap", "test/support/opstest"},
		"*broker.Broker": {"node"},
	} {
		for _, s := range sources(t) {
			if !s.test && !slices.Contains(holders, s.dir) && strings.Contains(read(t, s.path), name) {
				t.Errorf(`%s mentions %s: declare an interface with the methods that it calls; see "Build time" in docs/internals/architecture.md`, s.path, name)
			}
		}
	}
}

// sourceMB returns the size of a package's source without its tests. Reading the directory here also makes go test
// discard its cached result when the package changes.
func sourceMB(t *testing.T, dir string) (size float64) {
	t.Helper()
	dir = filepath.Join(root, dir)
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if name := f.Name(); strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			size += float64(info.Size()) / 1e6
		}
	}
	return size
}
