package connector

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/sessionimport"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// A live migration (mqcluster move) is the bridge named fsm.MoveConnector. It counts messages by topic, and
// its remote broker, the old broker, may be used to verify passwords.

// OldBroker returns a dialer for the old broker of a migration and the version of its connector. The dialer
// is nil unless passwords are to be verified against that broker.
func (m *Manager) OldBroker() (version uint64, dial func(context.Context) (net.Conn, error)) {
	rec := m.Store.Connectors()[fsm.MoveConnector]
	if rec == nil || isPausedByRestore(rec) {
		return 0, nil
	}
	s := m.specOf(rec).MQTT
	if s == nil || !s.Passwords {
		return 0, nil
	}
	return rec.Version, m.oldBrokerDialer(s)
}

// isPausedByRestore reports whether a migration was restored from a backup and is still paused. It may have
// been finished since the backup, so clients' logins must not be passed to the old broker.
func isPausedByRestore(rec *logpb.Connector) bool { return rec.Paused && bridge.IsRestored(rec.Remote) }

// oldBrokerDialer returns a dialer that uses the certificate and proxy of the migration's bridge.
func (m *Manager) oldBrokerDialer(s *spec.MQTT) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		if s.Cert == "" && !strings.Contains(s.Proxy, "@") {
			return bridge.Dial(ctx, s) // No secret is needed, so this also works on a non-voter.
		}
		whole, err := m.specWithSecrets(m.Store.Connectors()[fsm.MoveConnector].GetPut())
		if err != nil {
			return nil, err
		}
		with := *s
		with.Secrets = whole.Login().Secrets
		return bridge.Dial(ctx, &with)
	}
}

func (m *Manager) initMigration() {
	m.flowsRPC = cluster.Serve(m.Cluster, "/v1/flows", m.serveFlows)
	m.flushRPC = cluster.Serve(m.Cluster, "/v1/move/flush", m.serveFlush)
	m.testRPC = cluster.Serve(m.Cluster, "/v1/move/proof", m.serveTest)
	m.importer = sessionimport.New(sessionimport.Deps{Cluster: importCluster{m}, OldBroker: m.importSource, Flush: m.awaitBridgeFlush, Logger: m.Logger})
	m.drainingRPC = cluster.Serve(m.Cluster, "/v1/move/draining", func(context.Context, cluster.None) ([]string, error) {
		return m.importer.Draining(), nil
	})
}

// newMigration returns the migration state for the named connector's bridge, or nil if it is no migration.
func (m *Manager) newMigration(name string) *bridge.Migration {
	if name != fsm.MoveConnector {
		return nil
	}
	return &bridge.Migration{IsStaleWill: m.isStaleWill, Retained: m.retainedMessage, Record: m.topicRecord(), Sync: func(ctx context.Context) error {
		_, err := m.serveFlush(ctx, cluster.None{})
		return err
	}}
}

func (m *Manager) topicRecord() bridge.TopicRecord {
	return bridge.TopicRecord{Store: m.Store, Retain: func(ctx context.Context, topic string, payload []byte) error {
		return m.Cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: payload, Retain: true}}})
	}}
}

// endSessionTimeout limits the wait for an old broker that may already be gone.
const endSessionTimeout = 5 * time.Second

// Remove removes a connector by calling remove. For a migration, it first records the retained topics for
// later migrations, and afterwards ends the bridge's session on the old broker or warns that it could not.
func (m *Manager) Remove(ctx context.Context, rec *logpb.Connector, remove func() (api.Change, error)) (api.Change, error) {
	if rec.Put.Name != fsm.MoveConnector || !m.IsBridge(rec) {
		return remove()
	}
	if err := m.topicRecord().Update(ctx, m.specOf(rec).MQTT.Topics, 0); err != nil {
		return api.Change{}, err
	}
	change, err := remove()
	if err != nil {
		return change, err
	}
	ctx, cancel := context.WithTimeout(ctx, endSessionTimeout)
	defer cancel()
	s, err := m.specWithSecrets(rec.Put)
	if err == nil {
		err = (&bridge.Bridge{Spec: s.MQTT, Cluster: m.clusterName(), ClientID: m.bridgeClientID(s.Name)}).EndSession(ctx)
	}
	if err != nil {
		change.Warn(fault.MoveSessionRemains.New(oneLine(err.Error())))
	}
	return change, nil
}

// localMigration returns the migration if this node runs its bridge, and otherwise nil.
func (m *Manager) localMigration() *bridge.Migration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.runners[fsm.MoveConnector]; r != nil {
		return r.migration
	}
	return nil
}

func (m *Manager) migrationNode() string {
	return m.Store.Holder(fsm.ConnectorClient(fsm.MoveConnector)).Node
}

// TestMigration makes the migration's bridge send test messages to the old broker and wait for their return. If
// they return, it also starts a comparison of the retained messages in the background.
func (m *Manager) TestMigration(ctx context.Context) (api.Proof, error) {
	if m.Store.Connectors()[fsm.MoveConnector] == nil {
		return api.Proof{}, NotFoundError(fsm.MoveConnector)
	}
	return m.testRPC.CallMember(ctx, cmp.Or(m.migrationNode(), m.Cluster.Node()), cluster.None{})
}

func (m *Manager) serveTest(ctx context.Context, _ cluster.None) (p api.Proof, err error) {
	move := m.localMigration()
	if p.Tested, p.Untested, err = move.TestDelivery(ctx); err == nil {
		err = move.StartRetainedCheck()
	}
	if err != nil {
		return p, fault.Errorf(fault.Conflict, "%s", oneLine(err.Error()))
	}
	return p, nil
}

// maxFlowBytes limits the report of per-topic message counts. Further topics are counted under "#".
const maxFlowBytes = 8 << 20

// flowCounter counts the messages that cross the migration's bridge, by topic and direction.
type flowCounter struct {
	mu     sync.Mutex
	since  time.Time
	topics map[string]api.Flow
	bytes  int
}

func (f *flowCounter) count(w spec.Direction, topic string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	topic = auth.Shorten(topic, 256)
	if _, known := f.topics[topic]; !known && f.bytes >= maxFlowBytes {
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

func (m *Manager) serveFlows(context.Context, cluster.None) (api.Flows, error) {
	m.mu.Lock()
	r := m.runners[fsm.MoveConnector]
	m.mu.Unlock()
	if r == nil {
		return api.Flows{}, nil
	}
	r.flows.mu.Lock()
	defer r.flows.mu.Unlock()
	return api.Flows{Since: r.flows.since, Topics: slices.Collect(maps.Values(r.flows.topics)), Retained: r.migration.LastRetainedCheck()}, nil
}

// MigrationStatus reports the progress of the migration whose bridge has the given state, by user and by topic.
func (m *Manager) MigrationStatus(ctx context.Context, state connector.State) (out api.Move, err error) {
	out = api.Move{Bridge: state, Here: []string{}, Away: []string{}, NotSeen: []string{}, Draining: []string{}}
	for _, a := range m.drainingRPC.CallAll(ctx, cluster.None{}) {
		out.Draining = append(out.Draining, a.Out...) // A node that is down has no clients.
	}
	slices.Sort(out.Draining)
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
	if state.Node != "" {
		out.Flows, err = m.flowsRPC.CallMember(ctx, state.Node, cluster.None{})
	}
	slices.SortFunc(out.Topics, func(a, b api.Flow) int { return strings.Compare(a.Topic, b.Topic) })
	return out, err
}
