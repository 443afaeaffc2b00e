package devices

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/listing"
)

const (
	maxTopics         = 200
	maxTopicNameBytes = 64 << 10 // of all listed topics together
	maxValueBytes     = 256
	// maxLastValuesBytes is the size of the topic explorer's table, which this search shares.
	maxLastValuesBytes = 64 << 20
)

// topicSearch finds what a client ID has published. Nothing is stored for this, so it searches the topic
// explorer's three sources by publisher: the nodes' last values, the retained messages and the histories.
type topicSearch struct {
	*Service
	liveRPC *cluster.RPC[string, liveTopics]
	// slots limits the concurrent searches of stored messages.
	slots *semaphore.Weighted
}

// liveTopics is what one node's last values have of a client.
type liveTopics struct {
	Items   []api.DeviceTopic `json:"items"`
	More    bool              `json:"more"`
	Since   time.Time         `json:"since"`
	Evicted bool              `json:"evicted"`
}

// serveTopics registers the search's RPC, so it must be called before the mesh is started.
func (s *Service) serveTopics() *topicSearch {
	search := &topicSearch{Service: s, slots: semaphore.NewWeighted(2)}
	search.liveRPC = cluster.Serve(s.Cluster, "/v1/devices/topics", search.handleLiveTopics)
	return search
}

// DeviceTopics returns the latest known message of a client ID on each of its topics.
func (s *topicSearch) DeviceTopics(ctx context.Context, q api.DeviceTopicsQuery) (out api.DeviceTopics, err error) {
	// The nodes start keeping live values before the store is read, so that every message is in one of the two.
	var found topicSet
	for _, node := range s.liveRPC.CallAllWithin(ctx, listing.NodeTimeout, q.Client) {
		if node.Err != nil {
			out.Unreachable = append(out.Unreachable, node.Node)
			continue
		}
		for _, item := range node.Out.Items {
			found.add(item, 0)
		}
		out.More, out.Evicted = out.More || node.Out.More, out.Evicted || node.Out.Evicted
		if node.Out.Since.After(out.LiveSince) {
			out.LiveSince = node.Out.Since
		}
	}
	if !q.LiveOnly {
		if err := s.searchStored(ctx, q.Client, &found, &out); err != nil {
			return out, err
		}
	}
	out.Items = found.trim()
	out.More = out.More || found.cutoff != ""
	return out, ctx.Err()
}

func (s *topicSearch) handleLiveTopics(_ context.Context, client string) (liveTopics, error) {
	// Like the explorer, this allows a 16th of the node's memory, which is half of the backlog's share.
	values := s.Broker.LastValues(min(maxLastValuesBytes, s.Broker.Config().MaxBacklog/2), s.Store.Wall)
	var found topicSet
	values.Each(time.Now(), func(topic string, t *broker.TopicState, _, _ broker.Traffic) {
		v := &t.Last
		if v.Publisher != client {
			v = &t.Previous
		}
		if v.Publisher == client && client != "" {
			found.add(api.DeviceTopic{Topic: topic, TopicValue: api.TopicValue{Payload: v.Payload, Size: v.Size, At: v.Seen, Source: api.SourceLive}}, 0)
		}
	})
	items := found.trim()
	return liveTopics{Items: items, More: found.cutoff != "", Since: values.Began.UTC(), Evicted: values.Evicted()}, nil
}

// topicSet keeps the latest message of each of the first topics in natural order. The zero value is empty.
type topicSet struct {
	latest map[string]positionedTopic
	cutoff string // the first topic that is known not to fit, if any
}

type positionedTopic struct {
	api.DeviceTopic
	pos session.Pos // of a stored message
}

// isNewerThan prefers a live value to a stored one, because a later stored message would have replaced it.
func (m positionedTopic) isNewerThan(other positionedTopic) bool {
	live := m.Source == api.SourceLive
	switch {
	case live != (other.Source == api.SourceLive):
		return live
	case live:
		return m.At.After(other.At)
	}
	return m.pos > other.pos
}

// add copies what it keeps of m.
func (s *topicSet) add(m api.DeviceTopic, pos session.Pos) {
	if s.cutoff != "" && natural.Compare(m.Topic, s.cutoff) >= 0 {
		return
	}
	if old, known := s.latest[m.Topic]; known && !(positionedTopic{m, pos}).isNewerThan(old) {
		return
	}
	if s.latest == nil {
		s.latest = map[string]positionedTopic{}
	}
	m.Topic, m.At = strings.Clone(m.Topic), m.At.UTC()
	m.Payload = append([]byte{}, m.Payload[:min(len(m.Payload), maxValueBytes)]...)
	if s.latest[m.Topic] = (positionedTopic{m, pos}); len(s.latest) > 2*maxTopics {
		s.trim()
	}
}

// trim discards the topics that do not fit, and returns the others in order.
func (s *topicSet) trim() []api.DeviceTopic {
	kept, size := []api.DeviceTopic{}, 0
	for i, topic := range slices.SortedFunc(maps.Keys(s.latest), natural.Compare) {
		if size += len(topic); i < maxTopics && size <= maxTopicNameBytes {
			kept = append(kept, s.latest[topic].DeviceTopic)
			continue
		}
		if i == len(kept) {
			s.cutoff = topic
		}
		delete(s.latest, topic)
	}
	return kept
}
