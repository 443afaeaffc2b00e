package alarm

import (
	"encoding/json"
	"go/ast"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/docs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// allKinds returns the kinds of this package, and those that a restore or a recovery records.
func allKinds(t *testing.T) []string {
	t.Helper()
	all := slices.Collect(maps.Keys(kinds))
	inspect(t, "../bootstrap/restore_losses.go", func(n ast.Node, constant func(ast.Expr) (string, bool)) {
		if field, ok := n.(*ast.KeyValueExpr); ok {
			key, _ := field.Key.(*ast.Ident)
			if kind, ok := constant(field.Value); ok && key != nil && key.Name == "Kind" {
				all = append(all, kind)
			}
		}
	})
	slices.Sort(all)
	return all
}

// TestEveryKindIsInTheRunbook also fails for a heading that names an alarm that does not exist. Package test/repo
// checks the Prometheus alerts, and that each name in a heading has its anchor.
func TestEveryKindIsInTheRunbook(t *testing.T) {
	for _, page := range []string{"runbook.md", "runbook.zh-CN.md"} {
		text, err := os.ReadFile("../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		headings := strings.Join(regexp.MustCompile(`(?m)^### .+`).FindAllString(string(text), -1), "\n")
		var named []string
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(headings, -1) {
			if !strings.HasPrefix(m[1], "Mqcluster") {
				named = append(named, m[1])
			}
		}
		slices.Sort(named)
		if diff := cmp.Diff(allKinds(t), named); diff != "" {
			t.Errorf("alarms (-) and the names in the headings of docs/%s (+):\n%s", page, diff)
		}
	}
}

// Whatever Prometheus can tell from a living node, a site without Prometheus learns from an alarm.
func TestEveryAlertHasAnAlarm(t *testing.T) {
	text, err := os.ReadFile("../docs/runbook.md")
	require.NoError(t, err)
	for _, heading := range regexp.MustCompile(`(?m)^### .+`).FindAllString(string(text), -1) {
		if !regexp.MustCompile("`[a-z_]+`").MatchString(heading) && !strings.HasSuffix(heading, ": `MqclusterAlarm`") {
			t.Errorf("%q has no alarm", heading)
		}
	}
}

func TestRunbookIsEmbedded(t *testing.T) {
	for _, kind := range allKinds(t) {
		for _, inChinese := range []bool{false, true} {
			title, text, found := docs.Runbook(kind, inChinese)
			if !found || hasChinese(title) != inChinese || hasChinese(text) != inChinese || strings.Contains(title+text, "<a id") || strings.Contains(text, "\n##") {
				t.Errorf("the section for %s is %q: %q", kind, title, text)
			}
		}
	}
}

func TestAlarmsLinkToTheRunbook(t *testing.T) {
	rules, err := os.ReadFile("../deploy/grafana/mqcluster.rules.yaml")
	if err != nil || !strings.Contains(string(rules), "runbook_url: "+manualURL+"runbook.md#") {
		t.Errorf("the alert rules do not link to %s: %v", manualURL, err)
	}
	rec := &logpb.Alarm{Kind: "disk_low"}
	var published api.AlarmEvent
	if err := json.Unmarshal(PutCommand("site", rec).GetAlarmPut().Changes[0].Payload, &published); err != nil {
		t.Fatal(err)
	}
	for name, a := range map[string]api.Alarm{
		"observed": newAlarm(api.AlarmWarning, rec.Kind, "a", "", phrase{}), "recorded": FromRecord(rec), "published": published.Alarm,
	} {
		if a.Runbook != manualURL+"runbook.md#disk_low" || a.RunbookZH != manualURL+"runbook.zh-CN.md#disk_low" {
			t.Errorf("the %s alarm links to %q and %q", name, a.Runbook, a.RunbookZH)
		}
	}
}
