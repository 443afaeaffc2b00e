// Package stats measures the load of the cluster. It implements Top, History (the recent message rates
// of each node) and Trends.
package stats

import (
	"context"
	"errors"
	"log/slog"
	"runtime/metrics"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/ops/clients"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/samples"
	"github.com/mqcluster/mqcluster/ops/trends"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	AppliedIndex() uint64
	Counts() fsm.Counts
	DeviceCounts() (online, offline int)
	Members() []*logpb.Member
	Stored() (messages, bytes int64, ok bool)
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	Stats() broker.Stats
	TopPublishers(limit int) (clients map[string]int64, topics map[string]int64)
}

// Service records the load of this node and of the cluster, and reports it through the API.
type Service struct {
	Cluster *cluster.Cluster
	Store   State
	Broker  Broker
	Members *membership.Manager
	Logger  *slog.Logger
	Clients *clients.Service
	Started time.Time
	Dir     datadir.Dir
	// Dropped returns the number of messages that were dropped because of a queue limit.
	Dropped func() int64
	// PollMembers returns the cluster's status, and the counters of the nodes that are up.
	PollMembers func(context.Context) (api.Status, map[string]trends.Reading)

	topRPC    *cluster.RPC[cluster.None, api.TopNode]
	ratesRPC  *cluster.RPC[cluster.None, []api.Sample]
	trendsRPC *cluster.RPC[[]trends.Gap, trends.Buckets]
	sysRPC    *cluster.RPC[cluster.None, SysCounters]

	sys          sysSum // only Sys uses it
	samples      *samples.Ring
	lastCounters api.Counters // only SampleRates uses it
	trends       *trends.Store
	// Only RecordTrends uses these.
	meter    trends.Meter
	nextFill time.Time
}

// Register opens the files, adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	var err error
	if s.samples, err = samples.Open(s.Dir.Rates()); err != nil {
		s.Logger.Warn("the dashboard charts will not show this node's history after a restart", "err", err)
	}
	if s.trends, err = trends.Open(s.Dir.Trends()); err != nil {
		s.Logger.Warn("this node keeps the data of the dashboard's charts only in memory", "err", err)
	}
	s.topRPC = cluster.Serve(s.Cluster, "/v1/top", s.localTop)
	s.ratesRPC = cluster.Serve(s.Cluster, "/v1/rates", s.recentSamples)
	s.trendsRPC = cluster.Serve(s.Cluster, "/v1/trends", s.bucketsInGaps)
	s.sysRPC = cluster.Serve(s.Cluster, "/v1/sys", s.localSys)
	o.Top, o.History, o.Trends = s.Top, s.History, s.Trends
}

// Close closes the files that Register opened.
func (s *Service) Close() error { return errors.Join(s.samples.Close(), s.trends.Close()) }

// Counters returns this node's traffic totals since its start, and its current connections and subscriptions.
func (s *Service) Counters() api.Counters {
	st := s.Broker.Stats()
	return api.Counters{
		In: sumQoS(st.MessagesIn), Out: sumQoS(st.MessagesOut), BytesIn: st.BytesIn, BytesOut: st.BytesOut,
		Dropped: st.Dropped + s.Dropped(), Connects: st.Connects, Refused: st.Refused,
		Connected: st.Connected, Subscriptions: st.Subscriptions,
	}
}

// SampleRates stores this node's traffic since the previous call. It must be called every samples.Interval.
func (s *Service) SampleRates(context.Context) {
	c, last := s.Counters(), s.lastCounters
	s.lastCounters = c
	if err := s.samples.Add(api.Sample{
		In: c.In - last.In, Out: c.Out - last.Out, BytesIn: c.BytesIn - last.BytesIn, BytesOut: c.BytesOut - last.BytesOut,
		Dropped: c.Dropped - last.Dropped, Connected: c.Connected,
	}); err != nil {
		s.Logger.Debug("failed to write a rate sample", "err", err)
	}
}

func (s *Service) recentSamples(context.Context, cluster.None) ([]api.Sample, error) {
	return s.samples.Recent(), nil
}

// History returns each member's rate samples of the last ten minutes. It omits members that do not respond.
func (s *Service) History(ctx context.Context) (api.History, error) {
	h := api.History{Step: samples.Interval.Milliseconds(), Nodes: []api.NodeHistory{}}
	for _, a := range s.ratesRPC.CallAll(ctx, cluster.None{}) {
		if a.Err == nil {
			h.Nodes = append(h.Nodes, api.NodeHistory{Node: a.Node, Samples: a.Out})
		}
	}
	return h, nil
}

func sumQoS(byQoS [3]int64) int64 { return byQoS[0] + byQoS[1] + byQoS[2] }

// maxTopEntries is how many of its busiest clients, and of its busiest topics, a node reports.
const maxTopEntries = 1000

// Top returns each member's counters and busiest publishers and topics, or the error of the RPC to it.
func (s *Service) Top(ctx context.Context) (api.Top, error) {
	leader, _ := s.Cluster.Leader()
	roles := s.Members.Roles(s.Store.Members(), leader)
	out := api.Top{Nodes: []api.TopNode{}}
	for _, a := range s.topRPC.CallAllWithin(ctx, listing.NodeTimeout, cluster.None{}) {
		t := a.Out
		if a.Err != nil {
			t.Error = a.Err.Error()
		}
		t.Node, t.Role = a.Node, roles[a.Node]
		out.Nodes = append(out.Nodes, t)
	}
	return out, nil
}

func (s *Service) localTop(context.Context, cluster.None) (api.TopNode, error) {
	st := s.Broker.Stats()
	clients, topics := s.Broker.TopPublishers(maxTopEntries)
	return api.TopNode{
		At: time.Now(), Started: s.Started, Clients: int(st.Connected), Applied: s.Store.AppliedIndex(),
		In: sumQoS(st.MessagesIn), Out: sumQoS(st.MessagesOut), Dropped: st.Dropped,
		Memory: memoryInUse(), ByClient: clients, ByTopic: topics,
	}, nil
}

// memoryInUse returns the bytes that the Go runtime has mapped and not released to the operating system.
func memoryInUse() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}

// trendFillInterval is how often a node asks its peers for the buckets that it has missed.
const trendFillInterval = time.Minute

// RecordTrends stores the cluster's load since the previous call, and must be called every trends.Interval.
// It records nothing without a quorum, when the node may see only part of the cluster while others have the
// totals, nor while the node catches up, when its numbers of clients and queued messages are out of date.
func (s *Service) RecordTrends(ctx context.Context) {
	now := time.Now()
	status, readings := s.PollMembers(ctx)
	if !status.Quorum || !status.CaughtUp || ctx.Err() != nil {
		s.meter, s.nextFill = trends.Meter{}, time.Time{}
		return
	}
	b := s.meter.Measure(now, readings)
	_, offline := s.Store.DeviceCounts()
	b.Clients, b.Offline = int64(s.Clients.Counts(s.Clients.InternalSessions()).Clients), int64(offline)
	b.Queued, _, _ = s.Store.Stored()
	if err := s.trends.Add(b); err != nil {
		s.Logger.Debug("failed to record the cluster's load", "err", err)
	}
	if !now.Before(s.nextFill) {
		s.fillTrendGaps(ctx, status.Members)
		// The first fill comes before the intervals around this node's start have ended.
		if s.nextFill = now.Add(trendFillInterval); b.Millis == 0 {
			s.nextFill = now.Add(3 * trends.Interval)
		}
	}
}

// fillTrendGaps copies missed buckets from one peer at a time, so that each is usually transferred once.
func (s *Service) fillTrendGaps(ctx context.Context, members []api.Member) {
	for _, m := range members {
		gaps := s.trends.Gaps(time.Now())
		if len(gaps) == 0 {
			return
		}
		if !m.Up || m.Node == s.Cluster.Node() {
			continue
		}
		buckets, err := s.trendsRPC.CallNode(ctx, m.Node, gaps)
		if err == nil {
			err = s.trends.FillGaps(buckets, time.Now())
		}
		if err != nil {
			s.Logger.Debug("failed to copy chart data", "member", m.Node, "err", err)
		}
	}
}

func (s *Service) bucketsInGaps(_ context.Context, gaps []trends.Gap) (trends.Buckets, error) {
	return s.trends.BucketsIn(gaps), nil
}

// Trends returns the cluster's load over a range of time, from this node's own records.
func (s *Service) Trends(_ context.Context, q api.TrendQuery) (api.Trends, error) {
	return s.trends.Query(q.Range, time.Now())
}
