package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

const (
	heavyUserDivisor   = 8    // a user that holds 1/8 of the memory limit is a heavy user
	largePacketDivisor = 16   // 1/16 of the limit is for large packets that are partly received
	backlogDivisor     = 8    // 1/8 of it, but at least two packets, is for messages to slow clients
	refuseAllAbove     = 0.92 // fraction of the limit above which all new clients are refused
	heavyScanInterval  = 5 * time.Second
)

// memoryPressure decides which clients to refuse while memory is low. Heavy users, who hold a large share of
// the memory, get no new clients or subscriptions. Other users are unaffected until memory is nearly full.
// If there is no heavy user, all new clients are refused.
type memoryPressure struct {
	n          *Node
	heavyUsers atomic.Pointer[map[string]int64] // bytes by user; nil unless memory is low and was scanned
	abandoned  atomic.Pointer[fsm.SessionSet]   // nil unless offline sessions are why memory is low
}

// isHeavyUser reports whether memory is low and user holds so much that its new clients are refused.
func (s *memoryPressure) isHeavyUser(user string) bool {
	users := s.heavyUsers.Load()
	if users == nil {
		return false
	}
	_, is := (*users)[user]
	return is
}

// refusesAll reports whether every new client is refused because memory is low.
func (s *memoryPressure) refusesAll() bool {
	if !s.n.mem.low.Load() {
		return false
	}
	users := s.heavyUsers.Load()
	return users == nil || len(*users) == 0 || s.n.mem.usedFraction() > refuseAllAbove
}

// start runs watch in the background, and registers the metric that shows whether clients are refused.
func (s *memoryPressure) start(context.Context) error {
	s.n.wg.Go(func() { s.watch(s.n.ctx) })
	return s.n.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_refusing_clients", Help: "1 while all new clients are refused because memory is low.",
	}, func() float64 { return metricset.Bool(s.refusesAll()) }))
}

// watch keeps the list of heavy users up to date while memory is low, until ctx ends.
func (s *memoryPressure) watch(ctx context.Context) {
	var scanned time.Time
	for range wakeup.Ticks(ctx, memoryPollInterval) {
		switch low := s.n.mem.low.Load(); {
		case !low:
			s.heavyUsers.Store(nil)
			s.abandoned.Store(nil)
			scanned = time.Time{}
		case time.Since(scanned) > heavyScanInterval:
			s.scanUsers()
			scanned = time.Now()
		}
	}
}

// scanUsers finds the users that hold a large share of the memory, and disconnects their largest connections
// if those hold too much. The memory of their sessions is not freed.
func (s *memoryPressure) scanUsers() {
	threshold := int64(min(s.n.mem.limit/heavyUserDivisor, 1<<62))
	held, all := s.n.broker.MemoryByUser(), s.n.store.Holdings()
	for user, bytes := range held {
		all[user] += bytes
	}
	s.abandoned.Store(blameOffline(s.n.store.OfflineSessions(0), all, threshold))
	maps.DeleteFunc(all, func(_ string, bytes int64) bool { return bytes < threshold })
	was := s.heavyUsers.Swap(&all)
	for user, bytes := range all {
		if was == nil || (*was)[user] == 0 {
			s.n.log.Warn("memory is low, and one user holds a large share of it: refusing that user's new clients and subscriptions",
				"user", user, "bytes", bytes, "limit", s.n.mem.limit)
		}
		if more := held[user] - threshold/2; more > 0 {
			s.n.broker.EvictForMemory(user, more)
		}
	}
	if len(all) == 0 && (was == nil || len(*was) > 0) {
		s.n.log.Warn("memory is low, and no single user holds a large share of it: refusing all new clients", "limit", s.n.mem.limit)
	}
}

// blameOffline returns offline if those sessions are why memory is low: they take as much as makes a user heavy, and a
// third of all that the users hold.
func blameOffline(offline fsm.SessionSet, byUser map[string]int64, threshold int64) *fsm.SessionSet {
	var all int64
	for _, bytes := range byUser {
		all += bytes
	}
	if int64(offline.Size) < max(threshold, all/3) {
		return nil
	}
	return &offline
}

// describeRefusals returns a sentence that says which clients are refused because memory is low, or "".
func (s *memoryPressure) describeRefusals() string {
	if s.refusesAll() {
		return "new clients are refused"
	}
	if users := s.refusedUsers(); users != "" {
		return "new clients and subscriptions are refused for the users that hold the most memory: " + users
	}
	return ""
}

// refusedUsers lists the users whose new clients are refused. It returns "" if none are, or all.
func (s *memoryPressure) refusedUsers() string {
	users := s.heavyUsers.Load()
	if users == nil || s.refusesAll() {
		return ""
	}
	var names []string
	for _, user := range slices.Sorted(maps.Keys(*users)) {
		names = append(names, fmt.Sprintf("%q", auth.Shorten(user, 64)))
	}
	return strings.Join(names, ", ")
}
