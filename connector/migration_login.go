package connector

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/sessionimport"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Arrive starts to import the session of a client that logs in during a migration. See broker.Migration.
func (m *Manager) Arrive(a broker.Arrival) func(*fsm.Claimed) bool { return m.importer.Arrive(a) }

// importSource returns the old broker of the migration, or nil if sessions must not be imported from it.
func (m *Manager) importSource() *sessionimport.OldBroker {
	rec := m.Store.Connectors()[fsm.MoveConnector]
	if rec == nil || isPausedByRestore(rec) {
		return nil
	}
	s := m.specOf(rec).MQTT
	// A broker that identifies the bridge only by its certificate would treat every login as the bridge's.
	if s == nil || s.LeaveSessions || s.Cert != "" && s.User == "" {
		return nil
	}
	return &sessionimport.OldBroker{
		Version: rec.Version, BridgeUser: s.User, BridgeClientID: cmp.Or(s.ClientID, m.bridgeClientID(fsm.MoveConnector)),
		MaxMessageSize: m.Broker.Config().MaxPacketSize, Dial: m.oldBrokerDialer(s), IsTestTopic: bridge.IsTestTopic,
	}
}

// awaitBridgeFlush blocks until the Raft log has what the old broker has published so far. It gives up when
// ctx ends or the bridge is down, because isStaleWill catches a will that arrives later.
func (m *Manager) awaitBridgeFlush(ctx context.Context) {
	if node := m.migrationNode(); node != "" {
		if _, err := m.flushRPC.CallMember(ctx, node, cluster.None{}); err != nil {
			m.Logger.Debug("continuing a login without waiting for the bridge", "err", err)
		}
	}
}

// serveFlush blocks until this node has applied what the old broker had queued for the migration's bridge.
func (m *Manager) serveFlush(ctx context.Context, none cluster.None) (cluster.None, error) {
	if err := m.localMigration().Flush(ctx); err != nil {
		return none, err
	}
	// This command changes nothing, and is applied after all earlier proposals of this node.
	return none, m.Cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{}}})
}

// isStaleWill reports whether a retained message from the old broker is the will of a client that is
// connected here and has set that topic itself. Anything else may be a command, and must arrive.
func (m *Manager) isStaleWill(topic string, payload []byte) bool {
	if m.Store.ConnectedWills(topic, payload) == 0 {
		return false
	}
	status := m.retainedMessage(topic)
	if status == nil {
		return false
	}
	s := m.Store.Session(status.Publisher)
	if will := s.GetWill(); s.GetOwner() == "" || !will.GetRetain() || will.Topic != topic || !bytes.Equal(will.Payload, payload) {
		return false
	}
	m.Logger.Info("dropped a last will from the old broker because its client is connected to this cluster", "client", status.Publisher, "topic", topic)
	return true
}

func (m *Manager) retainedMessage(topic string) (found *session.Message) {
	view := m.Store.View()
	err := view.Retained(topic, nil, view.Pos(), func(_ session.Pos, msg *session.Message) bool {
		found = msg
		return false
	})
	if err = errors.Join(err, view.Close()); err != nil {
		m.Logger.Warn("failed to read a retained message", "err", err)
	}
	return found
}

// importCluster adapts a Manager to sessionimport.Cluster, which documents the methods.
type importCluster struct{ *Manager }

func (c importCluster) Session(client string) *logpb.Session { return c.Store.Session(client) }

func (c importCluster) PredatesMigration(s *logpb.Session) bool {
	began := c.Store.Session(fsm.ConnectorClient(fsm.MoveConnector)).GetIncarnation()
	if s == nil || s.Incarnation > began {
		return false
	}
	repeated, err := c.topicRecord().Predates(session.Pos(began))
	if err != nil {
		c.Logger.Warn("failed to read the record of earlier migrations; a queue remains on the old broker", "client", s.Client, "err", err)
	}
	return repeated || err != nil
}

func (c importCluster) Deposit(ctx context.Context, put *logpb.SessionPut) error {
	return c.Cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: put}})
}

func (c importCluster) AwaitForwarded(ctx context.Context) error {
	upTo := c.Store.AppliedIndex()
	var failed error
	err := cluster.Await(ctx, sessionimport.PollInterval, func() bool {
		view := c.Store.View()
		oldest, err := view.Queue(nil, fsm.ConnectorClient(fsm.MoveConnector), 0, 1)
		failed = errors.Join(err, view.Close())
		return failed != nil || len(oldest) == 0 || oldest[0].Pos.Index() > upTo
	})
	return errors.Join(err, failed)
}
