package explore

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	// maxWatchPayload is how many bytes of a payload a watch sends. Its broker trace buffers 50 such payloads.
	maxWatchPayload = 64 << 10
	maxWatchers     = 16
	// An event omits its older messages beyond maxEventBytes. The next event is delayed so that a watch sends
	// at most about maxWatchRate bytes per second.
	maxEventBytes = 128 << 10
	maxWatchRate  = 64 << 10
	// maxPublisherBytes truncates the client ID, which each message repeats.
	maxPublisherBytes = 1 << 10
)

// watcher is the state of one WatchTopic request.
type watcher struct {
	*Service
	topic string
	// birthTopic is set for Sparkplug B topics. birth defines the aliases of new messages.
	birthTopic string
	birth      *birth
}

// WatchTopic calls yield with a topic's recent messages and then its new ones, decoded, until ctx ends.
func (s *Service) WatchTopic(ctx context.Context, q api.WatchTopicQuery, yield func(api.TopicEvent) error) error {
	if err := checkTopic(q.Topic); err != nil {
		return err
	}
	if !s.watchSlots.TryAcquire(1) {
		return fault.Errorf(fault.TooMany, "this node is already watching %d topics: close a topic in another tab, or use another node", maxWatchers)
	}
	defer s.watchSlots.Release(1)
	w, filter := &watcher{Service: s, topic: q.Topic}, q.Topic
	if birthTopic, device, ok := sparkplug.DeviceTopics(q.Topic); ok {
		w.birthTopic, filter = birthTopic, device // one trace keeps births and data in order
	}
	// The trace begins before the first event is built, so that no message falls between them.
	trace := s.deps.Broker.Trace(broker.TraceOptions{Filter: filter, Payload: maxWatchPayload})
	defer trace.Close()
	select {
	case <-s.deps.RoutesSynced():
	case <-ctx.Done():
		return nil
	}
	event, latest, err := w.firstEvent(ctx)
	if err == nil {
		err = yield(event)
	}
	// Messages that the trace has buffered by now may also be in the first event.
	noWait, cancel := context.WithCancel(ctx)
	cancel()
	steps, missed := trace.Read(noWait)
	if i := w.lastIndexOf(steps, latest); i >= 0 {
		steps, missed = steps[i+1:], 0
	}
	for ; err == nil && ctx.Err() == nil; steps, missed = trace.Read(ctx) {
		err = w.sendEvent(ctx, steps, missed, yield)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// lastIndexOf returns the index of the last step that has the same content as m, or -1.
func (w *watcher) lastIndexOf(steps []broker.Step, m *message) int {
	for i, step := range slices.Backward(steps) {
		if m != nil && step.Topic == w.topic && step.Publisher == m.Publisher && step.Size == m.Size &&
			(bytes.HasPrefix(step.Payload, m.Payload) || bytes.HasPrefix(m.Payload, step.Payload)) {
			return i
		}
	}
	return -1
}

// firstEvent returns the topic's retained, recorded and live messages as one event, and the latest or nil.
func (w *watcher) firstEvent(ctx context.Context) (event api.TopicEvent, latest *message, err error) {
	var recorded []message
	if found := w.deps.Store.Catalogue().Overlapping(w.topic); len(found) > 0 {
		event.History = found[0].Name
	}
	if api.MayReadRecorded(ctx) {
		if recorded, err = w.recentRecorded(ctx, w.topic); err != nil {
			return event, nil, err
		}
	}
	retained, err := w.retainedMessage(w.topic)
	if err != nil {
		return event, nil, err
	}
	all := mergeMessages(slices.Concat(retained, recorded, w.liveMessages(ctx, w.topic)))
	decoded, err := w.decodeEarlier(ctx, slices.Concat(retained, all))
	if err != nil {
		return event, nil, err
	}
	if len(retained) > 0 {
		event.Retained = &decoded[0]
	}
	if len(all) > 0 {
		latest = &all[len(all)-1]
	}
	event.First = true
	event.Messages, _ = newestThatFit(decoded[len(retained):])
	return event, latest, nil
}

// decodeEarlier decodes each message with the Sparkplug birth before it, and sets w.birth to the latest birth.
func (w *watcher) decodeEarlier(ctx context.Context, old []message) (out []api.TopicMessage, err error) {
	before := func(*message) (*birth, error) { return nil, nil }
	if w.birthTopic != "" && w.birthTopic != w.topic {
		known, err := w.newBirthFinder(ctx, w.birthTopic)
		if err != nil {
			return nil, err
		}
		before = known.lastBefore
	}
	for i := range old {
		if w.birth, err = before(&old[i]); err != nil {
			return nil, err
		}
		out = append(out, w.decode(&old[i]))
	}
	w.birth, err = before(&message{At: time.UnixMilli(maxJSONMillis)})
	return out, err
}

// sendEvent yields the messages of steps as one event, and then pauses in proportion to its size.
func (w *watcher) sendEvent(ctx context.Context, steps []broker.Step, missed int, yield func(api.TopicEvent) error) error {
	var all []api.TopicMessage
	lookUp := missed > 0 // the missed messages may include a birth
	for _, step := range steps {
		m := message{
			Payload: step.Payload, Size: step.Size, Publisher: step.Publisher, At: w.deps.Store.Wall(step.At.UnixMilli()),
			QoS: step.QoS, Retain: step.Retain, Source: api.SourceLive, Properties: step.Properties, Expiry: step.Expiry,
		}
		switch step.Topic {
		case w.topic:
			if lookUp {
				if _, err := w.decodeEarlier(ctx, nil); err != nil {
					return err
				}
			}
			all, lookUp = append(all, w.decode(&m)), false
		case w.birthTopic:
			w.birth, lookUp = &birth{message: m}, len(m.Payload) < m.Size
		}
	}
	if lookUp {
		if _, err := w.decodeEarlier(ctx, nil); err != nil {
			return err
		}
	}
	kept, size := newestThatFit(all)
	if missed += len(all) - len(kept); len(kept)+missed == 0 {
		return nil
	}
	if err := yield(api.TopicEvent{Messages: kept, Missed: missed}); err != nil {
		return err
	}
	backoff.Sleep(ctx, time.Duration(size)*time.Second/maxWatchRate)
	return nil
}

func (w *watcher) decode(m *message) api.TopicMessage {
	out := api.TopicMessage{
		TopicValue: api.TopicValue{Payload: m.Payload[:min(len(m.Payload), maxWatchPayload)], Size: m.Size, At: m.At.UTC(), Source: m.Source},
		QoS:        int(m.QoS), Retain: m.Retain, Publisher: auth.Shorten(m.Publisher, maxPublisherBytes),
		Expiry: m.Expiry, Properties: DecodeProperties(m.Properties),
	}
	switch {
	case m.Size == 0:
	case w.birthTopic != "":
		out.Sparkplug, out.Fields = decodeSparkplug(w.topic, m, w.birth)
	case len(m.Payload) == m.Size && m.Size <= maxParsedPayload:
		out.Fields = numericFields(m.Payload)
	}
	return out
}

// newestThatFit returns the last messages that fit into an event, and their approximate size in JSON. It
// keeps at least two, so that they can be compared.
func newestThatFit(all []api.TopicMessage) (kept []api.TopicMessage, size int) {
	from := len(all)
	for ; from > 0 && (size < maxEventBytes || len(all)-from < 2); from-- {
		m := &all[from-1]
		size += 128 + len(m.Payload)*4/3 + len(m.Publisher) + propertiesJSONSize(m.Properties)
		for _, f := range m.Fields {
			size += 32 + len(f.Name)
		}
		if m.Sparkplug != nil {
			for _, metric := range m.Sparkplug.Metrics {
				size += metricOverhead + len(metric.Name) + len(metric.Value)
			}
		}
	}
	return append([]api.TopicMessage{}, all[from:]...), size
}
