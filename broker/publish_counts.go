package broker

import (
	"cmp"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

// publishCounts counts what this node's clients publish, by topic and by client. It exists only while
// operators query it.
type publishCounts struct {
	now             func() time.Time
	began           time.Time
	queriedAt       atomic.Int64 // ns since began
	exact           atomic.Bool  // count every message, not one in countSampleRate
	topics, clients windowedCounter
}

// windowedCounter counts messages by name, in total and over the current and the previous countWindow. It
// forgets a name that occurs in neither window.
type windowedCounter struct {
	seed   maphash.Seed
	shards [countShards]countShard
}

// countShard is the part of a windowedCounter for the names with one hash value.
type countShard struct {
	mu     sync.Mutex
	window int64 // number of the current window
	names  map[string]*count
	other  count // for names beyond maxCountedNames
}

// count is the running total of messages and bytes for one topic or client.
type count struct {
	volume
	past [2]volume // the total at the start of the current and the previous window
}

// volume is an amount of published traffic. bytes counts payloads only.
type volume struct{ messages, bytes int64 }

const (
	countShards = 16
	countWindow = 5 * time.Second
	// maxCountedNames is how many topics or clients a windowedCounter tracks individually.
	maxCountedNames = 64_000
	// maxCountedNameBytes is the length to which names are truncated. Usual names are shorter.
	maxCountedNameBytes = 512
	// countIdleTimeout is how long counting continues after the last query.
	countIdleTimeout = time.Minute
	// countSampleRate is how many messages one sample stands for, while only TopPublishers has been called.
	countSampleRate = 16
)

func newPublishCounts(now func() time.Time) *publishCounts {
	n := &publishCounts{now: now, began: now()}
	n.topics.seed, n.clients.seed = maphash.MakeSeed(), maphash.MakeSeed()
	return n
}

// add counts a published message. Unless exact is set, it counts a random sample and scales it up.
func (n *publishCounts) add(client, topic string, size int) {
	v := volume{1, int64(size)}
	if !n.exact.Load() {
		if rand.Uint32()%countSampleRate != 0 {
			return
		}
		v = volume{countSampleRate, countSampleRate * int64(size)}
	}
	window := int64(n.now().Sub(n.began) / countWindow)
	n.topics.add(topic, v, window)
	n.clients.add(client, v, window)
}

func (c *windowedCounter) add(name string, v volume, window int64) {
	name = auth.Shorten(name, maxCountedNameBytes)
	s := &c.shards[maphash.String(c.seed, name)%countShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advanceTo(window)
	to := s.names[name]
	if to == nil {
		if len(s.names) >= maxCountedNames/countShards {
			to = &s.other
		} else {
			to = new(count)
			s.names[strings.Clone(name)] = to // name may be a substring of something large
		}
	}
	to.messages += v.messages
	to.bytes += v.bytes
}

// advanceTo moves the shard to the given time window and forgets idle names. The caller holds mu.
func (s *countShard) advanceTo(window int64) {
	if s.names == nil {
		s.names = map[string]*count{}
	}
	if window <= s.window {
		return
	}
	for range min(window-s.window, 3) { // three rotations remove every name
		for name, c := range s.names {
			if c.rotate() {
				delete(s.names, name)
			}
		}
		s.other.rotate()
	}
	s.window = window
}

// rotate starts a new time window, and reports whether nothing was counted in the last two.
func (c *count) rotate() (idle bool) {
	idle = c.volume == c.past[1]
	c.past = [2]volume{c.volume, c.past[0]}
	return idle
}

// recent returns what was counted in the current and the previous window.
func (c *count) recent() volume {
	return volume{c.messages - c.past[1].messages, c.bytes - c.past[1].bytes}
}

// each calls f for every name, and returns the number of recent messages whose names did not fit.
func (c *windowedCounter) each(window int64, f func(name string, c *count)) (other int64) {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.advanceTo(window)
		other += s.other.recent().messages
		for name, n := range s.names {
			f(name, n)
		}
		s.mu.Unlock()
	}
	return other
}

// TopicRate is the publish rate of one topic level and all topics below it.
type TopicRate struct {
	Level    string  `json:"level"`
	Messages float64 `json:"messages"` // per second, as is Bytes
	Bytes    float64 `json:"bytes"`
	Below    bool    `json:"below"` // some of the traffic is on deeper levels
}

// TopicRates returns the rates at which this node's clients publish to topics under prefix, which is empty or
// ends with a slash. They are summed by the next level, sorted by name and truncated to limit. measured is
// how long counting has run: it starts with the first call of TopicRates or TopPublishers, and stops a minute after
// the last. other is the messages per second of topics that did not fit into the counter.
func (b *Broker) TopicRates(prefix string, limit int) (rates []TopicRate, measured time.Duration, other float64, more bool) {
	n, age := b.ensureCounting()
	n.exact.Store(true)
	sums, other := n.ratesByLevel(prefix, age)
	for level, r := range sums {
		r.Level = level
		rates = append(rates, *r)
	}
	slices.SortFunc(rates, func(a, b TopicRate) int { return cmp.Compare(a.Level, b.Level) })
	if more = len(rates) > limit; more {
		rates = rates[:limit]
	}
	return rates, age, other, more
}

// TopPublishers returns the limit clients and the limit topics with the most messages published on this node, with
// their estimated totals since counting began.
func (b *Broker) TopPublishers(limit int) (clients, topics map[string]int64) {
	n, age := b.ensureCounting()
	return n.clients.top(age, limit), n.topics.top(age, limit)
}

// top returns the limit names with the most messages, and their totals. age is how long counting has run.
func (c *windowedCounter) top(age time.Duration, limit int) map[string]int64 {
	type one struct {
		name     string
		messages int64
	}
	var all []one
	c.each(int64(age/countWindow), func(name string, c *count) { all = append(all, one{name, c.messages}) })
	slices.SortFunc(all, func(a, b one) int { return cmp.Compare(b.messages, a.messages) })
	top := map[string]int64{}
	for _, o := range all[:min(limit, len(all))] {
		top[o.name] = o.messages
	}
	return top
}

// ensureCounting starts counting publishes or renews its idle timeout, and returns the counts and their age.
func (b *Broker) ensureCounting() (*publishCounts, time.Duration) {
	n := b.counts.Load()
	for n == nil {
		if n = newPublishCounts(time.Now); b.counts.CompareAndSwap(nil, n) {
			b.wg.Go(func() { b.stopCountingWhenIdle(n) })
			break
		}
		n = b.counts.Load()
	}
	age := n.now().Sub(n.began)
	n.queriedAt.Store(int64(age))
	return n, age
}

// ratesByLevel returns the recent publish rates under prefix, summed by the next topic level, and the message
// rate of the topics that did not fit into the counter.
func (n *publishCounts) ratesByLevel(prefix string, age time.Duration) (sums map[string]*TopicRate, other float64) {
	window, span := int64(age/countWindow), (age % countWindow).Seconds()
	if window > 0 {
		span += countWindow.Seconds()
	}
	sums = map[string]*TopicRate{}
	if span < 0.1 {
		return sums, 0
	}
	left := n.topics.each(window, func(topic string, c *count) {
		rest, ok := strings.CutPrefix(topic, prefix)
		v := c.recent()
		if !ok || v.messages == 0 {
			return
		}
		level, _, below := strings.Cut(rest, "/")
		r := sums[level]
		if r == nil {
			r = new(TopicRate)
			sums[level] = r
		}
		r.Messages += float64(v.messages) / span
		r.Bytes += float64(v.bytes) / span
		r.Below = r.Below || below
	})
	return sums, float64(left) / span
}

// stopCountingWhenIdle blocks until n has not been queried for countIdleTimeout, and then discards it.
func (b *Broker) stopCountingWhenIdle(n *publishCounts) {
	tick := time.Tick(countIdleTimeout / 6)
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-tick:
		}
		if n.now().Sub(n.began)-time.Duration(n.queriedAt.Load()) > countIdleTimeout {
			b.counts.CompareAndSwap(n, nil)
			return
		}
	}
}
