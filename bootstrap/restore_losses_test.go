package bootstrap

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/history"
)

func TestLosses(t *testing.T) {
	for name, c := range map[string]struct {
		backup     CheckedBackup
		want, omit string
	}{
		"complete":         {CheckedBackup{Summary: &backup.Summary{CA: &backup.CA{}}, History: history.RestoreResult{Segments: 3}}, "Certificates issued after", "segment"},
		"migration":        {CheckedBackup{Summary: &backup.Summary{}, migrating: true}, "migration, which is now paused", "segment"},
		"stale":            {CheckedBackup{Summary: &backup.Summary{Header: backup.Header{Taken: time.Unix(120, 0), StaleSince: time.Unix(60, 0)}}}, "after 1970-01-01T00:01:00Z", "00:02:00"},
		"no CA key":        {CheckedBackup{Summary: &backup.Summary{}}, "No certificate of the old CA works", "Certificates issued after"},
		"missing segments": {CheckedBackup{Summary: &backup.Summary{CA: &backup.CA{}}, History: history.RestoreResult{Segments: 1, Missing: 2}}, "2 of 3 history segment files", "CA key"},
	} {
		got := strings.Join(describeLosses(c.backup), "\n")
		if !strings.Contains(got, c.want) || !strings.Contains(got, "revocations, bans") || strings.Contains(got, c.omit) {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func TestSkippedIndexes(t *testing.T) {
	h := backup.Header{Index: 5000, Taken: time.Unix(1_800_000_000, 0)}
	after := func(d time.Duration) uint64 { return indexesToSkip(h, h.Taken.Add(d)) }
	if got := after(time.Minute+time.Second) - after(time.Minute); got < 2000 {
		t.Errorf("a restore one second later skips %d more", got)
	}
	const year = 365 * 24 * time.Hour
	if after(year+time.Second) <= after(year) {
		t.Error("two restores of an old backup skip the same number")
	}
	if behind, ahead := after(-24*time.Hour), after(100*year); behind == 0 || ahead<<20 >= 1<<53 {
		t.Errorf("with a wrong clock: %d and %d", behind, ahead)
	}
	if h.Index = 1 << 42; after(time.Hour) != 0 {
		t.Error("the index could exceed its 43 bits")
	}
}
