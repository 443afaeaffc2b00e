package tenants

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// ReportInterval is how often a node adds its counts to the usage statements, and so the most that a crash loses.
const ReportInterval = time.Minute

// usageMeter turns a node's running counts into the increments that the Raft log does not have yet.
type usageMeter struct {
	counted map[string]broker.TenantTraffic // by tenant, as of the last add
	pending map[[2]string]*logpb.UsageDay   // by tenant and day
}

// add notes a tenant's traffic since the previous call, and its peaks, for a day.
func (m *usageMeter) add(tenant, day string, total broker.TenantTraffic, peaks fsm.TenantAmounts) {
	if m.counted == nil {
		m.counted, m.pending = map[string]broker.TenantTraffic{}, map[[2]string]*logpb.UsageDay{}
	}
	was, key := m.counted[tenant], [2]string{tenant, day}
	d := &logpb.UsageDay{
		Tenant: tenant, Day: day,
		MessagesIn: total.MessagesIn - was.MessagesIn, BytesIn: total.BytesIn - was.BytesIn,
		MessagesOut: total.MessagesOut - was.MessagesOut, BytesOut: total.BytesOut - was.BytesOut,
		PeakConnections: peaks.Connections, PeakSessions: peaks.Sessions,
		PeakRetainedBytes: peaks.RetainedBytes, PeakQueueBytes: peaks.QueueBytes,
	}
	if earlier := m.pending[key]; earlier != nil {
		fsm.AddUsage(d, earlier)
	}
	m.counted[tenant], m.pending[key] = total, d
}

// report proposes the pending counts that would change the stored days, so an idle tenant costs one entry a day. Counts
// are kept for the next report only if they are certainly not in the Raft log: nothing is billed twice.
func (m *usageMeter) report(stored map[string][]*logpb.UsageDay, propose func(*logpb.TenantUsage) error) (err error) {
	c := new(logpb.TenantUsage)
	for _, d := range m.pending {
		before := &logpb.UsageDay{Tenant: d.Tenant, Day: d.Day}
		if days := stored[d.Tenant]; len(days) > 0 && days[len(days)-1].Day == d.Day {
			before = days[len(days)-1]
		}
		after := proto.CloneOf(before)
		if fsm.AddUsage(after, d); !proto.Equal(before, after) {
			c.Days = append(c.Days, d)
		}
	}
	if len(c.Days) > 0 {
		err = propose(c)
	}
	if err == nil || fault.From(err).Code != fault.NoQuorum { // The cluster returns a copy of fsm.ErrNotProposed.
		clear(m.pending)
	}
	return err
}

// ReportUsage adds what this node has counted to the usage statements. The node calls it periodically and when it stops.
func (s *Service) ReportUsage(ctx context.Context) {
	if _, err := s.handleReport(ctx, ""); err != nil {
		s.Logger.Warn("failed to record the tenants' usage", "err", err)
	}
}

// handleReport reports the usage of one tenant, or of all for "".
func (s *Service) handleReport(ctx context.Context, tenant string) (cluster.None, error) {
	if !s.Store.Tenants().Any() {
		return cluster.None{}, nil
	}
	s.reportMu.Lock()
	defer s.reportMu.Unlock()
	day := time.Now().UTC().Format(time.DateOnly)
	for _, t := range s.Store.Tenants().List() {
		if tenant != "" && t.Name != tenant {
			continue
		}
		peaks := t.TakePeaks()
		if !s.Cluster.IsLeader() {
			t.ForgetQueued()
		}
		s.meter.add(t.Name, day, s.Broker.TenantTraffic(t.Name), peaks)
	}
	return cluster.None{}, s.meter.report(s.Store.Usage(), func(c *logpb.TenantUsage) error {
		item := &logpb.Item{Kind: &logpb.Item_TenantUsage{TenantUsage: c}}
		if !s.Changes.HasLeader() {
			return fsm.ErrNotProposed
		}
		// A caller that hangs up must not make the outcome unknown, which would discard the counts.
		_, err := s.Cluster.ProposeResult(context.WithoutCancel(ctx), item)
		return err
	})
}

const monthLayout = "2006-01"

// Usage returns a usage statement. It first has every node report, so that it includes the latest traffic.
func (s *Service) Usage(ctx context.Context, q api.UsageQuery) (api.UsageStatement, error) {
	out := api.UsageStatement{Month: cmp.Or(q.Month, time.Now().UTC().Format(monthLayout)), Items: []api.UsageRow{}}
	if _, err := time.Parse(monthLayout, out.Month); err != nil {
		return out, fault.Errorf(fault.Invalid, "the month is %.40q: use the form 2027-01", q.Month)
	}
	if q.Tenant != "" && s.Store.Tenants().Get(q.Tenant) == nil {
		return out, fault.TenantNotFound.New(q.Tenant)
	}
	for _, answer := range s.reportRPC.CallAll(ctx, q.Tenant) {
		if answer.Err != nil {
			out.Warnings = append(out.Warnings, "node "+answer.Node+" has not reported its latest traffic")
		}
	}
	if err := s.Changes.CatchUp(ctx); err != nil {
		out.Warnings = append(out.Warnings, "the statement may be out of date: "+err.Error())
	}
	all := s.Store.Usage()
	for _, tenant := range slices.Sorted(maps.Keys(all)) {
		if q.Tenant == "" || q.Tenant == tenant {
			out.Items = append(out.Items, usageRows(all[tenant], out.Month, q.Daily)...)
		}
	}
	return out, nil
}

// usageRows returns one tenant's days of a month, or their sum.
func usageRows(days []*logpb.UsageDay, month string, daily bool) (rows []api.UsageRow) {
	sum := &logpb.UsageDay{Day: month}
	for _, d := range days {
		if strings.HasPrefix(d.Day, month) {
			fsm.AddUsage(sum, d)
			sum.Tenant, rows = d.Tenant, append(rows, toAPIUsage(d))
		}
	}
	if daily || len(rows) == 0 {
		return rows
	}
	return []api.UsageRow{toAPIUsage(sum)}
}

func toAPIUsage(d *logpb.UsageDay) api.UsageRow {
	return api.UsageRow{
		Tenant: d.Tenant, Period: d.Day, MessagesIn: d.MessagesIn, MessagesOut: d.MessagesOut, BytesIn: d.BytesIn, BytesOut: d.BytesOut,
		PeakConnections: d.PeakConnections, PeakSessions: d.PeakSessions, PeakRetainedBytes: d.PeakRetainedBytes, PeakQueueBytes: d.PeakQueueBytes,
	}
}
