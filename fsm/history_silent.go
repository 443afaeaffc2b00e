package fsm

import (
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A history with ExpectEvery keeps a time for each of its topics, from which the leader finds the silent ones. It is
// cluster time, so an outage of the cluster silences no topic. Changing a constant below needs a feature level.
const (
	// MaxWatchedTopics limits the watched topics of all histories together, and MaxWatchedTopicBytes the length of
	// each. Every node has them in memory.
	MaxWatchedTopics     = 100_000
	MaxWatchedTopicBytes = 512
	// A topic's time is rewritten only when it is older than 1/topicTimeDivisor of the interval, so that a busy topic
	// costs few writes. The topic therefore gets that much longer before it counts as silent.
	topicTimeDivisor = 10
)

func topicTimeKey(id StreamID, topic string) []byte {
	return append(streamKeyPrefix(keyTopicTime, id), topic...)
}

func (ht *historyTable) loadTopicTime(k string, stamp uint64) {
	if s := ht.streams.byID[streamIDFromKey([]byte(k))]; s != nil {
		s.setTopicTime(k[8:], int64(stamp))
	}
}

func (s *mutableStream) setTopicTime(topic string, stamp int64) {
	if s.topicTimes == nil {
		s.topicTimes = map[string]int64{}
	}
	s.topicTimes[strings.Clone(topic)] = stamp // The topic may refer to a whole Raft log entry.
}

func (ht *historyTable) storeTopicTime(s *mutableStream, topic string, stamp int64) {
	s.setTopicTime(topic, stamp)
	ht.batch.set(topicTimeKey(s.ID, topic), uint64Value(uint64(stamp)))
}

// watchTopic notes that a topic of h has just had a message.
func (ht *historyTable) watchTopic(h *History, topic string) {
	s := ht.streams.byID[h.Messages]
	switch last, known := s.topicTimes[topic]; {
	case known && ht.now-last <= h.ExpectEvery.Milliseconds()/topicTimeDivisor:
	case known || len(topic) <= MaxWatchedTopicBytes && ht.streams.countWatchedTopics() < MaxWatchedTopics:
		ht.storeTopicTime(s, topic, ht.now)
	default:
		s.UnwatchedTime = ht.wallTime()
		ht.streams.markDirty(s)
	}
}

func (all *streamSet) countWatchedTopics() (n int) {
	for _, s := range all.list {
		n += len(s.topicTimes)
	}
	return n
}

// fitTopicTimes adapts the watched topics of s to a new definition of its history. was is the previous interval.
func (ht *historyTable) fitTopicTimes(s *mutableStream, was time.Duration, put *logpb.HistoryPut) {
	ht.forgetTopics(s, func(topic string) bool {
		return put.ExpectEvery == 0 || !slices.ContainsFunc(put.Filters, func(f string) bool { return topics.Match(f, topic) })
	})
	if put.ExpectEvery < was.Milliseconds() {
		// The times are too coarse for the shorter interval, so each becomes the latest that it can stand for.
		for topic, stamp := range s.topicTimes {
			ht.storeTopicTime(s, topic, min(stamp+was.Milliseconds()/topicTimeDivisor, ht.now))
		}
	}
}

func (ht *historyTable) forgetTopics(s *mutableStream, matches func(topic string) bool) {
	for topic := range s.topicTimes {
		if matches(topic) {
			delete(s.topicTimes, topic)
			ht.batch.del(topicTimeKey(s.ID, topic))
		}
	}
}

func (ht *historyTable) applyHistoryForget(c *logpb.HistoryForget) error {
	s := ht.streams.byID[StreamID(c.Stream)]
	if s == nil {
		return refused(fault.HistoryRemoved)
	}
	ht.forgetTopics(s, func(topic string) bool { return topics.Match(c.Filter, topic) })
	return nil
}

// WatchedTopic is a topic of a history with ExpectEvery.
type WatchedTopic struct {
	Topic string
	// Stamp is the cluster time, in ms, of a message that precedes the last one by a tenth of the interval at most.
	Stamp int64
}

// IsSilent reports whether the topic has certainly had no message for longer than h expects, at a cluster time in ms.
func (h *History) IsSilent(t WatchedTopic, now int64) bool {
	return now-t.Stamp > (h.ExpectEvery + h.ExpectEvery/topicTimeDivisor).Milliseconds()
}

// EachWatchedTopic calls yield for the watched topics of h in byte order, until it returns false. It may block on the
// disk, and does not delay apply.
func (s *Store) EachWatchedTopic(h *History, yield func(WatchedTopic) bool) error {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	prefix := streamKeyPrefix(keyTopicTime, h.Messages)
	return eachInRange(gen.db, prefix, prefixEnd(prefix), func(k, v []byte) (bool, error) {
		stamp, err := parseUint64(v)
		return err == nil && yield(WatchedTopic{string(k[len(prefix):]), int64(stamp)}), err
	})
}
