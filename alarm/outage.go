package alarm

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// outageDelaySteps is for how many alarm polls the Raft log must be unusable before a node reports that
// directly. It outlasts an election and a proposal that times out.
const outageDelaySteps = 5

// outageTracker detects that the Raft log is unusable, so that no alarm can be recorded. A node reports that
// as one alarm about itself, because it cannot know whether the other nodes have failed or it is cut off from
// them. When the Raft log works again, the node records that alarm, and the leader ends it like any other.
type outageTracker struct {
	logWorks bool
	steps    int       // polls since the Raft log was last seen to work
	since    time.Time // the time of the first of them
	// cause is nil if no overview has completed since the Raft log last worked.
	cause *api.Alarm
	// leftToPeer is true if another node is to report the outage.
	leftToPeer bool

	record *logpb.Alarm // nil until the outage is reported; it has no ID
	sent   bool
}

// observe updates from an overview whether the Raft log works and, if not, why and who is to report it.
func (u *outageTracker) observe(o *api.Overview, hooks []WebhookStatus, stalled bool) {
	u.logWorks = !stalled && o.Leader != "" && anyNodeHasLease(o)
	if u.logWorks {
		u.steps, u.cause, u.leftToPeer = 0, nil, false
		return
	}
	u.cause = new(outageAlarm(o))
	leaderReports := u.cause.Kind == entriesLost && anyNodeHasLease(o)
	u.leftToPeer = o.Removed || leaderReports || !stalled && shouldPeerReport(o, hooks)
}

// shouldPeerReport reports whether another node is to report an outage. Of the nodes that reach each other,
// only one does: the one that already has, or else the first with a webhook, or else the first. If its call
// fails, the next node with a webhook reports too.
func shouldPeerReport(o *api.Overview, hooks []WebhookStatus) bool {
	first, tried := -1, false
	for i, r := range o.Nodes {
		switch {
		case !r.Up:
		case hooks[i].OutageUnsent && !hooks[i].Busy:
			tried = true
		case hooks[i].Outage && r.Node != o.Node:
			return true
		case first < 0, hooks[first].Format == "" && hooks[i].Format != "":
			first = i
		}
	}
	return first >= 0 && (o.Nodes[first].Node != o.Node || tried && hooks[first].Format == "")
}

// outageAlarm returns the alarm that best explains why this node cannot use the Raft log.
func outageAlarm(o *api.Overview) api.Alarm {
	if i := slices.IndexFunc(o.Alarms, func(a api.Alarm) bool { return a.Kind == diskFull && a.Node == o.Node }); i >= 0 {
		return o.Alarms[i]
	}
	if o.Leader != "" {
		return logStalledAlarm(o.Node)
	}
	if i := slices.IndexFunc(o.Alarms, func(a api.Alarm) bool { return a.Kind == entriesLost && (a.Node == o.Node || !anyNodeHasLease(o)) }); i >= 0 {
		return o.Alarms[i]
	}
	var down []string
	for _, r := range o.Nodes {
		if !r.Up {
			down = append(down, r.Node)
		}
	}
	others := say("all other nodes respond")
	if len(down) > 0 {
		others = say("it cannot reach %s", listOf(down))
	}
	return newAlarm(api.AlarmCritical, noLeader, o.Node, "",
		say("Node %s has no leader, so it acknowledges no messages (%s): check the network and the disks, and bring a quorum of voters back online.", o.Node, others))
}

func logStalledAlarm(node string) api.Alarm {
	return newAlarm(api.AlarmCritical, logStalled, node, "",
		say("Node %s cannot write to the Raft log, so it acknowledges no messages: check the disks of the voters and the server log.", node))
}

// tick counts one alarm poll, and returns the alarm of the outage if there is one to report.
func (u *outageTracker) tick(node string, now time.Time, options *logpb.AlarmOptions) *logpb.Alarm {
	if u.steps++; u.steps == 1 {
		u.since = now
	}
	if u.steps < outageDelaySteps {
		return u.record
	}
	u.logWorks = false
	if u.record == nil && !u.leftToPeer {
		a := logStalledAlarm(node)
		if u.cause != nil {
			a = *u.cause
		}
		if a.Since = u.since; !isSilenced(&a, options, now) {
			u.record, u.sent = toRecord(&a, now), false
		}
	}
	return u.record
}

// handleOutage sends an outage directly to the webhook, or records one that is over. It returns true if
// recorded events must wait, because the outage takes this step's webhook call.
func (n *Notifier) handleOutage(ctx context.Context) bool {
	n.mu.Lock()
	was := n.outage.record
	rec := n.outage.tick(n.Node, time.Now(), n.Options())
	working, sent, cluster := n.outage.logWorks, n.outage.sent, n.sender.cluster
	if rec != was {
		n.retryAt = time.Time{} // it is too urgent to wait for the retry of an earlier event
	}
	n.mu.Unlock()
	switch {
	case rec == nil:
		return false
	case working:
		n.recordOutage(ctx, cluster, rec, sent)
		return false
	case n.Records().Active()[rec.Key].GetNotified() > 0: // the webhook has not received the end of the previous one
		n.setOutage(rec, true)
	case !sent && n.shouldSend(rec):
		n.setOutage(rec, n.callDirectly(ctx, cluster, rec))
	}
	return true
}

// callDirectly sends an alarm that is not in the Raft log to the webhook, unless a retry delay is running.
func (n *Notifier) callDirectly(ctx context.Context, cluster string, rec *logpb.Alarm) (accepted bool) {
	e := eventOf(cluster, rec)
	e.Direct = true
	return n.canCall() && n.Call(ctx, e) == nil
}

// recordOutage proposes the alarm of a past outage. If another alarm takes its ID, the next step tries again.
func (n *Notifier) recordOutage(ctx context.Context, cluster string, rec *logpb.Alarm, sent bool) {
	recorded := func() bool {
		return slices.ContainsFunc(n.Records(), func(other *logpb.Alarm) bool {
			return other.Key == rec.Key && (other.Ended == 0 || other.Since == rec.Since)
		})
	}
	if !recorded() {
		start := proto.CloneOf(rec)
		if start.Id, start.Changed = n.Records().NextID(), time.Now().UnixMilli(); sent {
			start.Notified = start.Revision
		}
		if err := n.Propose(ctx, PutCommand(cluster, start)); err != nil {
			n.Log.Debug("failed to record an outage; retrying", "err", err)
		}
	}
	if recorded() {
		n.setOutage(nil, false)
	}
}

const (
	// haltCallTimeout limits how long a node that has to exit waits for the webhook.
	haltCallTimeout = 2 * time.Second
	// minUptimeForHaltCall keeps a node that fails at every start from calling the webhook each time.
	minUptimeForHaltCall = 30 * time.Second
)

// ReportHalt reports to the webhook that the process is about to exit, as it does when its disk fails. It blocks
// for haltCallTimeout at most. That alarm never ends, because it cannot be stored.
func (n *Notifier) ReportHalt(ctx context.Context, cause error, uptime time.Duration) {
	a := newAlarm(api.AlarmCritical, "node_halted", n.Node, "", say("Node %s is stopping because it cannot continue safely: %s.", n.Node, verbatim(cause.Error())))
	if !n.Config().IsSet() || uptime < minUptimeForHaltCall || isSilenced(&a, n.Options(), time.Now()) {
		return
	}
	n.mu.Lock()
	e := eventOf(n.sender.cluster, toRecord(&a, time.Now()))
	n.mu.Unlock()
	e.Direct = true
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), haltCallTimeout)
	defer cancel()
	// The URL's file may be on the disk that hangs.
	go func() {
		defer cancel()
		_ = n.Call(ctx, e) // which logs a failure
	}()
	<-ctx.Done()
}

func (n *Notifier) setOutage(rec *logpb.Alarm, sent bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.outage.record, n.outage.sent = rec, sent
}
