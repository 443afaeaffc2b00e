package connector

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/kafka"
	"github.com/mqcluster/mqcluster/connector/postgres"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/connector/webhook"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The retry delay doubles from minRetryDelay to maxRetryDelay. A busy target may ask for a longer one.
const (
	minRetryDelay     = 250 * time.Millisecond
	maxRetryDelay     = 30 * time.Second
	maxRequestedDelay = 10 * time.Minute
	openTimeout       = 20 * time.Second
	stopTimeout       = 5 * time.Second
)

// runner runs one version of a connector for as long as this node can claim its session.
type runner struct {
	m       *Manager
	name    string
	version uint64
	client  string // the client ID of its session
	cancel  context.CancelFunc
	// stopping is cancelled when the connector is paused. It then has stopTimeout to finish its write.
	stopping  context.Context //nolint:containedctx // it ends with the runner
	stop      context.CancelFunc
	status    runStatus
	flows     flowCounter       // used only for a migration
	migration *bridge.Migration // nil for other connectors
	pacer     *ratelimit.Pacer  // nil without a rate

	bridge      *bridge.Bridge // nil for a sink
	transformer *transformer   // nil without a mapping
	local       SessionConn    // the current connection to the session
	startSingle bool           // passes sink.Feed.StartSingle to the next feed
	failures    int
	retryAt     time.Time

	ambiguousFailures int // passes sink.Feed.Failures to the next feed
}

// link is an open connection to a sink's target or a bridge's remote broker. Run transfers messages between
// it and the connector's session until either fails, and closes both.
type link interface {
	Run(bridge.SessionConn) error
}

func (r *runner) storedConnector() *logpb.Connector { return r.m.Store.Connectors()[r.name] }

// run delivers until the runner is stopped or loses the session. It claims the session again after each
// failure of the target, so that the broker resends the unacknowledged messages.
func (r *runner) run(ctx context.Context) {
	isSink := r.m.specOf(r.storedConnector()).MQTT == nil
	sessionPacer := r.pacer
	if isSink {
		sessionPacer = nil // A webhook's rate counts requests, not messages.
	}
	for r.stopping.Err() == nil {
		local, err := r.m.OpenSession(ctx, r.name, r.version, sessionPacer, r.Cursor)
		if err != nil {
			r.status.log.Debug("leaving a connector to another node", "err", err)
			return
		}
		r.local = local
		r.status.setClaimed(r.m.Cluster.Node())
		l := r.connectWithRetry(local.Context())
		if l == nil || !r.m.HasLease() { // The node may have been suspended, and have lost the session.
			_ = local.Close()
		}
		if l == nil {
			return
		}
		began, before := time.Now(), r.status.completedCount()
		err = l.Run(local)
		if local.ClosedByBroker() || r.stopping.Err() != nil {
			return
		}
		if errors.Is(err, bridge.ErrResend) {
			continue
		}
		if r.status.completedCount() > before || time.Since(began) > 2*time.Minute || errors.Is(err, bridge.ErrSuspect) {
			r.failures = 0
		} else if !isSink {
			r.failures = min(r.failures, 3) // The broker is up and the link is poor: wait at most 2 s.
		}
		r.scheduleRetry(err)
	}
}

// stopGracefully stops the runner of a paused connector, after up to stopTimeout for messages in flight.
func (r *runner) stopGracefully() {
	if r.stopping.Err() != nil {
		return
	}
	r.stop()
	time.AfterFunc(stopTimeout, r.cancel)
}

// connectWithRetry connects to the target with backoff. It returns nil if ctx ends or the runner stops first.
func (r *runner) connectWithRetry(ctx context.Context) link {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.stopping, cancel)()
	for backoff.Sleep(ctx, time.Until(r.retryAt)) {
		l, err := r.connectTarget(ctx)
		if err == nil {
			return l
		}
		if ctx.Err() == nil {
			r.scheduleRetry(err)
		}
	}
	return nil
}

func (r *runner) scheduleRetry(err error) {
	wait := backoff.Policy{First: minRetryDelay, Max: maxRetryDelay}.Delay(r.failures)
	r.failures++
	if busy, is := errors.AsType[*sink.BusyError](err); is {
		wait = max(wait, min(busy.RetryAfter, maxRequestedDelay))
	}
	r.retryAt = time.Now().Add(wait)
	r.status.setFailed(err, r.retryAt)
}

func (r *runner) connectTarget(ctx context.Context) (link, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if !r.m.HasLease() {
		return nil, broker.ErrUnavailable
	}
	s, err := r.m.specWithSecrets(r.storedConnector().GetPut())
	if err != nil {
		return nil, err
	}
	if s.MQTT != nil {
		if r.bridge == nil {
			r.bridge = r.newBridge(s)
		}
		return r.bridge.Connect(ctx)
	}
	target, err := r.m.openSink(ctx, s, r.pacer)
	hook, isHook := target.(*webhook.Hook)
	if err == nil {
		if table, is := target.(*postgres.Table); is {
			table.OnRepaired = r.status.countUnreadable
		}
		target, err = r.withMapping(s, target)
	}
	if err != nil {
		return nil, err
	}
	r.reportConnected(nil)
	l := r.newSinkLink(target, isHook && s.Webhook.Parallel <= 1)
	if isHook {
		hook.OnBisect = l.ReportBisection
	}
	return l, nil
}

// reportConnected updates the status after a login at the target. problem is a partial failure, or nil.
func (r *runner) reportConnected(problem error) {
	waiting, err := r.m.Store.Backlogs([]string{fsm.ConnectorClient(r.name)})
	r.status.setConnected(problem, err == nil && waiting[0].Messages == 0)
}

func (r *runner) newBridge(s *spec.Spec) *bridge.Bridge {
	return &bridge.Bridge{
		Spec: s.MQTT, Cluster: r.m.clusterName(), Name: s.Name,
		ClientID: r.m.bridgeClientID(s.Name), Pacer: r.pacer, InflightBytes: r.m.memoryShare,
		Reject: r.rejectForBridge, OnRejecting: r.status.setRejecting, PreviousRules: previousRules(r.storedConnector()),
		OnForwarded: r.countForwarded, OnReady: r.reportConnected, Migration: r.migration, Stop: r.stopping.Done(),
		Store: r.m.Store, History: r.reuseRetainedHistory(s.MQTT), DefinedAt: session.Pos(r.version), OnSessionLost: r.status.recordSessionLost,
		OnFiltered: r.status.countFiltered,
		SaveFiltered: func(ctx context.Context, positions []uint64) error {
			return r.proposeSettlement(ctx, &logpb.Settlement{Filtered: positions})
		},
		RemoteState: func() *logpb.Remote { return r.storedConnector().GetRemote() },
		SaveRemoteState: func(ctx context.Context, remote *logpb.Remote) error {
			return r.proposeNote(ctx, &logpb.ConnectorNote{Remote: remote})
		},
	}
}

// IsBridge reports whether a connector is a bridge and not a sink.
func (m *Manager) IsBridge(rec *logpb.Connector) bool { return m.specOf(rec).MQTT != nil }

func (r *runner) reuseRetainedHistory(s *spec.MQTT) *bridge.RetainedHistory {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if r.storedConnector().GetRemote() == nil { // The connector is new, even if its name was used before.
		delete(r.m.histories, r.name)
	}
	r.m.histories[r.name] = r.m.histories[r.name].ReuseFor(s)
	return r.m.histories[r.name]
}

// bridgeClientID returns the default client ID of the named bridge on its remote broker.
func (m *Manager) bridgeClientID(name string) string {
	return fmt.Sprintf("mqcluster-%s-%08x", name, uint32(xxhash.Sum64String(m.ClusterID)))
}

func (r *runner) countForwarded(w spec.Direction, topic string) {
	if r.status.countForwarded(w); r.name == fsm.MoveConnector {
		r.flows.count(w, topic)
	}
}

func (r *runner) proposeNote(ctx context.Context, n *logpb.ConnectorNote) error {
	n.Name, n.Version = r.name, r.version
	return r.m.Cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: n}})
}

func (m *Manager) openSink(ctx context.Context, s *spec.Spec, pacer *ratelimit.Pacer) (sink.Target, error) {
	switch {
	case s.Postgres != nil:
		return postgres.Open(ctx, s, postgres.Origin{LogID: m.logID, Connector: s.Name})
	case s.Kafka != nil:
		return kafka.Open(ctx, s.Kafka, m.logID)
	case s.Webhook != nil:
		h, err := webhook.Open(ctx, s, m.logID)
		if err == nil {
			h.Pacer = pacer
		}
		return h, err
	}
	return nil, errors.New("this version does not support the connector's kind: upgrade the node")
}

// dryRunTarget runs the dry run for the kind of connector that s defines. See sink.DryRunResult.
func (m *Manager) dryRunTarget(ctx context.Context, s *spec.Spec, samples []sink.Message, send bool) (t sink.DryRunResult, err error) {
	// All samples have the same position, so a unique log ID keeps receivers from dropping one as a duplicate.
	ownSource := time.Now().UnixMicro()
	switch {
	case s.MQTT != nil:
		b := &bridge.Bridge{Spec: s.MQTT, Cluster: m.clusterName(), ClientID: m.bridgeClientID(s.Name), Migration: m.newMigration(s.Name)}
		t.Findings, err = b.DryRun(ctx)
	case s.Postgres != nil:
		return postgres.DryRun(ctx, s, m.logID, samples)
	case s.Kafka != nil:
		return kafka.DryRun(ctx, s.Kafka, ownSource, samples, send)
	default:
		return webhook.DryRun(ctx, s, ownSource, samples, send)
	}
	return t, err
}
