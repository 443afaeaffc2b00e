package explore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// maxRecentRecords is how many recorded messages a watch begins with.
	maxRecentRecords  = 10
	recentReadTimeout = 2 * time.Second
)

// message is a live, retained or recorded message, without its topic. It is also sent in RPC responses.
type message struct {
	Payload   []byte      `json:"payload"` // shorter than Size if it was truncated
	Size      int         `json:"size"`
	Publisher string      `json:"publisher,omitempty"`
	At        time.Time   `json:"at"`
	Pos       session.Pos `json:"pos,omitempty"` // 0: direct, or not known
	QoS       byte        `json:"qos"`
	Retain    bool        `json:"retain,omitempty"`
	Source    string      `json:"source"`

	Properties []byte `json:"properties,omitempty"` // in wire form
	Expiry     uint32 `json:"expiry_s,omitempty"`
}

func fromStored(m *session.Message, pos session.Pos, at time.Time, source string) message {
	return message{
		Payload: m.Payload, Size: len(m.Payload), Publisher: m.Publisher, At: at, Pos: pos, QoS: m.QoS, Retain: m.Retain, Source: source,
		Properties: m.Properties, Expiry: broker.ExpiryInterval(m),
	}
}

func decodeRecord(r *fsm.StreamRecord) (message, error) {
	m, err := fsm.DecodeMessage(r.Record)
	if err != nil {
		return message{}, err
	}
	return fromStored(&m.Message, r.Offset.Pos, time.UnixMilli(r.Time), api.SourceHistory), nil
}

// localLiveMessages returns this node's last values of a topic. As in liveTree, a peer gets only direct ones.
func (s *Service) localLiveMessages(ctx context.Context, topic string) (out []message, _ error) {
	own := s.isLocalCall(ctx)
	for _, v := range s.lastValues().Latest(topic) {
		m := message{
			Payload: v.Payload, Size: v.Size, Publisher: v.Publisher, At: v.Seen, Pos: v.Pos, QoS: v.QoS, Retain: v.Retain, Source: api.SourceLive,
			Properties: []byte(v.Properties), Expiry: v.Expiry,
		}
		if v.Pos != 0 {
			m.At = s.deps.Store.Wall(v.Stamp)
		}
		// Cluster time and this node's clock can disagree about the order. The table's order is the true one.
		if n := len(out); n > 0 && m.At.Before(out[n-1].At) {
			m.At = out[n-1].At
		}
		if own || v.Pos == 0 && !isSysTopic(topic) {
			out = append(out, m)
		}
	}
	return out, nil
}

// liveMessages returns the last values of a topic from all nodes.
func (s *Service) liveMessages(ctx context.Context, topic string) []message {
	answers, _ := callNodes(ctx, s.upNodes(), s.latestRPC, topic) // TopicTree reports unreachable nodes
	return slices.Concat(answers...)
}

// retainedMessage returns the retained message of a topic, as a slice of at most one element.
func (s *Service) retainedMessage(topic string) (out []message, err error) {
	view := s.deps.Store.View()
	err = view.Retained(topic, nil, view.Pos(), func(pos session.Pos, m *session.Message) bool {
		out = append(out, fromStored(m, pos, s.deps.Store.Wall(m.Stamp), api.SourceRetained))
		return false
	})
	return out, errors.Join(err, view.Close())
}

// recentRecorded returns the newest messages of a topic in the histories, oldest first.
func (s *Service) recentRecorded(ctx context.Context, topic string) (out []message, err error) {
	q := fsm.StreamQuery{Streams: s.historyStreams(topic), Topic: topic, Limit: maxRecentRecords}
	_, err = readBackward(ctx, s.deps.History, q, recentReadTimeout, func(r *fsm.StreamRecord) (bool, error) {
		m, err := decodeRecord(r)
		out = append(out, m)
		return len(out) < maxRecentRecords, err
	})
	slices.Reverse(out)
	return out, err
}

// mergeMessages sorts messages from several sources, oldest first. Of two copies it keeps the first, with
// the later of their times.
func mergeMessages(copies []message) (all []message) {
	seen := map[session.Pos]int{}
	for _, m := range copies {
		if i, again := seen[m.Pos]; !again || m.Pos == 0 {
			seen[m.Pos], all = len(all), append(all, m)
		} else if m.At.After(all[i].At) {
			all[i].At = m.At
		}
	}
	slices.SortStableFunc(all, func(a, b message) int { return a.At.Compare(b.At) })
	// Messages in the Raft log can share a millisecond, but their positions give their order.
	var places []int
	var logged []message
	for i, m := range all {
		if m.Pos != 0 {
			places, logged = append(places, i), append(logged, m)
		}
	}
	slices.SortFunc(logged, func(a, b message) int { return cmp.Compare(a.Pos, b.Pos) })
	for i, place := range places {
		all[place] = logged[i]
	}
	return all
}

const maxUserProperties = 50

// DecodeProperties decodes the MQTT 5 properties that lie within the first broker.MaxShownProperties bytes
// of their wire form. It returns nil if there are none.
func DecodeProperties(wire []byte) *api.ShownProperties {
	if len(wire) == 0 {
		return nil
	}
	p := &api.ShownProperties{Incomplete: len(wire) > broker.MaxShownProperties}
	wire = wire[:min(len(wire), broker.MaxShownProperties)]
	p.ContentType, p.ResponseTopic, p.CorrelationData = codec.ContentType(wire), codec.ResponseTopic(wire), codec.CorrelationData(wire)
	for name, value := range codec.UserProperties(wire) {
		if len(p.UserProperties) == maxUserProperties {
			p.Incomplete = true
			break
		}
		p.UserProperties = append(p.UserProperties, api.UserProperty{Name: string(name), Value: string(value)})
	}
	return p
}

func propertiesJSONSize(p *api.ShownProperties) int {
	if p == nil {
		return 0
	}
	size := 64 + len(p.ContentType) + len(p.ResponseTopic) + len(p.CorrelationData)*4/3
	for _, u := range p.UserProperties {
		size += 24 + len(u.Name) + len(u.Value)
	}
	return size
}
