package broker

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	valueShards = 32
	// rateWindow is the length of each of the two windows over which a topic's message rate is measured.
	rateWindow = 15 * time.Second
	// valuesIdleTimeout is how long the LastValues table is kept after the last request for it.
	valuesIdleTimeout = 2 * time.Minute
	// A shard keeps up to maxLongValue bytes of a payload while it is less than half full, and maxShortValue
	// after that, so that a few large payloads do not displace many topics.
	maxLongValue  = 256 << 10
	maxShortValue = 512
	// valueOverhead is the size of a TopicState and its map entry, in bytes.
	valueOverhead = 432
	// lateMessageDelay is the age above which a message from the Raft log counts as old, because this node
	// is catching up. Shorter delays cannot be distinguished from clock skew.
	lateMessageDelay = 5 * time.Second
	// MaxShownProperties is how many bytes of a message's MQTT 5 properties the topic explorer shows.
	MaxShownProperties = 4 << 10
	// evictionSample is the number of topics among which the least recently seen is evicted.
	evictionSample = 4
)

// LastValues holds the two latest messages of each topic, for the topic explorer. It sees the messages of the
// Raft log, which are the same on all nodes, and the direct ones: $SYS, and QoS 0 messages of this node's
// clients that bypass the Raft log. It exists only while it is being requested.
type LastValues struct {
	// Began is when the table was created.
	Began time.Time

	lastRequest atomic.Int64 // time of the last request, in ns since Began
	cleared     atomic.Uint64
	evicted     atomic.Bool
	capacity    int // of each shard, in bytes
	wallTime    func(stamp int64) time.Time
	seed        maphash.Seed
	shards      [valueShards]lastValuesShard
}

type lastValuesShard struct {
	mu     sync.Mutex
	topics map[string]*TopicState
	bytes  int
}

// TopicState is the entry of LastValues for one topic: its two latest messages and its message counts.
type TopicState struct {
	// Previous has a zero Seen until the second message.
	Last, Previous Value

	logged, direct count
	window         int64 // index of the current rateWindow
}

// Value is a message as LastValues keeps it. Payload is shorter than Size if it was truncated.
type Value struct {
	Payload   []byte
	Size      int
	Publisher string
	// Properties are in wire format, truncated one byte after MaxShownProperties to show that there were more.
	Properties string
	// Seen is when the message arrived, or when it was published if this node applied it late.
	Seen time.Time
	// Pos and Stamp (cluster time) are 0 for a message that bypassed the Raft log.
	Pos    session.Pos
	Stamp  int64
	Expiry uint32 // see ExpiryInterval
	QoS    byte
	Retain bool
}

// ExpiryInterval returns the Message Expiry Interval that m was published with, in seconds, or 0 for none.
func ExpiryInterval(m *session.Message) uint32 {
	return uint32(max(m.ExpiresAt-m.Stamp, 0) / 1000)
}

// Traffic is a topic's number of messages since LastValues began, and their recent rate per second.
type Traffic struct {
	Messages int64
	Rate     float64
}

// LastValues returns the table of each topic's latest messages, and keeps it alive. If there is none, it starts
// one of at most capacity bytes. wall converts cluster time to wall time, and must not block.
func (b *Broker) LastValues(capacity int, wall func(stamp int64) time.Time) *LastValues {
	for {
		if v := b.lastValues.Load(); v != nil {
			v.lastRequest.Store(int64(time.Since(v.Began)))
			return v
		}
		if v := newLastValues(capacity, wall); b.lastValues.CompareAndSwap(nil, v) {
			b.wg.Go(func() { b.expireLastValues(v) })
			return v
		}
	}
}

func newLastValues(capacity int, wall func(int64) time.Time) *LastValues {
	v := &LastValues{Began: time.Now(), capacity: capacity / valueShards, wallTime: wall, seed: maphash.MakeSeed()}
	for i := range v.shards {
		v.shards[i].topics = map[string]*TopicState{}
	}
	return v
}

// expireLastValues waits until v has not been requested for valuesIdleTimeout, and then discards it.
func (b *Broker) expireLastValues(v *LastValues) {
	tick := time.Tick(valuesIdleTimeout / 12)
	for time.Since(v.Began)-time.Duration(v.lastRequest.Load()) < valuesIdleTimeout {
		select {
		case <-b.ctx.Done():
			return
		case <-tick:
		}
	}
	b.lastValues.CompareAndSwap(v, nil)
}

// recordLastValue adds m to the LastValues table, if there is one. pos is 0 if m bypassed the Raft log.
func (b *Broker) recordLastValue(m *session.Message, pos session.Pos) {
	if v := b.lastValues.Load(); v != nil {
		v.add(m, pos, time.Now())
	}
}

func (v *LastValues) shard(topic string) *lastValuesShard {
	return &v.shards[maphash.String(v.seed, topic)%valueShards]
}

// add stores m as its topic's latest message, or removes the topic if m clears a retained message. It copies
// what it keeps, because m may alias a read buffer or a whole Raft log entry.
func (v *LastValues) add(m *session.Message, pos session.Pos, now time.Time) {
	s := v.shard(m.Topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Retain && len(m.Payload) == 0 {
		s.remove(m.Topic)
		v.cleared.Add(1)
		return
	}
	t := s.topics[m.Topic]
	if t == nil {
		t = new(TopicState)
		s.topics[strings.Clone(m.Topic)] = t
		s.bytes += valueOverhead + len(m.Topic)
	}
	s.bytes -= t.Previous.memoryBytes()
	kept := min(len(m.Payload), maxLongValue)
	if s.bytes+kept > v.capacity/2 {
		kept = min(kept, maxShortValue)
	}
	buffer, publisher := t.Previous.Payload[:0], t.Last.Publisher
	if cap(buffer) < kept || cap(buffer) > 2*kept+64 {
		buffer = make([]byte, 0, kept)
	}
	if publisher != m.Publisher {
		publisher = strings.Clone(m.Publisher)
	}
	published := v.seenTime(m, pos, now)
	t.Previous, t.Last = t.Last, Value{
		Payload: append(buffer, m.Payload[:kept]...), Size: len(m.Payload), Publisher: publisher, Seen: published, Pos: pos, QoS: m.QoS, Retain: m.Retain,
		Properties: string(m.Properties[:min(len(m.Properties), MaxShownProperties+1)]), Expiry: ExpiryInterval(m),
	}
	s.bytes += t.Last.memoryBytes()
	if t.advanceWindow(now.Sub(v.Began)); pos == 0 {
		t.direct.messages++
	} else {
		t.Last.Stamp = m.Stamp
		t.countLogged(published.Sub(v.Began))
	}
	for s.bytes > v.capacity {
		s.evict()
		v.evicted.Store(true)
	}
}

// seenTime returns now, or m's publication time if that is long ago or before the table began.
func (v *LastValues) seenTime(m *session.Message, pos session.Pos, now time.Time) time.Time {
	if pos == 0 || m.Stamp == 0 {
		return now
	}
	// The one second allows for the precision of wallTime, so that a message just after the start is counted.
	if at := v.wallTime(m.Stamp); now.Sub(at) > lateMessageDelay || v.Began.Sub(at) > time.Second {
		return at
	}
	return now
}

// countLogged counts a Raft log message in the rate window of age, the table's age when it was published.
func (t *TopicState) countLogged(age time.Duration) {
	if age < 0 {
		return
	}
	t.logged.messages++
	for i := range min(t.window-int64(age/rateWindow), 2) {
		t.logged.past[i].messages++
	}
}

func (v *Value) memoryBytes() int { return cap(v.Payload) + len(v.Publisher) + len(v.Properties) }

func (s *lastValuesShard) remove(topic string) {
	if t := s.topics[topic]; t != nil {
		s.bytes -= valueOverhead + len(topic) + t.Last.memoryBytes() + t.Previous.memoryBytes()
		delete(s.topics, topic)
	}
}

// evict removes the least recently seen of a few topics, which map iteration picks at random.
func (s *lastValuesShard) evict() {
	var stalest string
	var seen time.Time
	n := 0
	for topic, t := range s.topics {
		if n == 0 || t.Last.Seen.Before(seen) {
			stalest, seen = topic, t.Last.Seen
		}
		if n++; n == evictionSample {
			break
		}
	}
	s.remove(stalest)
}

// advanceWindow rotates the topic's rate counters to the window that contains age, the age of the table.
func (t *TopicState) advanceWindow(age time.Duration) {
	window := int64(age / rateWindow)
	for range min(window-t.window, 2) {
		t.logged.rotate()
		t.direct.rotate()
	}
	t.window = max(t.window, window)
}

// Each calls f for every topic, with its traffic through the Raft log and outside it. f runs under a lock that
// publishers need, so it must be quick, and it must copy the payloads that it keeps.
func (v *LastValues) Each(now time.Time, f func(topic string, t *TopicState, logged, direct Traffic)) {
	age := now.Sub(v.Began)
	// The span is at least a second, or the first message would look like a flood.
	span := max(min(age, rateWindow+age%rateWindow), time.Second).Seconds()
	traffic := func(c *count) Traffic { return Traffic{c.messages, float64(c.recent().messages) / span} }
	for i := range v.shards {
		s := &v.shards[i]
		s.mu.Lock()
		for topic, t := range s.topics {
			t.advanceWindow(age)
			f(topic, t, traffic(&t.logged), traffic(&t.direct))
		}
		s.mu.Unlock()
	}
}

// Latest returns copies of a topic's latest messages, at most two, oldest first.
func (v *LastValues) Latest(topic string) (values []Value) {
	s := v.shard(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.topics[topic]; t != nil {
		for _, value := range []Value{t.Previous, t.Last} {
			if !value.Seen.IsZero() {
				value.Payload = append([]byte{}, value.Payload...)
				values = append(values, value)
			}
		}
	}
	return values
}

// Cleared returns how many messages have cleared a retained message, and so removed their topic from the table.
func (v *LastValues) Cleared() uint64 { return v.cleared.Load() }

// Evicted reports whether a topic was ever removed for lack of capacity.
func (v *LastValues) Evicted() bool { return v.evicted.Load() }
