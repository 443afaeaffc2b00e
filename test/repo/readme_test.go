package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// read returns a document of the repository.
func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestReadmeCommandsRunInCI: the README begins with the first three commands of the tutorial, which
// test/e2e runs. test/servers runs the block for Terraform, and every other command is a make target that CI runs.
func TestReadmeCommandsRunInCI(t *testing.T) {
	const shared = 3 // start, subscribe, publish
	blocks := func(file string) (found []string) {
		for _, m := range regexp.MustCompile("(?s)```[^\n]*\n(.*?)```").FindAllStringSubmatch(read(t, file), -1) {
			found = append(found, m[1])
		}
		if len(found) <= shared {
			t.Fatalf("%s has only %d blocks of commands", file, len(found))
		}
		return found
	}
	run, tutorial := read(t, ".ci/run"), blocks("docs/get-started/first-message.md")
	cluster := blocks("docs/get-started/cluster.md")
	for _, file := range []string{"README.md", "README.zh-CN.md"} {
		all := blocks(file)
		if diff := cmp.Diff(tutorial[:shared], all[:shared]); diff != "" {
			t.Errorf("docs/get-started/first-message.md (-) and %s (+):\n%s", file, diff)
		}
		others := slices.DeleteFunc(all[shared:], func(block string) bool { return slices.Contains(cluster, block) })
		for line := range strings.Lines(strings.Join(others, "")) {
			command, _, _ := strings.Cut(line, "#")
			command = strings.TrimSpace(command)
			target, ok := strings.CutPrefix(command, "make ")
			if !ok || !regexp.MustCompile(`(?m)^ *(through=\S+ )?phase \S+ (make|tests) `+regexp.QuoteMeta(target)+`( |$)`).MatchString(run) {
				t.Errorf("%s: .ci/run does not run %q", file, command)
			}
		}
	}
}

// headlines find the README's figures, in order, in docs/benchmarks.md.
var headlines = []string{
	`\| 64 B \| mqcluster \| ([\d,]+) \|`,
	`\| 16 KiB \| mqcluster \| ([\d,]+) \|`,
	`(?s)5,000 devices.*? (\d+)% of one core`,
	`(?s)5,000 devices.*? within ([\d,]+) ms`,
	`\| mqcluster, three nodes \| 15,000 \| [\d,]+ \| (\d+) \|`,
}

// TestReadmeFigures: the README's few figures are those of docs/benchmarks.md. With
// UPDATE=1 it writes them, as make bench-docs does.
func TestReadmeFigures(t *testing.T) {
	page := read(t, "docs/benchmarks.md")
	var want []string
	for _, h := range headlines {
		m := regexp.MustCompile(h).FindStringSubmatch(page)
		if m == nil {
			t.Fatalf("docs/benchmarks.md has nothing that matches %q", h)
		}
		want = append(want, m[1])
	}
	row := regexp.MustCompile(`(?m)^(\|[^|\n]+\|[^|\d\n]*)([\d,]+)(.*)$`)
	for _, file := range []string{"README.md", "README.zh-CN.md"} {
		text := read(t, file)
		if os.Getenv("UPDATE") != "" {
			n := -1
			text = row.ReplaceAllStringFunc(text, func(line string) string {
				if n++; n >= len(want) {
					return line
				}
				return row.ReplaceAllString(line, "${1}"+want[n]+"${3}")
			})
			if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for _, m := range row.FindAllStringSubmatch(text, -1) {
			got = append(got, m[2])
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (+) has other figures than docs/benchmarks.md (-): write them with UPDATE=1\n%s", file, diff)
		}
	}
}
