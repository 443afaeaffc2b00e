package node

import (
	"cmp"
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func (n *Node) brokerConfig(c *config.Config) broker.Config {
	l := &c.Limits
	return broker.Config{
		MaxPacketSize: int(l.PacketSize(n.mem.limit)), ReceiveMaximum: l.ReceiveMaximum, MaxInflight: l.MaxInflight,
		MaxSubscriptions: l.MaxSubscriptions, MaxQueuedBytes: int(min(l.ClientBuffer, math.MaxInt)), TopicAliasMaximum: l.TopicAliasMaximum,
		MaxLargePackets:  int(min(n.mem.limit/largePacketDivisor, 1<<40, math.MaxInt)),
		MaxBacklog:       max(int(min(n.mem.limit/backlogDivisor, 1<<40, math.MaxInt)), 2*int(l.MaxPacketSize)),
		MaxSessionExpiry: cmp.Or(uint32(l.PersistentClientExpiration/time.Second), session.Never), MaxKeepAlive: uint16(l.MaxKeepAlive / time.Second),
		RetainedRate: l.RetainedRate, MessageRate: l.MessageRate, ByteRate: int(min(l.ByteRate, math.MaxInt)), TopicLevels: l.TopicLevels,
		RevealDenials: c.Auth.RevealDenials, ConnectTimeout: l.ConnectTimeout, NoLeaseTimeout: c.Drain.IsolatedAfter,
		StallTimeout: l.StallTimeout, DrainGrace: uint32(c.Drain.Grace / time.Second), ServerReference: c.Drain.Reference,
		LogConnections: c.Log.Connections,
	}
}

func (n *Node) openBroker(ctx context.Context) (err error) {
	n.broker, err = broker.Open(ctx, n.brokerConfig(n.Config()), broker.Deps{
		Log: brokerLog{n.store, n}, Routes: n.routes, Auth: n.access, History: n.recorded,
		AuthMethods: map[string]broker.AuthMethod{mechanism.SCRAM: n.access.ScramMethod()}, Problems: n.problems, OnViolation: n.access.RecordOffence, DescribeUser: n.access.DescribeOrigin,
		Logger: n.log, Registerer: n.reg, NodeID: n.Config().Node.ID, ClusterTime: n.store.Stamp, DiskLow: n.consensus.IsQuorumDiskLow,
		Migration: migration{n}, EndForTakeover: n.takeover.endRemote, NoMemoryFor: n.pressure.isHeavyUser, RetainedFull: n.retained.full.Load,
		OnUnrecorded:   n.history.CountSkipped,
		DefaultAliases: n.store.DefaultTopicAliases,
		FullQueues:     n.store,
		FormerRights:   n.access.FormerRights,
		Receipts:       n.store.ReceiptFilters,
		SeparateCopies: n.store.SeparateCopies,
		EMQX:           func() bool { return n.store.Limits().EMQX },

		EndpointInterrupted: n.endpoint.InterruptedSince,
		IsLate:              n.consensus.IsLate,
		LacksChange:         n.consensus.LacksChange,

		Tenants: n.store.Tenants, OwnerOf: n.access.OwnerOf, CheckTenantClient: n.store.CheckTenantClient,
		TenantOfName:  func(user string) string { return n.store.Policy().TenantOfName(user) },
		OnTenantQuota: func(tenant, quota string) { n.operator.Tenants.CountRefusals(tenant, quota, 1) },

		Bridge: func(props []codec.UserProperty) ([]codec.UserProperty, func(*session.Message) bool) {
			return n.connectors.AcceptBridge(props)
		},
	})
	if err != nil {
		return err
	}
	n.onClose("broker", n.broker.Close)
	n.mem.setPauseReads(n.broker.PauseReads)
	return nil
}

// migration implements broker.Migration, which takes over sessions from another MQTT broker. It delegates
// to the connectors, which are opened after the broker.
type migration struct{ n *Node }

// InProgress reports whether the connector for a migration from another broker exists.
func (m migration) InProgress() bool { return m.n.store.Connectors()[fsm.MoveConnector] != nil }

// Arrive starts to fetch the session of a client that has logged in from the old broker.
func (m migration) Arrive(a broker.Arrival) func(*fsm.Claimed) bool { return m.n.connectors.Arrive(a) }

func (n *Node) openConnectors(ctx context.Context) (err error) {
	n.connectors, err = connector.Open(ctx, connector.Deps{
		ClusterID: n.record.ClusterID, Generation: n.record.Generation, Cluster: n.cluster, Store: n.store, Broker: n.broker, Sealer: n.authority,
		History: n.recorded, OpenSession: n.openConnectorSession, HasLease: n.hasLease, Logger: n.log, Registerer: n.reg,
	})
	if err != nil {
		return err
	}
	n.onClose("connectors", n.connectors.Close)
	return nil
}

func (n *Node) openConnectorSession(ctx context.Context, name string, version uint64, pacer *ratelimit.Pacer,
	cursor func() session.Pos) (connector.SessionConn, error) {
	conn, err := n.broker.OpenInProcess(ctx, name, version, true, pacer)
	if err != nil {
		return nil, err
	}
	conn.Cursor = cursor
	return conn, nil
}

// brokerLog implements broker.Log: the store serves its reads, and its proposals go to consensus.
type brokerLog struct {
	*fsm.Store
	n *Node
}

// Submit proposes a command to the Raft log, and calls done with the result once this node has applied it.
func (l brokerLog) Submit(item *logpb.Item, done func(fsm.Result)) {
	l.n.consensus.Submit(planted(item, done))
}

// SubmitUnless is like Submit, but fails without proposing once broken is set.
func (l brokerLog) SubmitUnless(broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) {
	item, done = planted(item, done)
	l.n.consensus.SubmitUnless(broken, item, done)
}

// Leased reports whether the node holds its lease, and the split-brain check lets it serve clients.
func (l brokerLog) Leased() bool { return l.n.consensus.HasLease() && l.n.members.CanServe() }
