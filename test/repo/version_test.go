package repo

import (
	"regexp"
	"strings"
	"testing"
)

// TestVersionCopies checks the files that cannot read the version from the source, and so repeat it.
func TestVersionCopies(t *testing.T) {
	m := regexp.MustCompile(`(?m)^var version = "(\d+\.\d+\.\d+(-[\w.]+)?)"$`).FindStringSubmatch(read(t, "cmd/mqcluster/version.go"))
	if m == nil {
		t.Fatal("cmd/mqcluster/version.go has no semantic version in the form that the Makefile reads")
	}
	for file, copies := range map[string][]string{
		"deploy/helm/mqcluster/Chart.yaml": {"\nversion: VERSION\n", "\nappVersion: \"VERSION\"\n"},
		"deploy/container/compose.yaml":    {"image: mqcluster:${TAG:-VERSION}\n"},
		"CHANGELOG.md":                     {"\n## VERSION\n"},
		"CHANGELOG.zh-CN.md":               {"\n## VERSION\n"},
		"README.md":                        {"version VERSION."},
		"README.zh-CN.md":                  {" VERSION。"},
		"docs/get-started/install.md":      {"`mqcluster:VERSION`", "`mqcluster-VERSION.tgz`"},
		"docs/get-started/kubernetes.md":   {"docker tag mqcluster:VERSION "},
		"docs/operations/upgrade.md":       {"These steps lead to version VERSION."},
		"docs/operations/upgrade.zh-CN.md": {"以下步骤用于升级到 VERSION。"},
		"docs/internals/releases.md":       {"\n| VERSION |"},
	} {
		for _, text := range copies {
			if want := strings.ReplaceAll(text, "VERSION", m[1]); !strings.Contains(read(t, file), want) {
				t.Errorf("%s does not contain %q", file, want)
			}
		}
	}
}

func TestWorkflowsUseTheNewestPatchOfGo(t *testing.T) {
	minor := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(read(t, "go.mod"))[1]
	newest := regexp.MustCompile(`with:\s+go-version: ` + regexp.QuoteMeta(minor) + `\.x\b.*\s+check-latest: true`)
	for _, file := range []string{".github/workflows/ci.yml", ".github/workflows/release.yml"} {
		text := read(t, file)
		if setups := strings.Count(text, "actions/setup-go"); setups == 0 || len(newest.FindAllString(text, -1)) != setups {
			t.Errorf("%s: each setup-go needs go-version: %s.x and check-latest: true", file, minor)
		}
		if !strings.Contains(text, "- run: make vuln\n") {
			t.Errorf("%s does not run make vuln", file)
		}
	}
}
