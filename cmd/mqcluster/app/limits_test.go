package app

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const limitsPage = "docs/reference/limits.md"

// repositoryFile returns the text of a file of the repository.
func repositoryFile(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile("../../../" + file)
	require.NoError(t, err)
	return string(text)
}

var limitKey = regexp.MustCompile(`^(limits|abuse|queue|retained)\.|^storage\.(low|reserve)$`)

// TestLimitsPageHasEveryDefault: a row begins with a key and its default, both as code.
func TestLimitsPageHasEveryDefault(t *testing.T) {
	defaults := map[string]string{}
	for _, k := range config.Keys() {
		defaults[k.Name] = k.Default
	}
	for _, k := range fsm.SettingKeys() {
		defaults[k.Key] = k.Default
	}
	rows := map[string]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+\\.[\\w.]+)` \\| (?:`([^`]*)`)?").FindAllStringSubmatch(repositoryFile(t, limitsPage), -1) {
		rows[m[1]] = m[2]
		if want, known := defaults[m[1]]; !known {
			t.Errorf("%s has a row for %s, which is no key", limitsPage, m[1])
		} else if m[2] != want {
			t.Errorf("%s says that the default of %s is %q; it is %q", limitsPage, m[1], m[2], want)
		}
	}
	for key := range defaults {
		if _, listed := rows[key]; !listed && limitKey.MatchString(key) {
			t.Errorf("%s has no row for %s", limitsPage, key)
		}
	}
}

func TestLimitsPageHasEveryLimitOfAUser(t *testing.T) {
	page := repositoryFile(t, limitsPage)
	for field := range reflect.TypeFor[api.Quota]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if flag := "--" + strings.ReplaceAll(name, "_", "-"); !strings.Contains(page, "\n| `"+flag+"` |") {
			t.Errorf("%s has no row for %s", limitsPage, flag)
		}
	}
}

// TestLimitsPageHasEveryRefusal covers the limits that have no key: each has a reason in
// package problems.
func TestLimitsPageHasEveryRefusal(t *testing.T) {
	page, found := repositoryFile(t, limitsPage), 0
	for _, m := range regexp.MustCompile(`"([a-z_]+)"`).FindAllStringSubmatch(repositoryFile(t, "internal/problems/explain.go"), -1) {
		switch kind, _, _, _ := problems.Explain(m[1], ""); kind {
		case problems.KindLimit, problems.KindPacket, problems.KindQueue:
			if found++; !strings.Contains(page, "`"+m[1]+"`") {
				t.Errorf("%s does not say which limit has the reason %s", limitsPage, m[1])
			}
		}
	}
	if found < 15 {
		t.Errorf("only %d reasons were found in internal/problems/explain.go", found)
	}
}
