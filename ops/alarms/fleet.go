package alarms

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// fleetCache holds the leader's alarm.FleetCount. Its status RPC reports it.
type fleetCache struct {
	count atomic.Pointer[alarm.FleetCount] // nil until this node, as the leader, has counted
	// Only WatchAlarms uses these. A change of the first two makes a count due.
	limits      fsm.Limits
	options     *logpb.AlarmOptions
	nextCountAt time.Time
	clients     alarm.ClientWatch
	gone        *alarm.ClientLoss
	space       alarm.SpaceWatch
}

// The next count is due after countPauseFactor times as long as the last one took, and after pausePerDevice for each
// record, or after maxCountPause if that is sooner.
const (
	countPauseFactor = 200
	pausePerDevice   = time.Millisecond / 4
	maxCountPause    = 2 * time.Minute
)

// countFleet updates the leader's cached count if it is due, and the space for queues always. An error keeps the previous count.
func (s *Service) countFleet(ctx context.Context) {
	w, limits, options := &s.fleet, s.Store.Limits(), s.Store.AlarmOptions()
	now, err := s.Clock()
	if err != nil { // This node is not the leader.
		w.count.Store(nil)
		w.nextCountAt, w.clients, w.gone, w.space = time.Time{}, alarm.ClientWatch{}, nil, alarm.SpaceWatch{}
		return
	}
	space, err := w.space.Poll(s.Store, time.Now())
	if err != nil && ctx.Err() == nil {
		s.Logger.Warn("failed to measure the queues for alarms", "err", err)
	}
	if last := w.count.Load(); last != nil {
		count := *last
		count.Space = space
		w.count.Store(&count)
	}
	began := time.Now()
	if limits == w.limits && options == w.options && began.Before(w.nextCountAt) {
		return
	}
	count, err := alarm.CountFleet(ctx, s.Store, now.Log.UnixMilli(), began)
	online, offline := s.Store.DeviceCounts()
	pause := max(countPauseFactor*time.Since(began), time.Duration(online+offline)*pausePerDevice)
	w.limits, w.options, w.nextCountAt = limits, options, began.Add(min(pause, maxCountPause))
	if err != nil {
		if ctx.Err() == nil {
			s.Logger.Warn("failed to check the devices, topics and queues for alarms", "err", err)
		}
		return
	}
	count.Gone, count.Space = w.gone, space
	w.count.Store(count)
	if len(count.Keep) > 0 {
		keep := &logpb.Item{Kind: &logpb.Item_DeviceKeep{DeviceKeep: &logpb.DeviceKeep{Clients: count.Keep}}}
		if err := s.Cluster.Propose(ctx, keep); err != nil {
			s.Logger.Debug("failed to keep the records of offline devices; retrying", "err", err)
		}
	}
}

// watchClients updates on the leader whether most clients are gone, and stores their usual number when it has changed.
func (s *Service) watchClients(ctx context.Context, o *api.Overview) {
	w, options := &s.fleet, s.Store.AlarmOptions()
	last := w.count.Load()
	if last == nil {
		return
	}
	count := *last
	clients := alarm.ClientCounts{Connected: o.Counts.Clients, Departures: s.Store.Departures()}
	clients.Timeouts, clients.LastQuiet = s.Store.Timeouts()
	w.gone = w.clients.Poll(clients, options, s.Store.Alarms(), o.At)
	count.Gone = w.gone
	w.count.Store(&count)
	if usual, isDue := w.clients.Unsaved(options); isDue {
		if err := s.Cluster.Propose(ctx, fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{UsualClients: &usual})); err != nil {
			s.Logger.Debug("failed to store the usual number of clients; retrying", "err", err)
		}
	}
}
