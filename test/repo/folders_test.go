package repo

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// ranks are the top-level folders of the program, highest first. A folder imports
// only from lower ranks.
var ranks = [][]string{
	{"cmd"}, {"installer", "loadgen", "migrate"}, {"node"}, {"ops"}, {"login", "bootstrap"}, {"connector", "history"}, {"cluster", "broker"}, {"admin", "alarm"}, {"config", "api"},
	{"fsm"}, {"auth", "tls"}, {"mqtt"}, {"internal", "docs"},
}

// apart are the top-level folders that the program does not import.
var apart = []string{"deploy", "test", "tools"}

// generated are the top-level folders that make targets create and git ignores.
var generated = []string{"bin", "dist", "demo-data", "dev-data"}

func rankOf(folder string) int {
	return slices.IndexFunc(ranks, func(row []string) bool { return slices.Contains(row, folder) })
}

func TestTopLevelFolders(t *testing.T) {
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		if e.IsDir() && !strings.HasPrefix(e.Name(), ".") && !slices.Contains(generated, e.Name()) {
			got = append(got, e.Name())
		}
	}
	want := append(slices.Concat(ranks...), apart...)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("top-level folders, expected (-) and found (+):\n%s", diff)
	}
}

// TestImportsPointOneWay checks the order between top-level folders; TestImports checks
// the finer order within them. Only test files may import from test/.
func TestImportsPointOneWay(t *testing.T) {
	edges := 0
	for _, s := range sources(t) {
		from, _, _ := strings.Cut(s.dir, "/")
		if rankOf(from) < 0 {
			continue
		}
		for _, path := range s.imports {
			dir, ours := strings.CutPrefix(path, module+"/")
			to, _, _ := strings.Cut(dir, "/")
			if !ours || to == from || to == "test" && s.test {
				continue
			}
			edges++
			if rankOf(to) <= rankOf(from) {
				t.Errorf("%s imports %s, but %s/ may import only from folders ranked below it", s.path, dir, from)
			}
		}
	}
	if edges == 0 {
		t.Error("no import between top-level folders was found")
	}
}
