package fsm

import (
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// This file finds the tenants that flood a queue or a history of the park, before that drops other messages (ADR 22).

const (
	// A flood exceeds the tenant's share, and is floodFactor times its usual traffic.
	floodFactor = 2
	// floodPause is how long a flood is throttled before the tenant may show that it has stopped.
	floodPause = 5 * time.Minute
	// minThrottledBytes is the lowest rate per second of a throttled tenant, besides one message.
	minThrottledBytes = 1 << 10
	// usualDays is how many days make up a tenant's usual traffic.
	usualDays     = 7
	secondsPerDay = 24 * 60 * 60
)

// Flood says what a tenant floods, and to which rates per second each node throttles it. It is read-only.
type Flood struct {
	History, Queue        string // one of them: a history's name, or a client ID or shared subscription
	MessageRate, ByteRate int64
}

// Flood returns why the tenant is throttled, or nil. It does not block.
func (t *Tenant) Flood() *Flood { return t.counts.throttled.Load() }

// floodWatch is what a node knows about the floods of one tenant. The apply lock guards it.
type floodWatch struct {
	unchecked Volume
	current   *currentFlood
}

// markIntakeDue makes the next checkIntakes of t examine in.
func (tt *tenantTable) markIntakeDue(t *Tenant, in *intake) {
	if !in.isDue {
		in.isDue, tt.dueIntakes[t.counts] = true, append(tt.dueIntakes[t.counts], in)
	}
}

// currentFlood lasts while a flood's messages fill its target, which can be days after they have stopped coming.
type currentFlood struct {
	floodTarget
	others    Volume // what else the target held when the flood was found
	pauseEnds int64  // cluster time
	later     Volume // what the tenant has added since then, to any queue or history
}

// checkIntakes restarts the due intakes of t whose messages have left, and throttles t if the others are a flood.
func (tt *tenantTable) checkIntakes(t *Tenant, db pebble.Reader) {
	w, targets := &t.counts.floods, map[floodTarget]bool{}
	for _, in := range tt.dueIntakes[t.counts] {
		in.isDue = false
		isKept := false
		if in.filter != nil {
			for s, n := range in.filter.subs {
				if s.queuesAllOf(n, in) && in.filter.belongsToPark(s) {
					if isKept = true; s.queuesForOthers(t) {
						targets[floodTarget{client: s.client}] = true
					}
				}
			}
		} else if s := tt.histories.streams.byID[in.Stream]; s != nil && s.Trimmed.Pos < in.First {
			isKept, targets[floodTarget{stream: in.Stream}] = true, true
		}
		if !isKept {
			in.restart()
		}
	}
	delete(tt.dueIntakes, t.counts)
	w.unchecked = Volume{}
	tt.updateThrottle(t, tt.now)
	for target := range targets {
		if w.current != nil {
			return
		}
		// Measuring the other messages reads the store, so it is done only if a full target would be flooded.
		share := tt.shareOf(t, target)
		if tt.findFlood(t, share, share.limit, tt.now) != nil {
			w.current = &currentFlood{floodTarget: target, others: tt.othersIn(target, share, db), pauseEnds: tt.now + floodPause.Milliseconds()}
			tt.updateThrottle(t, tt.now)
		}
	}
}

// ReviewFloods ends the throttling of tenants whose flood is over. Every node calls it periodically with the cluster time.
func (s *Store) ReviewFloods(now int64) {
	for name, t := range s.Tenants().byName {
		if t.Flood() == nil {
			continue
		}
		s.mu.Lock()
		if t = s.state.tenants.Get(name); t != nil { // The state may have been replaced meanwhile.
			s.state.tenants.updateThrottle(t, max(now, s.state.now))
		}
		s.mu.Unlock()
	}
}

// updateThrottle throttles t if it has a current flood, unless it has kept to its usual traffic since the pause.
func (tt *tenantTable) updateThrottle(t *Tenant, now int64) {
	var flood *Flood
	if w := &t.counts.floods; w.current != nil {
		if flood = tt.findFlood(t, tt.shareOf(t, w.current.floodTarget), w.current.others, now); flood == nil {
			w.current = nil
		} else if seconds := float64(now-w.current.pauseEnds) / 1000; w.current.later.isUsual(seconds, flood.MessageRate, flood.ByteRate) {
			flood = nil
		}
	}
	t.counts.throttled.Store(flood)
}

// isUsual reports whether v is no more than floodFactor times what the usual amounts add up to in this many periods.
func (v Volume) isUsual(periods float64, messages, payload int64) bool {
	return float64(v.Messages) <= floodFactor*periods*float64(messages) && float64(v.Payload) <= floodFactor*periods*float64(payload)
}

// findFlood returns the flood that a share of t amounts to, or nil.
func (tt *tenantTable) findFlood(t *Tenant, share tenantShare, others Volume, now int64) *Flood {
	if !share.isExceeded(others) {
		return nil
	}
	messages, payload := usualDay(tt.usage[t.Name], time.UnixMilli(tt.wallTime()).UTC().Format(time.DateOnly))
	// The extra day lets a tenant send a day's traffic at any time of the day.
	if days := 1 + float64(now-share.since)/1000/secondsPerDay; share.own.isUsual(days, messages, payload) {
		return nil
	}
	return &Flood{
		History: share.history, Queue: share.queue,
		MessageRate: max(messages/secondsPerDay, 1), ByteRate: max(payload/secondsPerDay, minThrottledBytes),
	}
}

// usualDay returns the medians of the messages and payload bytes that a tenant published on the days before today.
func usualDay(days []*logpb.UsageDay, today string) (messages, payload int64) {
	var counts, sizes []int64
	for _, d := range slices.Backward(days) {
		if d.Day < today && len(counts) < usualDays {
			counts, sizes = append(counts, d.MessagesIn), append(sizes, d.BytesIn)
		}
	}
	if len(counts) == 0 {
		return 0, 0
	}
	slices.Sort(counts)
	slices.Sort(sizes)
	return counts[len(counts)/2], sizes[len(sizes)/2]
}
