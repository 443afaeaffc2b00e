package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// The control protocol is HTTP with JSON over the mesh, so a caller is identified by its certificate. Paths
// and bodies must not change, because nodes of different versions call each other.

// RPC is an RPC method that every member serves. It is created once, at start-up, and can then be called
// on one member, on the leader or on all members. A call to this node runs the handler without the network.
//
// It has function fields instead of methods, which would be compiled again in every package that can reach an RPC.
type RPC[In, Out any] struct {
	// CallNode calls the RPC on a node, even if the replicated state says that the node is down.
	CallNode func(ctx context.Context, node string, in In) (Out, error)
	// CallMember calls the RPC on a member. It fails at once if the replicated state says that the member is down.
	CallMember func(ctx context.Context, node string, in In) (Out, error)
	// CallLeader calls the RPC on the current Raft leader, which may be this node.
	CallLeader func(ctx context.Context, in In) (Out, error)
	// CallAll calls the RPC on all members concurrently, including those that are down, and waits for at most two
	// seconds. The responses are sorted by node ID.
	CallAll func(ctx context.Context, in In) []Response[Out]
	// CallAllWithin calls the RPC on all members concurrently, even those that are down, and waits up to timeout.
	CallAllWithin func(ctx context.Context, timeout time.Duration, in In) []Response[Out]
	// CallAllUp calls the RPC on all members concurrently, and waits until they respond, time out or ctx ends.
	// Members that the replicated state says are down are not called, and get an error at once.
	CallAllUp func(ctx context.Context, in In) []Response[Out]
	// WithSlowTimeout raises the RPC's timeout to SlowTimeout and returns the RPC. It is for handlers that need
	// seconds of CPU on a small or busy machine, for example to generate or encrypt a key.
	WithSlowTimeout func() *RPC[In, Out]
}

// endpoint is the part of an RPC that does not depend on its types, and so is compiled only once.
type endpoint struct {
	c           *Cluster
	proto, path string
	timeout     time.Duration
}

// SlowTimeout limits a slow RPC. It is just under the 30 seconds after which the mesh and the CLI give up.
const SlowTimeout = 28 * time.Second

// None is the request or response type of an RPC that has no arguments or no result.
type None struct{}

// Serve registers this node's handler for an RPC, and returns the object with which to call that RPC on any
// member. It must be called before the mesh is started.
func Serve[In, Out any](c *Cluster, path string, handler func(context.Context, In) (Out, error)) *RPC[In, Out] {
	return ServeOn(c, mesh.ProtoControl, path, handler)
}

// ServeOn is like Serve, but uses the given mesh protocol instead of the control protocol.
func ServeOn[In, Out any](c *Cluster, proto, path string, handler func(context.Context, In) (Out, error)) *RPC[In, Out] {
	e := &endpoint{c, proto, path, Timeout}
	e.register(func(w http.ResponseWriter, r *http.Request) {
		if in := new(In); readRequest(w, r, in) {
			out, err := handler(withCaller(r.Context(), mesh.PeerFrom(r.Context())), *in)
			writeResponse(w, out, err)
		}
	})
	q := &RPC[In, Out]{}
	q.CallNode = func(ctx context.Context, node string, in In) (out Out, err error) {
		if node == c.node {
			return handler(withCaller(ctx, node), in)
		}
		err = e.callPeer(ctx, node, in, &out)
		return out, err
	}
	q.CallMember = func(ctx context.Context, node string, in In) (out Out, err error) {
		if err := c.checkUp(node); err != nil {
			return out, err
		}
		return q.CallNode(ctx, node, in)
	}
	q.CallLeader = func(ctx context.Context, in In) (out Out, err error) {
		leader, ok := c.readyLeader(ctx)
		if !ok {
			return out, ErrNoLeader
		}
		return q.CallNode(ctx, leader, in)
	}
	q.CallAll = func(ctx context.Context, in In) []Response[Out] { return q.CallAllWithin(ctx, broadcastTimeout, in) }
	q.CallAllWithin = func(ctx context.Context, timeout time.Duration, in In) []Response[Out] {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return callEachMember(ctx, c, q.CallNode, in)
	}
	q.CallAllUp = func(ctx context.Context, in In) []Response[Out] { return callEachMember(ctx, c, q.CallMember, in) }
	q.WithSlowTimeout = func() *RPC[In, Out] {
		e.timeout = SlowTimeout
		return q
	}
	return q
}

func (e *endpoint) register(handler http.HandlerFunc) {
	mux := e.c.muxes[e.proto]
	if mux == nil {
		mux = http.NewServeMux()
		e.c.muxes[e.proto] = mux
		e.c.net.ServeHTTP(e.proto, mux)
	}
	mux.Handle("POST "+e.path, handler)
}

// readRequest decodes the body of r into in. If it cannot, it responds with an error and returns false.
func readRequest(w http.ResponseWriter, r *http.Request, in any) bool {
	dec := json.NewDecoder(r.Body)
	dec.DisallowUnknownFields()
	err := dec.Decode(in)
	if err != nil {
		writeJSON(w, http.StatusBadRequest, map[string]string{"error": "the request cannot be read: " + err.Error()})
	}
	return err == nil
}

func writeResponse(w http.ResponseWriter, out any, err error) {
	if err != nil {
		writeJSON(w, fault.KindOf(err).Status(), fault.From(err))
		return
	}
	writeJSON(w, http.StatusOK, out)
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // a failure means that the caller has disconnected
}

type callerKey struct{}

func withCaller(ctx context.Context, node string) context.Context {
	return context.WithValue(ctx, callerKey{}, node)
}

// Caller returns, inside an RPC handler, the ID of the calling node from its certificate. It returns "" for a
// machine that is joining and has no certificate yet.
func Caller(ctx context.Context) string {
	node, _ := ctx.Value(callerKey{}).(string)
	return node
}

// callPeer sends in to another node, and decodes its response into out.
func (e *endpoint) callPeer(ctx context.Context, node string, in, out any) error {
	err := post(ctx, e.timeout, e.c.net.HTTPClient(node, e.proto), "http://"+node+e.path, in, out)
	if err != nil && fault.KindOf(err) == "" {
		err = &noResponseError{node, err}
	}
	return err
}

// checkUp returns an error if node is another node, and the replicated state does not say that it is up.
func (c *Cluster) checkUp(node string) error {
	if m := c.Member(node); node != c.node && (m == nil || m.Incarnation == 0) {
		return fault.NodeDown.New(node)
	}
	return nil
}

// ErrNoLeader is returned by a call to the leader while this node knows of none.
var ErrNoLeader = fault.NoLeader.New()

const leaderPollInterval = 50 * time.Millisecond

// readyLeader returns the current Raft leader. That is this node only if it is ready to act as leader.
func (c *Cluster) readyLeader(ctx context.Context) (leader string, ok bool) {
	if c.IsLeader() {
		return c.node, true
	}
	leader, ok = c.Leader()
	if ok && leader == c.node {
		// This node has just been elected, and will be ready to act as leader in a moment.
		within, cancel := context.WithTimeout(ctx, broadcastTimeout)
		defer cancel()
		_ = Await(within, leaderPollInterval, func() bool {
			leader, ok = c.Leader()
			return c.IsLeader() || leader != c.node
		})
		if c.IsLeader() {
			return c.node, true
		}
	}
	return leader, ok && leader != c.node
}

// Response is one member's response or error, from an RPC that was called on all members.
type Response[Out any] struct {
	Node string
	Out  Out
	Err  error
}

// broadcastTimeout limits a call to all members, and the wait for a newly elected leader to become ready.
const broadcastTimeout = 2 * time.Second

func callEachMember[In, Out any](ctx context.Context, c *Cluster, call func(context.Context, string, In) (Out, error), in In) []Response[Out] {
	members := c.Members()
	all := make([]Response[Out], len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			all[i].Node = m.Node
			all[i].Out, all[i].Err = call(ctx, m.Node, in)
		})
	}
	wg.Wait()
	return all
}

// ErrNoResponse is wrapped by the error of an RPC that got no response, as opposed to an error response.
var ErrNoResponse = errors.New("no response")

type noResponseError struct {
	node  string
	cause error
}

func (s *noResponseError) Error() string {
	return fmt.Sprintf("node %s is not responding (%v): check that it is running, and try again", s.node, s.cause)
}

func (s *noResponseError) Unwrap() []error {
	return []error{ErrNoResponse, fault.Errorf(fault.Unavailable, "%s", s.Error()), s.cause}
}

const maxResponseBytes = 16 << 20

// Post calls an RPC with the caller's own HTTP client, for a machine that is not a member. An error response
// is returned as a *fault.Error.
func Post[Out any](ctx context.Context, c *http.Client, url string, in any) (out Out, err error) {
	err = post(ctx, Timeout, c, url, in, &out)
	return out, err
}

func post(ctx context.Context, timeout time.Duration, c *http.Client, url string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		e := &fault.Error{}
		if json.Unmarshal(data, e) != nil || e.Msg == "" {
			e = &fault.Error{Msg: "the node returned " + resp.Status}
		}
		e.Kind = fault.KindOfStatus(resp.StatusCode) // The body may not have been an error.
		return e
	}
	return json.Unmarshal(data, out)
}
