package fsm

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// This file finds the tenants that flood a queue or a history of the park, before that drops other messages (ADR 22).

const (
	// A flood takes up one part in floodShare of a limit, and is floodFactor times the tenant's usual traffic.
	floodShare  = 4
	floodFactor = 2
	// Less than this is no flood. A queue with lower limits is meant to keep only the latest messages.
	minFloodMessages = 10_000
	minFloodBytes    = 1 << 20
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
	due       []*intake // those that have grown since the last check
	unchecked Volume
	current   *currentFlood
}

func (w *floodWatch) markDue(in *intake) {
	if !in.isDue {
		in.isDue, w.due = true, append(w.due, in)
	}
}

// floodTarget is the queue of a session, or else a history.
type floodTarget struct {
	client string
	stream StreamID
}

// currentFlood lasts while a flood's messages fill its target, which can be days after they have stopped coming.
type currentFlood struct {
	floodTarget
	pauseEnds int64  // cluster time
	later     Volume // what the tenant has added since then, to any queue or history
}

// checkIntakes restarts the due intakes of t whose messages have left, and throttles t if the others are a flood.
func (st *state) checkIntakes(t *Tenant) {
	w, targets := &t.counts.floods, map[floodTarget]bool{}
	for _, in := range w.due {
		in.isDue = false
		isKept := false
		if in.filter != nil {
			for s, n := range in.filter.subs {
				if s.queuesAllOf(n, in) && in.filter.belongsToPark(s) && st.queuesForOthers(s, t) {
					isKept, targets[floodTarget{client: s.client}] = true, true
				}
			}
		} else if s := st.streams.byID[in.Stream]; s != nil && s.Trimmed.Pos < in.First {
			isKept, targets[floodTarget{stream: in.Stream}] = true, true
		}
		if !isKept {
			in.restart()
		}
	}
	clear(w.due)
	w.due, w.unchecked = w.due[:0], Volume{}
	st.updateThrottle(t, st.now)
	for target := range targets {
		if w.current == nil && st.findFlood(t, target, st.now) != nil {
			w.current = &currentFlood{floodTarget: target, pauseEnds: st.now + floodPause.Milliseconds()}
			st.updateThrottle(t, st.now)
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
			s.state.updateThrottle(t, max(now, s.state.now))
		}
		s.mu.Unlock()
	}
}

// updateThrottle throttles t if it has a current flood, unless it has kept to its usual traffic since the pause.
func (st *state) updateThrottle(t *Tenant, now int64) {
	var flood *Flood
	if w := &t.counts.floods; w.current != nil {
		if flood = st.findFlood(t, w.current.floodTarget, now); flood == nil {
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

func (v Volume) exceedsShareOf(messages, bytes uint64) bool {
	return v.Messages > max(messages/floodShare, minFloodMessages) || v.Bytes > max(bytes/floodShare, minFloodBytes)
}

// findFlood returns the flood that the messages of t in a target amount to, or nil.
func (st *state) findFlood(t *Tenant, target floodTarget, now int64) *Flood {
	var flood Flood
	var in Intake
	if target.stream == 0 {
		flood.Queue, in = st.floodedQueue(t, st.sessions[target.client])
	} else {
		flood.History, in = st.floodedHistory(t, st.streams.byID[target.stream])
	}
	if flood == (Flood{}) {
		return nil
	}
	messages, payload := usualDay(st.usage[t.Name], time.UnixMilli(st.wallTime()).UTC().Format(time.DateOnly))
	// The extra day lets a tenant send a day's traffic at any time of the day.
	if days := 1 + float64(now-in.FirstAt)/1000/secondsPerDay; in.isUsual(days, messages, payload) {
		return nil
	}
	flood.MessageRate, flood.ByteRate = max(messages/secondsPerDay, 1), max(payload/secondsPerDay, minThrottledBytes)
	return &flood
}

// queuesAllOf reports whether all messages of in are still queued for s, through its subscription n.
func (s *sess) queuesAllOf(n *sub, in *intake) bool {
	return n.hasQueue() && max(s.cursorPos(), n.since) < in.First
}

// queuesForOthers reports whether s subscribes to any topic outside t.
func (st *state) queuesForOthers(s *sess, t *Tenant) bool {
	return slices.ContainsFunc(s.subList(), func(n *sub) bool { return !s.isQueueSub(n) && st.tenants.OfTopic(n.filter.text) != t })
}

// floodedQueue returns the name of the queue of s, which may be nil, and the sum of t's intakes in it, if that exceeds
// t's share.
func (st *state) floodedQueue(t *Tenant, s *sess) (name string, sum Intake) {
	if s == nil {
		return "", sum
	}
	sum.FirstAt = st.now
	subs := s.subList()
	for _, n := range subs {
		if in := n.filter.intakes[t.Name]; in != nil && s.queuesAllOf(n, in) {
			sum.add(in.Volume)
			sum.FirstAt = min(sum.FirstAt, in.FirstAt)
		}
	}
	switch {
	case !sum.exceedsShareOf(st.queueLimitsOf(s)):
		return "", sum
	case s.isPlaceholder():
		return subs[0].Filter, sum
	}
	return s.client, sum
}

// queueLimitsOf returns how many messages and bytes the queue of s can hold.
func (st *state) queueLimitsOf(s *sess) (messages, bytes uint64) {
	l := &st.limits
	messages, bytes = l.MaxMessages, l.MaxBytes
	if c, _ := st.visible.connectorForClient(s.client); c != nil {
		messages, bytes = cmp.Or(c.Put.MaxMessages, l.TotalMessages), cmp.Or(c.Put.MaxBytes, l.TotalBytes)
	}
	return min(messages, l.TotalMessages), min(bytes, l.TotalBytes)
}

// floodedHistory is floodedQueue for a history. That must also be half full, because an intake is not compressed.
func (st *state) floodedHistory(t *Tenant, s *mutableStream) (name string, _ Intake) {
	if s == nil {
		return "", Intake{}
	}
	in := s.intakeOn(t).Intake
	isForOthers := slices.ContainsFunc(findHistory(st.histories, s.History).Filters, func(f HistoryFilter) bool {
		return st.tenants.OfTopic(f.Filter) != t
	})
	isHalfFull := s.bytesWithReceipts()+in.Delayed >= s.MaxBytes/2
	if isForOthers && isHalfFull && s.Trimmed.Pos < in.First && in.exceedsShareOf(math.MaxUint64, s.MaxBytes) {
		return s.History, in
	}
	return "", in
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
