package app

import (
	"strings"
	"testing"
)

// The node of verbs lacks the operations that select what to delete, like one of 0.6.0.
func TestOlderNodeRefusesASelection(t *testing.T) {
	run := verbs(t)
	for command, route := range map[string]string{
		"session end --away-for 7d --yes":        "POST /v1/sessions/end",
		"session end --user app":                 "POST /v1/sessions/end",
		"retained clear # --older-than 7d --yes": "POST /v1/retained/clear-old",
		"retained clear # --older-than 0 --yes":  "POST /v1/retained/clear-old",
		"retained clear # --dry-run":             "GET /v1/topics/retained",
	} {
		if _, errs, code := run(strings.Fields(command)...); code != 1 || !strings.Contains(errs, "does not support "+route) {
			t.Errorf("%s: exit code %d: %s", command, code, errs)
		}
	}
}

// An unset shell variable must not widen a selection, and a dry run must not end a session.
func TestUnclearSelectionIsAUsageError(t *testing.T) {
	run := verbs(t)
	for _, command := range []string{
		"session end", "session end dev1 --away-for 1h", "session end dev1 --dry-run", "session end --user= --away-for 1h --yes",
		"session end --user app --away-for= --yes", "retained clear # --older-than=",
	} {
		if _, errs, code := run(strings.Fields(command)...); code != 2 {
			t.Errorf("%s: exit code %d: %s", command, code, errs)
		}
	}
}
