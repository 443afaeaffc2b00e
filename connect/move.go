package connect

import (
	"context"
	"crypto/tls"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/admin/origin"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/fsm"
)

// A move is the bridge that is named fsm.MoveConnector. It counts its topics, and its broker may be
// asked for passwords.

// OldBroker is an access.OldBroker.
func (m *Manager) OldBroker() (version uint64, url string, settings func() (*tls.Config, error)) {
	rec := m.Store.Connectors()[fsm.MoveConnector]
	if rec == nil {
		return 0, "", nil
	}
	s := m.specOf(rec).MQTT
	if s == nil || !s.Passwords {
		return 0, "", nil
	}
	return rec.Version, s.Address, func() (*tls.Config, error) {
		if s.Cert == "" {
			return s.TLS()
		}
		whole, err := m.unsealed(m.Store.Connectors()[fsm.MoveConnector].GetPut())
		if err != nil {
			return nil, err
		}
		return whole.Login().TLS()
	}
}

// flowBytes bounds the topics that are counted one by one, as the report has them.
const flowBytes = 8 << 20

type flows struct {
	mu     sync.Mutex
	since  time.Time
	topics map[string]origin.Flow
	bytes  int
}

func (f *flows) count(w spec.Way, topic string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	topic = auth.Shorten(topic, 256)
	if _, known := f.topics[topic]; !known && f.bytes >= flowBytes {
		topic = "#"
	} else if !known {
		f.bytes += len(topic) + 128
	}
	one := f.topics[topic]
	if one.Topic, one.Moved = topic, w == spec.Out; one.Moved {
		one.New++
	} else {
		one.Old, one.LastOld = one.Old+1, time.Now()
	}
	f.topics[topic] = one
}

func (m *Manager) tellFlows(context.Context, cluster.None) (origin.Flows, error) {
	m.mu.Lock()
	r := m.runners[fsm.MoveConnector]
	m.mu.Unlock()
	if r == nil {
		return origin.Flows{}, nil
	}
	r.flows.mu.Lock()
	defer r.flows.mu.Unlock()
	return origin.Flows{Since: r.flows.since, Topics: slices.Collect(maps.Values(r.flows.topics))}, nil
}

// Move says how far the move is whose bridge this is.
func (m *Manager) Move(ctx context.Context, bridge connector.State) (out origin.Move, err error) {
	out = origin.Move{Bridge: bridge, Here: []string{}, Away: []string{}, NotSeen: []string{}}
	connected := map[string]bool{}
	m.Store.EachSession(func(s fsm.SessionBrief) bool {
		connected[s.User] = connected[s.User] || s.Node != ""
		return ctx.Err() == nil
	})
	for _, u := range m.Store.Users() {
		switch {
		case connected[u.Name]:
			out.Here = append(out.Here, u.Name)
		case u.MovedAt != 0:
			out.Away = append(out.Away, u.Name)
		default:
			out.NotSeen = append(out.NotSeen, u.Name)
		}
	}
	if bridge.Node != "" {
		out.Flows, err = m.askFlows.Member(ctx, bridge.Node, cluster.None{})
	}
	slices.SortFunc(out.Topics, func(a, b origin.Flow) int { return strings.Compare(a.Topic, b.Topic) })
	return out, err
}
