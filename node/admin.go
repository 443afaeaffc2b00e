package node

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca/est"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/ops"
)

// openAdmin starts the admin server on the Unix socket, the API port and the health port.
func (n *Node) openAdmin(ctx context.Context) (err error) {
	c := n.Config()
	files := currentConnLimits(&c.Limits)
	var apiTLS atomic.Pointer[tls.Config] // set once the API's certificate has been loaded
	listen := func(ctx context.Context, address string) (net.Listener, error) {
		name := "health"
		if address == c.API.Listen {
			name = "api"
		}
		return n.listeners.openRetrying(ctx, name, address, func(ctx context.Context) (net.Listener, error) {
			if name == "api" && apiTLS.Load() == nil {
				t, err := n.tls.openForAPI()
				if err != nil {
					return nil, err
				}
				apiTLS.Store(t)
			}
			return sockets.Listen(ctx, net.ListenConfig{}, "tcp", address)
		}), nil
	}
	n.admin, err = admin.Open(ctx, admin.Config{
		Node: c.Node.ID, Socket: c.Admin.Socket, HealthListen: c.Health.Listen, APIListen: c.API.Listen, ProxyFrom: c.API.ProxyFrom,
		APIConns: files.api, HealthConns: files.health, Memory: n.mem.limit,
	}, admin.Deps{
		Operations: n.operator.Operations, Auditor: n.operator.Changes, Access: n.access, Authenticator: n.access.Dashboard, Listen: listen,
		Logins: n.operator.Logins, LocalLogins: n.operator.Logins.Local, ChangePassword: n.operator.ChangeOwnPassword,
		TenantOperations: n.operator.TenantOperations,
		Enrolment:        est.Handler(est.Deps{Cluster: n.cluster, Store: n.store, Authority: n.authority, Problems: n.problems}),
		TLS: &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			return apiTLS.Load().GetConfigForClient(h)
		}},
		IsMember: func(address string) bool {
			return slices.ContainsFunc(n.store.Members(), func(m *logpb.Member) bool { return m.Address == address })
		},
		Health: n.operator, Stale: n.operator.StaleReason, MemoryFits: n.mem.fits, Gatherer: n.reg, Registerer: n.reg, Logger: n.log,
	})
	if err != nil {
		return err
	}
	n.onClose("admin", n.admin.Close)
	return nil
}

// openOperator creates the service that implements the admin operations. It must run before startMesh,
// because it registers RPC handlers.
func (n *Node) openOperator(ctx context.Context) (err error) {
	d := ops.Deps{
		Config: n.Config, Version: n.deps.Version, Started: n.started, LoginFile: n.dir.Logins(),
		JoinedName: n.record.ClusterName, StoreID: n.record.Store, Generation: n.record.Generation,
		Node: ops.Node{
			Endpoint: n.endpoint.Status,
			Serving:  n.listeners.isAnyOpen, Closed: n.listeners.problems, Admitting: n.admitting.Load, Admit: n.updateAdmission, Awaiting: n.awaitedMembers,
			ConfigProblem: n.reload.drift.describe, CheckRestart: n.checkRestart, RefusedUsers: n.pressure.refusedUsers, Abandoned: n.pressure.abandoned.Load,
			FilesWanted: n.requiredFiles, PlanConfig: n.PlanConfig, ApplyConfig: n.ApplyConfig, GroupDevices: n.groupDevices,
			Refusing: n.pressure.describeRefusals, RefusesAll: n.pressure.refusesAll, Memory: n.mem.usage, Dropped: n.queues.total.Load, Listeners: n.tls.list,
			Rebuild: n.rebuild.restartDiverged, LastRebuild: n.rebuild.status,
			Leave: n.markLeft, Stop: func() { n.stopOnce.Do(func() { close(n.stopAsked) }) },
		},
		Cluster: n.cluster, Consensus: n.consensus, Store: n.store, Broker: n.broker, Forwarder: n.routes, Authority: n.authority,
		Connectors: n.connectors, Auth: n.access, Members: n.members, Identity: n.identity, Disk: n.disk,
		History: n.history, Recorded: n.recorded, ProblemLog: n.problems, Logger: n.log, Registerer: n.reg,
	}
	n.reload.connections = cluster.Serve(n.cluster, "/v1/profiles", n.groupConnections)
	n.takeover.rpc = cluster.ServeOn(n.cluster, mesh.ProtoHandOver, "/v1/handover", n.takeover.handleRequest)
	if n.operator, err = ops.Open(ctx, d); err != nil {
		return err
	}
	n.haltOperator.Store(n.operator)
	n.onClose("operator", n.operator.Close)
	return nil
}
