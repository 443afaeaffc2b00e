package ops

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// drainTracker records whether the node is draining, and in which phase. The zero value is not draining.
type drainTracker struct {
	mu      sync.Mutex
	current *activeDrain // nil if the node is not draining
}

// activeDrain is the state of a drain from its start until it is undone. Several calls of runDrain can share
// it, for example when the node shuts down during an operator's drain.
type activeDrain struct {
	ctx       context.Context //nolint:containedctx // it ends when the drain is undone
	cancel    context.CancelFunc
	runs      sync.WaitGroup
	phase     string    // one of api's Drain phases; guarded by drainTracker.mu
	unreadyAt time.Time // when the node began to report not ready; guarded by drainTracker.mu
}

// begin starts a drain or joins the active one. The caller must call runs.Done on the result.
func (r *drainTracker) begin() *activeDrain {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.beginLocked()
}

// beginIfIdle is like begin, but returns nil if a drain is already active.
func (r *drainTracker) beginIfIdle() *activeDrain {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != nil {
		return nil
	}
	return r.beginLocked()
}

func (r *drainTracker) beginLocked() *activeDrain {
	if r.current == nil {
		r.current = &activeDrain{phase: api.DrainLead}
		r.current.ctx, r.current.cancel = context.WithCancel(context.Background())
	}
	r.current.runs.Add(1)
	return r.current
}

// enterPhase advances a drain to a phase, and returns how long the node has been reporting not ready.
func (r *drainTracker) enterPhase(a *activeDrain, phase string) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.unreadyAt.IsZero() {
		a.unreadyAt = time.Now()
	}
	if phase != api.DrainNotice || a.phase == api.DrainLead {
		a.phase = phase // a run that joins later does not go back to DrainNotice
	}
	return time.Since(a.unreadyAt)
}

// cancelAndWait undoes the active drain, if any, and waits until all its runs have returned.
func (r *drainTracker) cancelAndWait() {
	r.mu.Lock()
	a := r.current
	r.current = nil
	r.mu.Unlock()
	if a != nil {
		a.cancel()
		a.runs.Wait()
	}
}

// phase returns the phase of the active drain, or "" if there is none. It does not block.
func (r *drainTracker) phase() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil {
		return ""
	}
	return r.current.phase
}

// isUnready reports whether a drain requires the node to report not ready. It does not block.
func (r *drainTracker) isUnready() bool {
	phase := r.phase()
	return phase != "" && phase != api.DrainLead
}

// drainOptions controls how a drain disconnects clients. The zero value uses the node's configuration.
type drainOptions struct {
	timeout   time.Duration // for disconnecting the clients; it starts after drain.delay
	rate      int           // clients per second; 0 spreads them over the timeout
	permanent bool          // the node is leaving the cluster
}

// Drain disconnects this node's clients and waits for that or, with r.Off, returns the node to service.
func (op *Operator) Drain(ctx context.Context, r api.DrainRequest) (api.DrainResult, error) {
	before := int(op.Broker.Stats().Connected)
	if r.Off {
		op.undrain()
		leader, _ := op.Cluster.Leader()
		return api.DrainResult{Left: before, Leader: leader, NotReady: op.Ready().Reasons}, nil
	}
	if r.Rate < 0 {
		return api.DrainResult{}, fault.Errorf(fault.Invalid, "the rate is %d: specify the number of clients to disconnect per second", r.Rate)
	}
	var verdict api.StopVerdict
	if r.Stop {
		verdict, _ = op.CheckStop(ctx, api.StopQuery{Node: op.Cluster.Node()}) // It never fails.
	}
	sent := op.drain(ctx, drainOptions{timeout: r.Timeout, rate: r.Rate})
	left := int(op.Broker.Stats().Connected)
	out := api.DrainResult{Sent: sent, Left: left, Warnings: verdict.Warnings}
	out.Leader, _ = op.Cluster.Leader()
	if r.Stop && left == 0 && op.drains.phase() == api.DrainDrained {
		out.Stopped = true
		op.Node.Stop()
	}
	return out, nil
}

// drain transfers leadership, reports the node as not ready, waits for load balancers to notice, and then
// disconnects the clients and returns their number. The node serves and accepts clients during the wait,
// because a balancer that has not noticed would send them back here. undrain or the end of ctx interrupts it.
func (op *Operator) drain(ctx context.Context, d drainOptions) (sent int) {
	return op.runDrain(ctx, op.drains.begin(), d)
}

// runDrain performs the steps of drain for a caller that has already obtained active from the tracker.
func (op *Operator) runDrain(ctx context.Context, active *activeDrain, d drainOptions) (sent int) {
	defer active.runs.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(active.ctx, cancel)()
	op.Members.TryTransferLeadership(ctx)
	if ctx.Err() != nil {
		return 0
	}
	op.Broker.AnnounceDrain(d.permanent)
	delay := op.Config().Drain.Delay
	if len(op.Store.Members()) < 2 || op.Members.IsWitness() {
		delay = 0 // a load balancer has no other node to choose, or does not use this one
	}
	if !backoff.Sleep(ctx, delay-op.drains.enterPhase(active, api.DrainNotice)) {
		return 0
	}
	before := int(op.Broker.Stats().Connected)
	if d.timeout <= 0 {
		d.timeout = op.Config().Drain.Timeout
	}
	if d.rate > 0 {
		d.timeout += time.Duration(before) * time.Second / time.Duration(d.rate)
	}
	op.drains.enterPhase(active, api.DrainSend)
	ctx, stop := context.WithTimeout(ctx, d.timeout)
	defer stop()
	if err := op.Broker.Drain(ctx, d.rate); err != nil {
		op.Logger.Warn("some clients were not disconnected", "err", err)
	}
	op.drains.enterPhase(active, api.DrainDrained)
	return max(0, before-int(op.Broker.Stats().Connected))
}

// DrainForShutdown drains the node with the configured delay and timeout, and blocks until that is done.
func (op *Operator) DrainForShutdown() { op.drain(context.Background(), drainOptions{}) }

// Draining reports whether the node is draining or has been drained.
func (op *Operator) Draining() bool { return op.drains.phase() != "" }

// undrain cancels any drain, waits for it to stop, and returns the node to service.
func (op *Operator) undrain() {
	op.drains.cancelAndWait()
	op.Broker.Undrain()
	op.Node.Admit() // so that the node is ready as soon as this returns
}

// drainRequest is the RPC request that makes a node drain or, with Off, return to service.
type drainRequest struct {
	Off     bool `json:"off,omitempty"`
	Rate    int  `json:"rate,omitempty"`
	Timeout int  `json:"timeout_s,omitempty"`
}

// handleDrain starts a drain in the background, unless one is already active. With r.Off it undoes the drain.
func (op *Operator) handleDrain(_ context.Context, r drainRequest) (cluster.None, error) {
	if r.Off {
		op.undrain()
		return cluster.None{}, nil
	}
	if away := op.drains.beginIfIdle(); away != nil {
		op.wg.Go(func() {
			op.runDrain(op.ctx, away, drainOptions{timeout: time.Duration(r.Timeout) * time.Second, rate: r.Rate})
		})
	}
	return cluster.None{}, nil
}

// CheckStop decides whether a node can be stopped now, and whether it will start again.
func (op *Operator) CheckStop(ctx context.Context, q api.StopQuery) (api.StopVerdict, error) {
	status, _ := op.queryMembers(ctx)
	var problem string
	if slices.ContainsFunc(status.Members, func(m api.Member) bool { return m.Node == q.Node && m.Up }) {
		var err error
		if problem, err = op.restartRPC.CallMember(ctx, q.Node, cluster.None{}); err != nil {
			problem = "it has not checked its files: " + err.Error()
		}
	}
	if problem != "" && !api.PrincipalFrom(ctx).Role.Includes(api.RoleAdmin) { // The error can quote the configuration.
		problem = "its configuration or one of its files cannot be used; an admin is told why"
	}
	return alarm.CheckStop(&status, q, problem), nil
}

func (op *Operator) handleRestartCheck(ctx context.Context, _ cluster.None) (problem string, _ error) {
	if err := op.Node.CheckRestart(ctx); err != nil {
		problem = strings.Join(strings.Fields(err.Error()), " ")
	}
	return problem, nil
}

// PlanDrain previews a drain of a member: its clients, the nodes that can take them over, and any warnings.
func (op *Operator) PlanDrain(ctx context.Context, node string) (api.DrainPlan, error) {
	if op.Cluster.Member(node) == nil {
		return api.DrainPlan{}, cluster.NotMemberError(node)
	}
	status, _ := op.queryMembers(ctx)
	return planDrain(status, node, op.Config().Drain.Timeout), nil
}

func planDrain(s api.Status, node string, timeout time.Duration) api.DrainPlan {
	p := api.DrainPlan{Node: node, Leads: s.Leader == node, Others: []api.ClientsOf{}, Timeout: int(timeout.Seconds()), Warnings: []string{}}
	warn := func(warning error) {
		p.Warnings, p.WarningCodes = append(p.Warnings, warning.Error()), append(p.WarningCodes, fault.CodedOf(warning))
	}
	readyVoters := 0
	for _, m := range s.Members {
		switch {
		case m.Node == node:
			p.Draining, p.Clients = m.Draining, m.Clients
			if !m.Up {
				warn(fault.DrainUnreachable.New(node))
			}
		case m.TakesClients():
			p.Others = append(p.Others, api.ClientsOf{Node: m.Node, Clients: m.Clients})
			if m.Votes() {
				readyVoters++
			}
		}
	}
	switch {
	case len(p.Others) == 0:
		warn(fault.DrainLeavesNone.New())
	case p.Leads && readyVoters == 0:
		warn(fault.DrainKeepsLeader.New(node))
	case len(p.Others) == 1:
		warn(fault.DrainLeavesOne.New(p.Others[0].Node))
	}
	return p
}

// BeginDrain starts draining a member, and returns without waiting for its clients to disconnect.
func (op *Operator) BeginDrain(ctx context.Context, how api.DrainHow) (api.DrainPlan, error) {
	return op.requestDrain(ctx, how.Node, drainRequest{Rate: how.Rate, Timeout: how.Timeout})
}

// EndDrain returns a draining or drained member to service.
func (op *Operator) EndDrain(ctx context.Context, end api.DrainEnd) (api.DrainPlan, error) {
	return op.requestDrain(ctx, end.Node, drainRequest{Off: true})
}

func (op *Operator) requestDrain(ctx context.Context, node string, req drainRequest) (api.DrainPlan, error) {
	if op.Cluster.Member(node) == nil {
		return api.DrainPlan{}, cluster.NotMemberError(node)
	}
	if _, err := op.drainRPC.CallMember(ctx, node, req); err != nil {
		return api.DrainPlan{}, err
	}
	return op.PlanDrain(ctx, node)
}
