package fsm

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// This file finds the tenants that flood a queue or a history of the park, before that drops other messages (ADR 22).
// Each node counts for itself, from its start. Nothing here is stored, and what apply stores does not depend on it.

const (
	// A flood takes up one part in floodShare of a limit, and is floodFactor times the tenant's usual traffic.
	floodShare  = 4
	floodFactor = 2
	// Less than this is no flood. A queue with lower limits is meant to keep only the latest messages.
	minFloodMessages = 10_000
	minFloodBytes    = 1 << 20
	// An intake is checked again when it has grown by one of these.
	floodCheckMessages = 1000
	floodCheckBytes    = 256 << 10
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

	intake *intake
}

// Flood returns why the tenant is throttled, or nil. It does not block.
func (t *Tenant) Flood() *Flood { return t.counts.flood.Load() }

// intake counts what a tenant has added to the park's queues on one filter, or else to one history.
type intake struct {
	filter *filter
	stream StreamID

	first           session.Pos // of the first message that is counted; 0 for none
	firstAt         int64       // its cluster time
	messages, bytes uint64
	payload         uint64 // the part of bytes that the usage statement counts
	// These are the counts at the last check.
	checkedMessages, checkedBytes uint64
}

// restart forgets the counts, once their first message is no longer stored.
func (in *intake) restart() { *in = intake{filter: in.filter, stream: in.stream} }

func (in *intake) exceedsShareOf(messages, bytes uint64) bool {
	return in.messages > max(messages/floodShare, minFloodMessages) || in.bytes > max(bytes/floodShare, minFloodBytes)
}

// intakes holds the intake of each tenant, by name.
type intakes map[string]*intake

func (all *intakes) of(t *Tenant, f *filter, stream StreamID) *intake {
	if *all == nil {
		*all = intakes{}
	}
	if (*all)[t.Name] == nil {
		(*all)[t.Name] = &intake{filter: f, stream: stream}
	}
	return (*all)[t.Name]
}

// belongsToPark reports whether the queue of s on f is the park's.
func (f *filter) belongsToPark(s *sess) bool {
	tenant, _ := tenancy.SplitClientID(s.client)
	if f.group != nil {
		group, _, _ := topics.SplitShared(f.group.text)
		tenant, _ = tenancy.SplitGroup(group)
	}
	return tenant == ""
}

// countIntakes counts a message of t that was just queued on filters, and recorded if e says so.
func (a *applier) countIntakes(t *Tenant, e *Event, filters []*filter) {
	for _, f := range filters {
		if f.parkSubs > 0 {
			a.countIntake(t, f.intakes.of(t, f, 0), e)
		}
	}
	if e.Recorded != 0 {
		a.countIntake(t, a.streams.byID[e.Recorded].intakes.of(t, nil, e.Recorded), e)
	}
}

func (a *applier) countIntake(t *Tenant, in *intake, e *Event) {
	if in.first == 0 {
		in.first, in.firstAt = e.Pos, a.now
	}
	in.messages++
	in.bytes += uint64(e.Message.Size())
	in.payload += uint64(len(e.Message.Payload))
	if in.messages-in.checkedMessages < floodCheckMessages && in.bytes-in.checkedBytes < floodCheckBytes {
		return
	}
	in.checkedMessages, in.checkedBytes = in.messages, in.bytes
	if flood := a.findFlood(t, in); flood != nil {
		t.counts.flood.CompareAndSwap(nil, flood)
	}
}

// ReviewFloods ends the throttling of tenants whose flood is over. Every node calls it periodically.
func (s *Store) ReviewFloods() {
	for name, t := range s.Tenants().byName {
		if t.Flood() == nil {
			continue
		}
		s.mu.Lock()
		// The state may have been replaced meanwhile.
		if t = s.state.tenants.Get(name); t != nil && t.Flood() != nil {
			t.counts.flood.Store(s.state.findFlood(t, t.Flood().intake))
		}
		s.mu.Unlock()
	}
}

// findFlood returns the flood that in amounts to, or nil. The caller holds the apply lock.
func (st *state) findFlood(t *Tenant, in *intake) *Flood {
	flood := Flood{intake: in}
	if in.filter != nil {
		flood.Queue = st.floodedQueue(t, in)
	} else {
		flood.History = st.floodedHistory(t, in)
	}
	if flood.Queue == "" && flood.History == "" {
		return nil
	}
	messages, payload := usualDay(st.usage[t.Name], time.UnixMilli(st.wallTime()).UTC().Format(time.DateOnly))
	// The extra day lets a tenant send a day's traffic at any time of the day.
	days := 1 + float64(st.now-in.firstAt)/1000/secondsPerDay
	if float64(in.messages) <= floodFactor*days*float64(messages) && float64(in.payload) <= floodFactor*days*float64(payload) {
		return nil
	}
	flood.MessageRate, flood.ByteRate = max(messages/secondsPerDay, 1), max(payload/secondsPerDay, minThrottledBytes)
	return &flood
}

// floodedQueue returns the name of a queue of the park that has more of in than t's share, and is not only for t.
func (st *state) floodedQueue(t *Tenant, in *intake) (name string) {
	f, isQueued := in.filter, false
	isForOthers := func(s *sess) bool {
		return slices.ContainsFunc(s.subList(), func(n *sub) bool { return !s.isQueueSub(n) && st.tenants.OfTopic(n.filter.text) != t })
	}
	for s, n := range f.subs {
		if !n.hasQueue() || max(s.cursorPos(), n.since) >= in.first || !f.belongsToPark(s) || !isForOthers(s) {
			continue
		}
		isQueued = true
		// The first by name is chosen, so that the alarm keeps its text.
		if in.exceedsShareOf(st.queueLimitsOf(s)) && (name == "" || s.client < name) {
			name = s.client
		}
	}
	if !isQueued {
		in.restart()
	}
	if name != "" && f.group != nil {
		return f.group.text
	}
	return name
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

// floodedHistory is floodedQueue for a history. That must also be half full, because in counts uncompressed bytes.
func (st *state) floodedHistory(t *Tenant, in *intake) (name string) {
	s := st.streams.byID[in.stream]
	if s == nil || s.Trimmed.Pos >= in.first {
		in.restart()
		return ""
	}
	isForOthers := slices.ContainsFunc(findHistory(st.histories, s.History).Filters, func(f HistoryFilter) bool {
		return st.tenants.OfTopic(f.Filter) != t
	})
	if isForOthers && s.bytesWithReceipts() >= s.MaxBytes/2 && in.exceedsShareOf(math.MaxUint64, s.MaxBytes) {
		return s.History
	}
	return ""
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
