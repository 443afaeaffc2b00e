package tenants

import (
	"errors"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestUsageIsNeverCountedTwice(t *testing.T) {
	var m usageMeter
	day, proposals := &logpb.UsageDay{Tenant: "acme", Day: "2027-01-01"}, 0
	for i, step := range []struct {
		total     int64
		outcome   error
		stored    int64
		proposals int
	}{{3, nil, 3, 1}, {3, nil, 3, 1}, {5, fsm.ErrNotProposed, 3, 2}, {6, fsm.ErrUnknown, 6, 3}, {7, nil, 7, 4}} {
		m.add(day.Tenant, day.Day, broker.TenantTraffic{MessagesIn: step.total}, fsm.TenantAmounts{Sessions: 4})
		err := m.report(map[string][]*logpb.UsageDay{"acme": {day}}, func(c *logpb.TenantUsage) error {
			if proposals++; !errors.Is(step.outcome, fsm.ErrNotProposed) {
				fsm.AddUsage(day, c.Days[0])
			}
			return step.outcome
		})
		if !errors.Is(err, step.outcome) || day.MessagesIn != step.stored || day.PeakSessions != 4 || proposals != step.proposals {
			t.Fatalf("step %d: %v after %d proposals: %v", i, day, proposals, err)
		}
	}
}

func TestMonthAddsTrafficAndKeepsPeaks(t *testing.T) {
	var days []*logpb.UsageDay
	for i, day := range []string{"2026-12-31", "2027-01-01", "2027-01-31", "2027-02-01"} {
		days = append(days, &logpb.UsageDay{Tenant: "acme", Day: day, BytesIn: 1 << i, PeakConnections: int64(10 - i)})
	}
	want := []api.UsageRow{{Tenant: "acme", Period: "2027-01", BytesIn: 6, PeakConnections: 9}}
	if got := usageRows(days, "2027-01", false); !slices.Equal(got, want) || len(usageRows(days, "2027-01", true)) != 2 {
		t.Errorf("got %+v", got)
	}
}
