// Package trace reports each step that messages take on every node, for mqcluster trace.
package trace

import (
	"context"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/mesh/forward"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	Absent(e fsm.Event, f func(client string, qos byte))
	Members() []*logpb.Member
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	IsTopicTraced(topic string) bool
	Trace(o broker.TraceOptions) *broker.Trace
	TraceStep(s broker.Step)
}

// Forwarder is the part of forward.Forwarder that the service uses.
type Forwarder interface {
	TraceDrops(forward.DropTracer)
}

// Service runs the message traces that are requested on this node, and serves those of other nodes.
type Service struct {
	Cluster   *cluster.Cluster
	Store     State
	Broker    Broker
	Forwarder Forwarder
	Running   context.Context //nolint:containedctx // it ends all traces when the node closes

	beginRPC, endRPC *cluster.RPC[rpcRequest, cluster.None]
	readRPC          *cluster.RPC[rpcRequest, []api.TraceStep]

	mu     sync.Mutex
	traces map[string]*localTrace // by ID
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	s.traces = map[string]*localTrace{}
	s.beginRPC = cluster.Serve(s.Cluster, "/v1/trace/begin", s.beginLocalTrace)
	s.readRPC = cluster.Serve(s.Cluster, "/v1/trace/read", s.readLocalTrace)
	s.endRPC = cluster.Serve(s.Cluster, "/v1/trace/end", s.endLocalTrace)
	o.Trace = s.Trace
}

const (
	maxTraces   = 8                // on one node at a time
	readTimeout = 3 * time.Second  // for which one read RPC waits for steps
	idleTimeout = 20 * time.Second // after which a trace that is not read is removed
)

// localTrace is this node's part of a cluster-wide trace. idleTimer removes it if it is not read.
type localTrace struct {
	readMu iolock.Mutex
	*broker.Trace
	idleTimer *time.Timer
}

// traceForwardDrop adds a trace step for a message that was dropped instead of being forwarded to a peer.
func (s *Service) traceForwardDrop(peer, why string, m *session.Message) {
	s.Broker.TraceStep(broker.Step{
		Kind: broker.StepDropped, Client: m.Publisher, Publisher: m.Publisher, Topic: m.Topic, QoS: m.QoS,
		Why: "not forwarded to node " + peer + ": " + why,
	})
}

// TraceOfflineSessions adds a trace step for each offline session and each share group for which the message is
// queued. All nodes know these, so only the leader reports them. It runs on the apply goroutine.
func (s *Service) TraceOfflineSessions(e fsm.Event) {
	m, pos := e.Message, e.Pos // A closure that captured e would move it to the heap for every message.
	if !s.Broker.IsTopicTraced(m.Topic) || !s.Cluster.IsLeader() {
		return
	}
	waits := func(client string, qos byte, why string) {
		s.Broker.TraceStep(broker.Step{
			Kind: broker.StepWaits, Client: client, Publisher: m.Publisher, Topic: m.Topic, QoS: qos, Pos: pos, Why: why,
		})
	}
	s.Store.Absent(e, func(client string, qos byte) { waits(client, qos, "the client is offline") })
	for _, p := range e.Picks {
		if p.Client == "" {
			waits(p.Subscription.Filter, min(m.QoS, p.Subscription.QoS), "no member can take it yet")
		}
	}
}

// rpcRequest is the argument of the RPCs that begin, read and end a trace on a member.
type rpcRequest struct {
	ID string `json:"id"`
	api.TraceRequest
}

var errNoTrace = fault.Errorf(fault.NotFound, "the trace has ended: start a new one with mqcluster trace")

func (s *Service) beginLocalTrace(_ context.Context, r rpcRequest) (cluster.None, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.traces[r.ID] != nil { // The requesting node begins again after a failed read.
		return cluster.None{}, nil
	}
	if len(s.traces) >= maxTraces {
		return cluster.None{}, fault.Errorf(fault.Conflict, "node %s is already running %d traces: stop one", s.Cluster.Node(), maxTraces)
	}
	t := &localTrace{Trace: s.Broker.Trace(broker.TraceOptions{Client: r.Client, Filter: r.Filter})}
	// The requesting node may fail without ending the trace, which must not run forever.
	t.idleTimer = time.AfterFunc(idleTimeout, func() { s.removeTrace(r.ID) })
	s.traces[r.ID] = t
	s.Forwarder.TraceDrops(s.traceForwardDrop)
	return cluster.None{}, nil
}

func (s *Service) removeTrace(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.traces[id]; t != nil {
		t.idleTimer.Stop()
		t.Close()
		delete(s.traces, id)
	}
	if len(s.traces) == 0 {
		s.Forwarder.TraceDrops(nil)
	}
}

// readLocalTrace returns the buffered steps of a trace. It waits up to readTimeout if there are none.
func (s *Service) readLocalTrace(ctx context.Context, r rpcRequest) ([]api.TraceStep, error) {
	s.mu.Lock()
	t := s.traces[r.ID]
	s.mu.Unlock()
	if t == nil {
		return nil, errNoTrace
	}
	t.idleTimer.Reset(idleTimeout)
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	defer context.AfterFunc(s.Running, cancel)()
	t.readMu.Lock()
	defer t.readMu.Unlock()
	steps, lost := t.Read(ctx)
	return s.toAPISteps(steps, lost), nil
}

func (s *Service) toAPISteps(steps []broker.Step, lost int) (out []api.TraceStep) {
	if lost > 0 {
		const why = "some steps were lost because they occurred faster than the trace could report them: narrow the trace"
		out = append(out, api.TraceStep{At: time.Now(), Node: s.Cluster.Node(), Step: "note", Why: why})
	}
	for _, step := range steps {
		pos := step.Pos.Message()
		out = append(out, api.TraceStep{
			At: step.At, Node: s.Cluster.Node(), Step: string(step.Kind), Client: step.Client, Publisher: step.Publisher, Topic: step.Topic,
			QoS: step.QoS, Index: pos.Index(), Item: pos.Item(), PacketID: step.PacketID, Why: step.Why,
		})
	}
	return out
}

func (s *Service) endLocalTrace(_ context.Context, r rpcRequest) (cluster.None, error) {
	s.removeTrace(r.ID)
	return cluster.None{}, nil
}

// Trace calls yield with the steps of matching messages on all members, until ctx ends or yield fails.
func (s *Service) Trace(ctx context.Context, r api.TraceRequest, yield func(api.TraceStep) error) error {
	if r.Client == "" && r.Filter == "" {
		return fault.Errorf(fault.Invalid, "specify the messages to trace: a client, a filter, or both")
	}
	if r.Filter != "" {
		if err := topics.ValidFilter(r.Filter); err != nil {
			return fault.As(fault.Invalid, err)
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.Running, func() { cancel(errNoTrace) })()
	call := rpcRequest{ID: datadir.NewID(), TraceRequest: r}
	steps := make(chan []api.TraceStep)
	var all sync.WaitGroup
	for _, m := range s.Store.Members() {
		all.Go(func() { s.pollMember(ctx, m.Node, call, steps) })
	}
	go func() {
		all.Wait()
		close(steps)
	}()
	for batch := range steps {
		for _, step := range batch {
			if ctx.Err() != nil {
				break
			}
			if err := yield(step); err != nil {
				cancel(err)
			}
		}
	}
	return nil
}

// pollMember runs a trace on one member and sends its steps to out until ctx ends. It retries after errors.
func (s *Service) pollMember(ctx context.Context, member string, call rpcRequest, out chan<- []api.TraceStep) {
	send := func(steps ...api.TraceStep) {
		select {
		case out <- steps:
		case <-ctx.Done():
		}
	}
	report := func(why string) { send(api.TraceStep{At: time.Now(), Node: member, Step: "note", Why: why}) }
	begun, reported := false, false
	for ctx.Err() == nil {
		var err error
		var got []api.TraceStep
		if !begun {
			_, err = s.beginRPC.CallMember(ctx, member, call)
			if err == nil {
				begun = true
				report("is traced")
			}
		} else {
			got, err = s.readRPC.CallMember(ctx, member, call)
		}
		if err != nil && ctx.Err() == nil {
			if !reported || begun {
				report("is not traced: " + err.Error())
			}
			begun, reported = false, true
			backoff.Sleep(ctx, 2*time.Second)
			continue
		}
		if len(got) > 0 {
			send(got...)
		}
	}
	if begun {
		// If this RPC fails, the member removes the trace after idleTimeout.
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), cluster.Timeout)
		defer cancel()
		_, _ = s.endRPC.CallMember(end, member, call)
	}
}
