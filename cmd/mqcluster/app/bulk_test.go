package app

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/terminal"
)

// The node of verbs lacks the operations that select what to delete, like one of 0.6.0.
func TestOlderNodeRefusesASelection(t *testing.T) {
	run := verbs(t)
	for command, route := range map[string]string{
		"session end --away-for 7d --yes":        "POST /v1/sessions/end",
		"session end --user app":                 "POST /v1/sessions/end",
		"retained clear # --older-than 7d --yes": "POST /v1/retained/clear-old",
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
		"session end --user app --away-for= --yes", "retained clear # --older-than=", "share refused g --clear --dry-run", "share purge --yes",
		"session end --away-for 0 --yes", "session end --user app --away-for 0s --dry-run", "session end --away-for 1us --yes",
		"retained clear # --older-than 0 --yes", "retained clear # --older-than 0s --dry-run",
	} {
		if _, errs, code := run(strings.Fields(command)...); code != 2 {
			t.Errorf("%s: exit code %d: %s", command, code, errs)
		}
	}
}

// What goes offline or reaches the age between the count and the confirmation was not confirmed.
func TestOnlyWhatWasCountedIsDeleted(t *testing.T) {
	const typing = 20 * time.Millisecond
	person, program := terminal.Open(t)
	confirm := func() error {
		time.Sleep(typing)
		_, err := person.WriteString("3\n")
		return err
	}
	ages := make(chan string, 1)
	run := verbsWith(t, program, func(o *api.Operations) {
		o.EndSessions = func(_ context.Context, q api.SessionSelection) (api.SessionsEnded, error) {
			if q.DryRun {
				return api.SessionsEnded{Ended: 3}, confirm()
			}
			ages <- q.AwayFor
			return api.SessionsEnded{Ended: 3}, nil
		}
		o.CountRetained = func(context.Context, api.RetainedCountQuery) (api.RetainedCount, error) {
			return api.RetainedCount{Count: 3}, confirm()
		}
		o.ClearOldRetained = func(_ context.Context, q api.OldRetained) (api.RetainedCleared, error) {
			ages <- q.OlderThan
			return api.RetainedCleared{Cleared: 3}, nil
		}
	})
	for command, given := range map[string]time.Duration{
		"session end --user app": 0, "session end --away-for 7d": 7 * 24 * time.Hour, "retained clear # --older-than 1h": time.Hour,
	} {
		began := time.Now()
		if _, errs, code := run(strings.Fields(command)...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", command, code, errs)
		}
		age, err := units.ParseDuration(<-ages)
		require.NoError(t, err)
		if age < given+typing || age > given+time.Since(began) {
			t.Errorf("%s deletes from an age of %v", command, age)
		}
	}
}

func TestDelayedClearFailsIfNotAppliedEverywhere(t *testing.T) {
	run := verbsWith(t, strings.NewReader(""), func(o *api.Operations) {
		o.ClearDelayed = func(context.Context, string) (api.DelayedCleared, error) {
			return api.DelayedCleared{Change: api.Change{Index: 7, NotApplied: []string{"n2"}}, Cancelled: 1}, nil
		}
	})
	for _, format := range []string{"table", "json"} {
		if _, errs, code := run("delayed", "clear", "#", "-o", format); code != 1 || !strings.Contains(errs, "not yet applied on n2") {
			t.Errorf("-o %s: exit code %d: %s", format, code, errs)
		}
	}
}

func TestSessionEndShowsTheShareGroupsThatEnd(t *testing.T) {
	const warning = "the pool ends"
	change := api.Change{Warnings: []string{warning}}
	run := verbsWith(t, strings.NewReader(""), func(o *api.Operations) {
		o.EndSession = func(context.Context, string) (api.Change, error) { return change, nil }
		o.EndSessions = func(context.Context, api.SessionSelection) (api.SessionsEnded, error) {
			return api.SessionsEnded{Change: change, Ended: 1}, nil
		}
	})
	for _, args := range []string{"worker", "--user app", "--user app --dry-run", "--user app --yes"} {
		if _, errs, _ := run(strings.Fields("session end " + args)...); strings.Count(errs, warning) != 1 {
			t.Errorf("%s: %s", args, errs)
		}
	}
}

func TestSharePurgePointsToWhatIsSetAside(t *testing.T) {
	run := verbsWith(t, strings.NewReader(""), func(o *api.Operations) {
		o.ShowShare = func(_ context.Context, name string) (api.ShareGroup, error) {
			return api.ShareGroup{Name: name, ShareBacklog: api.ShareBacklog{Refused: 25}}, nil
		}
	})
	const want = "25 messages that the group has set aside: see mqcluster share refused '$acme:g'"
	if _, errs, code := run("share", "purge", "$acme:g", "--yes"); code != 0 || !strings.Contains(errs, want) {
		t.Errorf("exit code %d: %s", code, errs)
	}
}
