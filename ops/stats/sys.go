package stats

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// SysCounters has the numbers of the $SYS/broker topics, for one node or for the cluster.
type SysCounters struct {
	api.Counters
	Shared  int64     `json:"shared_subscriptions"`
	Peak    int64     `json:"peak_connected"`
	Started time.Time `json:"started"` // identifies the run of a node
}

func (s *Service) localSys(context.Context, cluster.None) (SysCounters, error) {
	st := s.Broker.Stats()
	return SysCounters{Counters: s.Counters(), Shared: st.SharedSubscriptions, Peak: st.ConnectedMax, Started: s.Started}, nil
}

// Sys returns the numbers for a value of the setting sys.scope, and of how many nodes they include the totals. It may
// wait for the other nodes, and is not safe for concurrent use.
func (s *Service) Sys(ctx context.Context, scope string) (sum SysCounters, nodes int) {
	if scope != fsm.SysScopeCluster {
		sum, _ = s.localSys(ctx, cluster.None{}) // It never fails.
		s.sys = sysSum{}
		return sum, 1
	}
	ctx, cancel := context.WithTimeout(ctx, listing.NodeTimeout)
	defer cancel()
	s.sys.update(s.sysRPC.CallAllUp(ctx, cluster.None{}), s.Store.Counts(), func(node string) bool { return s.Cluster.Member(node).GetIncarnation() != 0 })
	return s.sys.SysCounters, len(s.sys.last)
}

// sysSum adds up the nodes' counters. Its totals do not fall when a node stops or restarts.
type sysSum struct {
	SysCounters
	last map[string]SysCounters
}

// update takes a response or an error from each member. The clients of one that is only slow still count, but
// not a second time when they have connected elsewhere: the replicated counts are the limit then.
func (s *sysSum) update(members []cluster.Response[SysCounters], replicated fsm.Counts, isUp func(node string) bool) {
	if s.last == nil {
		s.last = map[string]SysCounters{}
	}
	s.Connected, s.Subscriptions, s.Shared = 0, int64(replicated.OfflineSubscriptions), 0
	isComplete := true
	for _, m := range members {
		if m.Err == nil {
			s.addGrowth(s.last[m.Node], m.Out)
			s.last[m.Node] = m.Out
		}
		isComplete = isComplete && m.Err == nil
		if c := s.last[m.Node]; m.Err == nil || isUp(m.Node) {
			s.Connected += c.Connected
			s.Subscriptions += c.Subscriptions
			s.Shared += c.Shared
			s.Peak = max(s.Peak, c.Peak)
		}
	}
	if !isComplete {
		s.Connected = min(s.Connected, int64(replicated.Connected))
	}
	s.Peak = max(s.Peak, s.Connected)
}

func (s *sysSum) addGrowth(before, now SysCounters) {
	if !before.Started.Equal(now.Started) {
		before = SysCounters{}
	}
	s.In += now.In - before.In
	s.Out += now.Out - before.Out
	s.BytesIn += now.BytesIn - before.BytesIn
	s.BytesOut += now.BytesOut - before.BytesOut
	s.Dropped += now.Dropped - before.Dropped
	s.Connects += now.Connects - before.Connects
	s.Refused += now.Refused - before.Refused
}
