package backups

import (
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func (r *scheduleRig) wantHistory(state string) {
	r.t.Helper()
	if r.stored.History != state {
		r.t.Fatalf("at %v: the history is %q, want %q", r.now, r.stored.History, state)
	}
}

func TestScheduleStartsWhenHistoryIsTurnedOn(t *testing.T) {
	r := newScheduleRig(t)
	r.copyHistory = func() error { return nil }
	r.pass(time.Minute)
	r.stored.History = "" // as an older version leaves it
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z")
	r.wantHistory(api.HistoryOmitted)

	r.history = true
	r.pass(time.Minute)
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z 000200Z")
	r.wantHistory(api.HistoryIncluded)

	r.history = false
	r.pass(time.Hour)
	r.want("000200Z 010200Z")
	r.wantHistory(api.HistoryOmitted)
}

func TestScheduleContinuesInterruptedHistory(t *testing.T) {
	r := newScheduleRig(t)
	var atCrash api.BackupJob
	r.history, r.copyHistory = true, func() error { atCrash = r.stored; return nil }
	r.pass(time.Minute)
	r.stored = atCrash
	r.wantHistory(api.HistoryCopying)
	r.restart()
	r.pass(time.Minute)
	r.want("000000Z 000100Z")
	r.wantHistory(api.HistoryIncluded)
}

func TestScheduleReportsPartialHistory(t *testing.T) {
	r := newScheduleRig(t)
	r.history, r.copyHistory = true, func() error { return errors.New("no intact copy") }
	r.pass(30 * time.Minute)
	r.want("000000Z") // an early retry would only fill the target
	r.wantHistory(api.HistoryPartial)
	r.wantError("no intact copy")
}
