package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Code outside fsm assumes fsm.MinLevel. The compiler enforces that if fsm exports no lower level, so each release that
// raises the minimum also has to delete the branches on the level before it.
func TestOldLevelsAreNotExported(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, "fsm/level.go"), nil, 0)
	require.NoError(t, err)
	levels, minimum := map[string]int{}, ""
	ast.Inspect(file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.ValueSpec); ok && len(spec.Values) == 1 {
			switch value := spec.Values[0].(type) {
			case *ast.BasicLit:
				if number, err := strconv.Atoi(value.Value); err == nil {
					levels[spec.Names[0].Name] = number
				}
			case *ast.Ident:
				if spec.Names[0].Name == "MinLevel" {
					minimum = value.Name
				}
			}
		}
		return true
	})
	if levels[minimum] == 0 {
		t.Fatalf("fsm.MinLevel is %q, which is none of the levels %v", minimum, levels)
	}
	for name, level := range levels {
		if ast.IsExported(name) && level <= levels[minimum] {
			t.Errorf("fsm.%s is level %d, which all code outside fsm may assume: unexport it, and delete its uses there", name, level)
		}
	}
}

// Only the guards of ADR 28 ask whether the minimum has been reached, and no code compares a level with a number.
func TestOnlyTheGuardsAskForTheMinimumLevel(t *testing.T) {
	guards := map[string]bool{
		"alarm/upgradepath.go": true, "cmd/mqcluster/app/upgrade.go": true, "node/olddata.go": true, "cluster/consensus/snapshots.go": true,
		"cluster/membership/leave.go": true,
	}
	comparison := regexp.MustCompile(`[<>]=? fsm\.MinLevel|(Reached|GetLevel)\(\) [<>]=? \d|ReachedLevel [<>]=? [1-9]`)
	for _, s := range sources(t) {
		if s.test || below(s.dir, "fsm") || below(s.dir, "test") {
			continue
		}
		if found := comparison.FindString(read(t, s.path)); (found != "") != guards[s.path] {
			t.Errorf("%s compares a feature level: %q; is a guard: %v", s.path, found, guards[s.path])
		}
	}
}

// The scripts and the chart cannot read the minimum from fsm, and so repeat it.
func TestMinimumLevelCopies(t *testing.T) {
	source := read(t, "fsm/level.go")
	name := regexp.MustCompile(`MinLevel += (\w+)`).FindStringSubmatch(source)[1]
	level := regexp.MustCompile(name + ` = (\d+)`).FindStringSubmatch(source)[1]
	release := regexp.MustCompile(`MinRelease = "(.+)"`).FindStringSubmatch(source)[1]
	for file, want := range map[string]string{
		"deploy/terraform/modules/aws/operate.sh":      "-ge " + level + " ]",
		"deploy/terraform/modules/local/local.sh":      "-ge " + level + " ]",
		"deploy/terraform/roots/servers/host.sh":       "-ge " + level + " ]",
		"deploy/helm/mqcluster/templates/_upgrade.tpl": `semverCompare "<` + release + `"`,
	} {
		if !strings.Contains(read(t, file), want) {
			t.Errorf("%s does not contain %s", file, want)
		}
	}
}
