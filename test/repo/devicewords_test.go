package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDashboardHasWordsForEveryCode compares the codes that the API can return with the tables in
// which the dashboard looks up their words. admin/web checks that those words are translated.
func TestDashboardHasWordsForEveryCode(t *testing.T) {
	const codes, remedies = "admin/web/devices/codes.js", "admin/web/devices/remedies.js"
	for _, tt := range []struct {
		script, table string
		least         int
		codes         []string
	}{
		{codes, "disconnectReasons", 23, codesIn(t, "fsm/session_disconnect_reason.go", `(?s)func \(r DisconnectReason\) names\(.*?\n}`, `return "(\w+)"`)},
		{codes, "eventKinds", 8, codesIn(t, "api/device.go", `(?s)// The kinds of DeviceEvent.*?\n\)`, `"(\w+)"`)},
		{codes, "sessionEnds", 5, codesIn(t, "ops/devices/timeline.go", `(?s)func sessionEndNames\(.*?\n}`, `return "(\w+)"`)},
		{codes, "receiptAnswers", 5, codesIn(t, "history/receipts/receipts.go", `(?s).*`, ` Answer = "(\w+)"`)},
		{codes, "receiptReasons", 32, codesIn(t, "history/receipts/receipts.go", `(?s).*`, ` Reason = "(\w+)"`)},
		{codes, "traceSteps", 12, codesIn(t, "broker/trace.go", `(?s).*`, `\tStep\w+ +StepKind = "(\w+)"`)},
		{codes, "problemKinds", 11, codesIn(t, "internal/problems/explain.go", `(?s)// The kinds of problems.*?\n\)`, `= "(\w+)"`)},
		{remedies, "remedies", 25, codesIn(t, "internal/problems/explain.go", `(?s)// Reasons that have no other name.*?\n\)`, `= "(\w+)"`)},
		{remedies, "remedies", 35, codesIn(t, "internal/problems/explain.go", `(?m)^\tcase .*$`, `"(\w+)"`)},
	} {
		words := codesIn(t, tt.script, `(?s)const `+tt.table+` = \{.*?\n}`, `(?m)^  (\w+): \S`)
		if len(tt.codes) < tt.least {
			t.Errorf("%s: only %d codes were found in the Go source", tt.table, len(tt.codes))
		}
		for _, code := range tt.codes {
			if !slices.Contains(words, code) {
				t.Errorf("%s: %s has no entry for %s", tt.script, tt.table, code)
			}
		}
	}
}

// codesIn returns the first group of each match of code, within the matches of part in a file.
func codesIn(t *testing.T, file, part, code string) (all []string) {
	t.Helper()
	source, err := os.ReadFile(filepath.Join("..", "..", file))
	if err != nil {
		t.Fatal(err)
	}
	parts := strings.Join(regexp.MustCompile(part).FindAllString(string(source), -1), "\n")
	for _, m := range regexp.MustCompile(code).FindAllStringSubmatch(parts, -1) {
		all = append(all, m[1])
	}
	return all
}
