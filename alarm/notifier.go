package alarm

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/alarm/webhook"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
)

const (
	// deliveryTimeout is how long an event is retried before it is dropped.
	deliveryTimeout = time.Hour
	// maxRetryDelay limits the time between two attempts, even if the server asks for more.
	maxRetryDelay = 5 * time.Minute
)

// WebhookStatus is the status of a node's alarm webhook, as the node reports it to the others.
type WebhookStatus struct {
	Format string      `json:"format,omitempty"` // "": it has none
	Error  string      `json:"error,omitempty"`  // of its last call
	Code   fault.Coded `json:"code,omitzero"`    // of that error
	// RetryAt is when it would retry that call, in ms; 0 once no event waits for the retry.
	RetryAt int64 `json:"retry_at,omitempty"`
	// Busy is true during a pause that the server has asked for.
	Busy bool `json:"busy,omitempty"`
	// Outage is true while the node reports an outage that is not in the Raft log yet. OutageUnsent is true
	// while its webhook has failed to accept that report.
	Outage       bool `json:"outage,omitempty"`
	OutageUnsent bool `json:"outage_unsent,omitempty"`
	// Dashboard is the URL of the node's dashboard, to which any node's chat messages may link. See DashboardConfig.
	Dashboard string `json:"dashboard,omitempty"`
}

// senderRank orders the nodes that could call the webhook, lowest first. One that has just failed goes last.
// It goes first for a later event, because only a successful call ends its alarm_webhook_failed.
func (w WebhookStatus) senderRank() int64 {
	if w.Error != "" {
		return cmp.Or(w.RetryAt, -1)
	}
	return 0
}

// NotifierDeps are what a Notifier needs of its node.
type NotifierDeps struct {
	Node string
	// Config, Options and Records must not block.
	Config  func() webhook.Config
	Options func() *logpb.AlarmOptions
	Records func() fsm.Alarms
	Propose func(context.Context, *logpb.Item) error
	Send    func(context.Context, webhook.Config, []api.AlarmEvent) error
	Log     *slog.Logger
}

// Notifier calls the alarm webhook of one node. While the cluster works, one node sends the recorded events,
// and records in the Raft log which were accepted, so that the next sender continues from there. While the
// Raft log is unavailable, a node reports that outage directly.
type Notifier struct {
	NotifierDeps

	mu       sync.Mutex
	sender   senderState
	outage   outageTracker
	config   webhook.Config // the configuration to which the following fields apply
	failure  string
	code     fault.Coded // of the failure
	failures int
	retryAt  time.Time // zero once no event waits for the retry
	busy     bool      // the server has asked for the pause until retryAt

	// accepted has, by alarm ID, the revisions that the webhook accepted and that are not yet recorded as such
	// in the Raft log. Only Step uses it.
	accepted map[uint64]uint32
}

// senderState says whether this node is the one to send recorded events, according to the latest overview.
type senderState struct {
	cluster   string
	dashboard string // the result of chooseDashboard
	// A node sends recorded events once two overviews in a row have chosen it. By then the previous
	// sender has seen the change too.
	chosen, sends bool
}

// NewNotifier returns a Notifier that does nothing until Step is called.
func NewNotifier(deps NotifierDeps, cluster string) *Notifier {
	return &Notifier{NotifierDeps: deps, sender: senderState{cluster: cluster}, accepted: map[uint64]uint32{}}
}

// Status returns the status of this node's webhook. It does not block.
func (n *Notifier) Status() WebhookStatus {
	c := n.Config()
	n.mu.Lock()
	defer n.mu.Unlock()
	w := WebhookStatus{Outage: n.outage.record != nil}
	if c.IsSet() {
		w.Format, w.Error = c.Format, c.Unusable
	}
	if c != n.config {
		return w
	}
	if w.Error, w.Code = n.failure, n.code; !n.retryAt.IsZero() {
		w.RetryAt, w.Busy, w.OutageUnsent = n.retryAt.UnixMilli(), n.busy && time.Now().Before(n.retryAt), w.Outage && !n.outage.sent
	}
	return w
}

// Observe decides from an overview whether there is an outage, and whether this node is the sender. hooks is
// in the order of o.Nodes. stalled is true if this node leads but could not record a change.
func (n *Notifier) Observe(o *api.Overview, hooks []WebhookStatus, stalled bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.outage.observe(o, hooks, stalled)
	chosen := n.outage.logWorks && chooseSender(o, hooks) == n.Node
	n.sender = senderState{cluster: o.ClusterName, dashboard: chooseDashboard(o, hooks), chosen: chosen, sends: chosen && n.sender.chosen}
}

// chooseSender picks the node that calls the webhook, among those with a webhook and a lease: by senderRank,
// then the leader, then the first. It returns "" while the server has asked any of them to pause.
func chooseSender(o *api.Overview, hooks []WebhookStatus) (node string) {
	var first int64
	for i, r := range o.Nodes {
		switch rank := hooks[i].senderRank(); {
		case hooks[i].Format == "" || r.Lease <= 0:
		case hooks[i].Busy:
			return ""
		case node == "", rank < first, rank == first && r.Node == o.Leader:
			node, first = r.Node, rank
		}
	}
	return node
}

// Step sends pending events in at most one webhook call, which keeps a node below the rate limits of chat
// services. It must run on its own goroutine: a frozen disk can block the one that calls Observe.
func (n *Notifier) Step(ctx context.Context) {
	if !n.handleOutage(ctx) {
		n.sendRecorded(ctx)
	}
}

// sendRecorded sends the pending events of the recorded alarms to the webhook, if this node is the sender.
func (n *Notifier) sendRecorded(ctx context.Context) {
	n.mu.Lock()
	v := n.sender
	n.mu.Unlock()
	n.proposeAccepted(ctx)
	if !n.canCall() {
		return
	}
	if len(n.pendingEvents(v.cluster)) == 0 {
		n.clearRetry()
		return
	}
	if !v.sends {
		return
	}
	// An empty command brings this node's records up to date: another node may have sent the events.
	if n.Propose(ctx, notifiedCommand(nil)) != nil {
		return
	}
	events := n.pendingEvents(v.cluster)
	if len(events) == 0 {
		return
	}
	calls := make([]api.AlarmEvent, len(events))
	for i, e := range events {
		calls[i] = e.AlarmEvent
	}
	fitting := n.withDashboard(n.Config()).Capacity(calls)
	if n.Call(ctx, calls[:fitting]...) != nil {
		return
	}
	for _, e := range events[:fitting] {
		n.accepted[e.id] = e.Revision
	}
	n.proposeAccepted(ctx)
}

// clearRetry cancels a retry that is due, after its events were sent by another node or dropped.
func (n *Notifier) clearRetry() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.outage.logWorks && !time.Now().Before(n.retryAt) {
		n.retryAt = time.Time{}
	}
}

type pendingEvent struct {
	api.AlarmEvent
	id uint64
}

// pendingEvents returns the events for the next call, in the order in which their alarms started.
func (n *Notifier) pendingEvents(cluster string) (events []pendingEvent) {
	for _, rec := range n.Records() {
		done := max(rec.Notified, n.accepted[rec.Id])
		if done >= rec.Revision || !n.shouldSend(rec) {
			continue
		}
		latest := eventOf(cluster, rec)
		if done == 0 && rec.Revision > 1 {
			// The receiver has missed the start, and gets it with the current text.
			start := latest
			start.Event, start.Revision, start.Ended = api.AlarmStarted, 1, time.Time{}
			events = append(events, pendingEvent{start, rec.Id})
		}
		if events = append(events, pendingEvent{latest, rec.Id}); len(events) >= webhook.MaxEvents {
			return events[:webhook.MaxEvents]
		}
	}
	return events
}

// shouldSend reports whether an alarm has the webhook's minimum level and changed within deliveryTimeout.
func (n *Notifier) shouldSend(rec *logpb.Alarm) bool {
	return api.AlarmRank(rec.Level) >= api.AlarmRank(n.Config().MinLevel) && time.Since(moment.FromMillis(rec.Changed)) < deliveryTimeout
}

// proposeAccepted records in the Raft log which alarm revisions the webhook has accepted.
func (n *Notifier) proposeAccepted(ctx context.Context) {
	if len(n.accepted) > 0 && n.Propose(ctx, notifiedCommand(n.accepted)) == nil {
		clear(n.accepted)
	}
}

func notifiedCommand(accepted map[uint64]uint32) *logpb.Item {
	c := new(logpb.AlarmNotified)
	for id, revision := range accepted {
		c.Revisions = append(c.Revisions, &logpb.AlarmRevision{Id: id, Revision: revision})
	}
	return &logpb.Item{Kind: &logpb.Item_AlarmNotified{AlarmNotified: c}}
}

// canCall reports whether the node has a webhook and is not waiting to retry.
func (n *Notifier) canCall() bool {
	c := n.Config()
	n.mu.Lock()
	defer n.mu.Unlock()
	return c.IsSet() && (c != n.config || !time.Now().Before(n.retryAt))
}

// withDashboard adds the address of the dashboard to c. It is no part of n.config, because a change of it is no reason to retry.
func (n *Notifier) withDashboard(c webhook.Config) webhook.Config {
	n.mu.Lock()
	defer n.mu.Unlock()
	c.Dashboard = n.sender.dashboard
	return c
}

// Call calls the webhook now, and remembers the result for Status and for the next retry.
func (n *Notifier) Call(ctx context.Context, events ...api.AlarmEvent) error {
	c := n.Config()
	err := n.Send(ctx, n.withDashboard(c), events)
	if err != nil && ctx.Err() != nil {
		return err // the webhook is not to blame
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil || c != n.config {
		n.config, n.failure, n.code, n.failures, n.retryAt = c, "", fault.Coded{}, 0, time.Time{}
	}
	if err == nil {
		return nil
	}
	pause := backoff.Policy{First: PollInterval / 2, Max: maxRetryDelay}.Delay(n.failures)
	busy, asked := errors.AsType[*webhook.BusyError](err)
	if n.busy = asked; asked {
		pause = min(max(pause, busy.For), maxRetryDelay)
	}
	n.sender.chosen, n.sender.sends = false, false // another node may be chosen now
	n.failure, n.code, n.failures, n.retryAt = sanitize(err.Error()), fault.CodedOf(err), n.failures+1, time.Now().Add(pause)
	n.Log.Warn("failed to call the alarm webhook", "err", err)
	return err
}
