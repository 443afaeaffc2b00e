package alarm

import (
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestAuditShort(t *testing.T) {
	for reach, want := range map[fsm.AuditReach]bool{{}: false, {Actual: time.Hour, Wanted: 4320 * time.Hour}: true} {
		all := evaluate(&api.Overview{}, Inputs{Audit: reach})
		if slices.ContainsFunc(all, func(a api.Alarm) bool { return a.Kind == "audit_short" }) != want {
			t.Errorf("%+v: %+v", reach, all)
		}
	}
}
