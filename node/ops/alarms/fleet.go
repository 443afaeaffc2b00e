package alarms

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// fleetCache holds the leader's count of offline devices and silent topics. Its status RPC reports it.
type fleetCache struct {
	count atomic.Pointer[alarm.FleetCount] // nil until this node, as the leader, has counted
	// Only countFleet uses these. A change of the first two makes a count due.
	limits      fsm.Limits
	options     *logpb.AlarmOptions
	nextCountAt time.Time
}

// The next count is due after countPauseFactor times as long as the last one took, or after maxCountPause if that is
// sooner.
const (
	countPauseFactor = 200
	maxCountPause    = 2 * time.Minute
)

// countFleet updates the leader's cached count if it is due. An error keeps the previous count.
func (s *Service) countFleet(ctx context.Context) {
	w, limits, options, began := &s.fleet, s.Store.Limits(), s.Store.AlarmOptions(), time.Now()
	now, err := s.Clock()
	if err != nil { // This node is not the leader.
		w.count.Store(nil)
		w.nextCountAt = time.Time{}
		return
	}
	if limits == w.limits && options == w.options && began.Before(w.nextCountAt) {
		return
	}
	count, err := alarm.CountFleet(ctx, s.Store, now.Log.UnixMilli(), began)
	w.limits, w.options, w.nextCountAt = limits, options, began.Add(min(countPauseFactor*time.Since(began), maxCountPause))
	if err != nil {
		if ctx.Err() == nil {
			s.Logger.Warn("failed to count the offline devices and the silent topics", "err", err)
		}
		return
	}
	w.count.Store(count)
	if len(count.Keep) > 0 && s.Cluster.HasLevel(fsm.LevelV040) {
		keep := &logpb.Item{Kind: &logpb.Item_DeviceKeep{DeviceKeep: &logpb.DeviceKeep{Clients: count.Keep}}}
		if err := s.Cluster.Propose(ctx, keep); err != nil {
			s.Logger.Debug("failed to keep the records of offline devices; retrying", "err", err)
		}
	}
}
