package app

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/reference"
	"github.com/mqcluster/mqcluster/test/support/require"
)

var (
	referenceHeading = regexp.MustCompile(`(?m)^###? (.*)\n`)
	flagGroupLink    = regexp.MustCompile(`\]\(#(\w+-flags)\)`)
)

// referenceSections generates cli.md, and returns its sections by their anchors, without Markdown escapes.
func referenceSections(t *testing.T, app *App) map[string]string {
	t.Helper()
	dir := t.TempDir()
	if code := app.Main(t.Context(), []string{"docs", dir}); code != 0 {
		t.Fatalf("mqcluster docs exited with %d", code)
	}
	content, err := os.ReadFile(filepath.Join(dir, "cli.md"))
	require.NoError(t, err)
	page := strings.NewReplacer("&lt;", "<", `\*`, "*", `\_`, "_").Replace(string(content))
	bodies := referenceHeading.Split(page, -1)[1:]
	sections := map[string]string{}
	for i, heading := range referenceHeading.FindAllStringSubmatch(page, -1) {
		sections[anchorOf(heading[1])] = bodies[i]
	}
	return sections
}

func anchorOf(heading string) string { return strings.ToLower(strings.ReplaceAll(heading, " ", "-")) }

func singleSpaced(text string) string { return strings.Join(strings.Fields(text), " ") }

// flagLines returns the lines in which a reader finds the flags of a command: its own section, and
// the groups of common flags that it or one of its parents links to.
func flagLines(sections map[string]string, c *cobra.Command) []string {
	lines := strings.Split(sections[anchorOf(c.CommandPath())], "\n")
	for ; c != nil; c = c.Parent() {
		for _, link := range flagGroupLink.FindAllStringSubmatch(sections[anchorOf(c.CommandPath())], -1) {
			lines = append(lines, strings.Split(sections[link[1]], "\n")...)
		}
	}
	return lines
}

func describesFlag(line string, f *pflag.Flag) bool {
	name, found := strings.CutSuffix(line, ": "+f.Usage)
	if !found || !strings.Contains(name, "`--"+f.Name+"`") {
		return false
	}
	if f.Shorthand != "" && !strings.Contains(name, "`-"+f.Shorthand+"`") {
		return false
	}
	if slices.Contains([]string{"", "[]", "false", "0", "0s"}, f.DefValue) {
		return !strings.Contains(name, "default")
	}
	return strings.Contains(name, "(default `"+f.DefValue+"`)")
}

func TestReferenceCoversEveryCommandAndFlag(t *testing.T) {
	app := New(fakeApp().Console, Build{}, nil) // Unlike the fake, it has bench and demo.
	sections := referenceSections(t, app)
	for _, c := range reference.VisibleCommands(app.Root()) {
		name := c.CommandPath()
		if strings.HasPrefix(name, "mqcluster completion ") {
			continue // Cobra generates these.
		}
		section, found := sections[anchorOf(name)]
		if !found || !strings.Contains(singleSpaced(section), singleSpaced(c.Long)) {
			t.Errorf("the reference lacks the description of %s", name)
		}
		if _, arguments, _ := strings.Cut(c.Use, " "); !strings.Contains(section, arguments) {
			t.Errorf("the reference lacks the arguments of %s", name)
		}
		lines := flagLines(sections, c)
		check := func(f *pflag.Flag) {
			described := slices.ContainsFunc(lines, func(line string) bool { return describesFlag(line, f) })
			if !described && !f.Hidden && f.Name != "help" {
				t.Errorf("the reference lacks --%s of %s", f.Name, name)
			}
		}
		c.NonInheritedFlags().VisitAll(check)
		c.InheritedFlags().VisitAll(check)
	}
}

func TestReferenceListsCommonFlagsOnce(t *testing.T) {
	sections := referenceSections(t, New(fakeApp().Console, Build{}, nil))
	for _, flag := range []string{"api", "ca-file", "mesh.listen", "keepalive", "scenario"} {
		var anchors []string
		for anchor, text := range sections {
			if regexp.MustCompile("(?m)^- (`-.`, )?`--" + flag + "`").MatchString(text) {
				anchors = append(anchors, anchor)
			}
		}
		if len(anchors) != 1 {
			t.Errorf("--%s is listed in %v, want one section", flag, anchors)
		}
	}
}
