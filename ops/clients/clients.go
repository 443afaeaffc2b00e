// Package clients implements the operations on connections, sessions and their queues, and lists the
// problems that clients had.
package clients

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	Backlogs(clients []string) ([]fsm.Backlog, error)
	Briefs(names []string) []fsm.SessionBrief
	Connectors() map[string]*logpb.Connector
	CountOwnQueues(clients []string) (int, error)
	CountShareMembers(clients []string) map[string]int
	Counts() fsm.Counts
	EachBegunJob(clients []string, f func(filter string, isLost bool)) error
	EachSession(yield func(fsm.SessionBrief) bool)
	Limits() fsm.Limits
	Members() []*logpb.Member
	Moments(positions []session.Pos) (map[session.Pos]int64, error)
	Policy() *auth.Policy
	Ranked(clients []string, o fsm.QueueOrder, cursor string) ([]fsm.Backlog, error)
	Reached() uint32
	Session(client string) *logpb.Session
	ShareGroup(filter string) (*fsm.ShareGroup, error)
	Stamp() int64
	UnderWay(client string) (sending, receiving int)
	ListingView() fsm.View
	Waiting(client string, limit int) (messages int, bytes int64, err error)
	WaitsWith(client string) []string
	Wall(stamp int64) time.Time
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	ClientEvents(ctx context.Context, after uint64, limit int) (events []broker.ClientEvent, last, missed uint64)
	ClientStates(ids []string) []broker.ClientState
	Kick(client string, reason byte) bool
	ReplayCursors(client string) map[string]playback.Cursor
	Subscriptions(client string) []session.Subscription
}

// Service lists and manages the clients of all nodes.
type Service struct {
	Cluster    *cluster.Cluster
	Store      State
	Broker     Broker
	ProblemLog *problems.Registry
	Logger     *slog.Logger
	Changes    *change.Service

	clientsRPC       *cluster.RPC[clientsRequest, []broker.ClientState]
	eventsRPC        *cluster.RPC[eventsRequest, eventsResponse]
	kickRPC          *cluster.RPC[kickRequest, bool]
	subscriptionsRPC *cluster.RPC[string, []api.SessionSubscription]
	problemsRPC      *cluster.RPC[problems.Query, problems.List]
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	s.clientsRPC = cluster.Serve(s.Cluster, "/v1/clients", s.handleClientStates)
	s.eventsRPC = cluster.Serve(s.Cluster, "/v1/comings", s.handleClientEvents)
	s.kickRPC = cluster.Serve(s.Cluster, "/v1/kick", s.handleKick)
	s.subscriptionsRPC = cluster.Serve(s.Cluster, "/v1/subscriptions", s.handleSubscriptions)
	s.problemsRPC = cluster.Serve(s.Cluster, "/v1/problems", s.handleProblems)
	o.Connections, o.WatchClients, o.KickClient = s.Connections, s.WatchClients, s.KickClient
	o.SessionPage, o.ShowSession, o.EndSessions = s.SessionPage, s.ShowSession, s.EndSessions
	o.EndSession, o.PurgeSession, o.QueuedMessages = s.EndSession, s.PurgeSession, s.QueuedMessages
	o.Problems = s.Problems
}

// clientsRequest asks a node for the connection state of the clients with these IDs.
type clientsRequest struct {
	Clients []string `json:"clients"`
}

// pageSessions returns the page of sessions after cursor, ordered by client ID. convert returns a session's
// item and whether to include it.
func pageSessions[T any](ctx context.Context, s *Service, cursor string, limit int, convert func(fsm.SessionBrief) (T, bool)) (api.Page[T], error) {
	page, last, total, bytesLeft := api.Page[T]{Items: []T{}}, "", 0, api.PageBytes(ctx, api.ListBytes)
	s.Store.EachSession(listing.UntilCancelled(ctx, func(sess fsm.SessionBrief) bool {
		item, wanted := convert(sess)
		if !wanted {
			return true
		}
		total++
		switch {
		case cursor != "" && sess.Client <= cursor:
		case len(page.Items) < limit && bytesLeft > 0:
			bytesLeft -= len(sess.Client) + len(sess.User)
			last = sess.Client
			page.Items = append(page.Items, item)
		default:
			page.Next = last
		}
		return true
	}))
	page.Total = &total
	return page, ctx.Err()
}

// Connections returns a page of the clients connected to any node, with the traffic that their nodes report.
func (s *Service) Connections(ctx context.Context, q api.ConnectionQuery) (api.Page[api.Connection], error) {
	part := strings.ToLower(q.Search)
	page, err := pageSessions(ctx, s, q.Cursor, q.Limit, func(sess fsm.SessionBrief) (api.Connection, bool) {
		return api.Connection{
			Client: sess.Client, User: sess.User, Node: sess.Node, Address: sess.Address, Protocol: int(sess.Protocol),
			Since: s.Store.Wall(sess.Since), Subscriptions: sess.Subscriptions - sess.Deposits, Persistent: sess.Expiry > 0,
		}, sess.Node != "" && (q.Node == "" || sess.Node == q.Node) && (q.User == "" || sess.User == q.User) &&
			(listing.ContainsFold(sess.Client, part) || listing.ContainsFold(sess.User, part) || listing.ContainsFold(sess.Address, part))
	})
	if err == nil {
		s.FillTraffic(ctx, page.Items)
	}
	return page, err
}

// FillTraffic sets each connection's Traffic from its node. It stays unknown if the node does not respond.
func (s *Service) FillTraffic(ctx context.Context, all []api.Connection) {
	ctx, cancel := context.WithTimeout(ctx, listing.NodeTimeout)
	defer cancel()
	names := map[string][]string{}
	at := map[string]*api.Connection{}
	for i := range all {
		c := &all[i]
		names[c.Node] = append(names[c.Node], c.Client)
		at[c.Client] = c
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for node, clients := range names {
		wg.Go(func() {
			states, err := s.clientsRPC.CallMember(ctx, node, clientsRequest{clients})
			if err != nil {
				s.Logger.Debug("a peer did not report its clients", "member", node, "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for _, state := range states {
				if c := at[state.Client]; c != nil {
					c.Traffic, c.Subscriptions = toAPITraffic(state), max(c.Subscriptions, state.Subscriptions)
				}
			}
		})
	}
	wg.Wait()
}

func (s *Service) handleClientStates(_ context.Context, r clientsRequest) ([]broker.ClientState, error) {
	all := s.Broker.ClientStates(r.Clients)
	for i, state := range all {
		all[i].Subscriptions = len(s.Broker.Subscriptions(state.Client))
	}
	return all, nil
}

func toAPITraffic(s broker.ClientState) api.Traffic {
	return api.Traffic{
		Known: true, Listener: s.Listener, InFlight: s.InFlight, Incoming: s.Incoming, Queued: s.Queued, QueuedLen: s.QueuedBytes,
		Behind: s.Behind, KeepAlive: int(s.KeepAlive / 1000), Quiet: s.Quiet, Totals: (*api.ConnectionTotals)(s.Totals),
	}
}

// eventsRequest long-polls a node for its clients' connect and disconnect events.
type eventsRequest struct {
	After uint64 `json:"after"` // sequence number of the last event received, or eventsFromNow
	Wait  int64  `json:"wait_ms"`
}

type eventsResponse struct {
	Events []broker.ClientEvent `json:"events"`
	Last   uint64               `json:"last"`
	Missed uint64               `json:"missed"`
}

const (
	eventsFromNow    = 1 << 63
	maxEventsPerCall = 512
	// eventsPollTimeout is how long a node waits for an event. It is well within cluster.Timeout.
	eventsPollTimeout = 5 * time.Second
	eventsRetryDelay  = time.Second
)

func (s *Service) handleClientEvents(ctx context.Context, r eventsRequest) (a eventsResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, min(time.Duration(r.Wait)*time.Millisecond, eventsPollTimeout))
	defer cancel()
	a.Events, a.Last, a.Missed = s.Broker.ClientEvents(ctx, r.After, maxEventsPerCall)
	return a, nil
}

// WatchClients streams the connect and disconnect events of all members until ctx ends or yield fails.
func (s *Service) WatchClients(ctx context.Context, _ api.None, yield func(api.ClientEvent) error) error {
	ctx, cancel := context.WithCancel(ctx)
	out := make(chan api.ClientEvent, maxEventsPerCall)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	followed := map[string]bool{}
	follow := func() (started []chan struct{}) {
		for _, m := range s.Store.Members() {
			if !followed[m.Node] {
				followed[m.Node] = true
				polled := make(chan struct{})
				started = append(started, polled)
				wg.Go(func() { s.pollClientEvents(ctx, m.Node, out, sync.OnceFunc(func() { close(polled) })) })
			}
		}
		return started
	}
	starting, stop := context.WithTimeout(ctx, listing.NodeTimeout)
	defer stop()
	for _, polled := range follow() {
		select {
		case <-polled:
		case <-starting.Done():
		}
	}
	api.Listening(ctx)
	tick := time.Tick(eventsPollTimeout)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
			follow()
		case e := <-out:
			if err := yield(e); err != nil {
				return err
			}
		}
	}
}

// pollClientEvents long-polls a member for client events, and sends them to out until ctx ends. It calls polled
// after each poll. The first one only fixes where the events begin.
func (s *Service) pollClientEvents(ctx context.Context, member string, out chan<- api.ClientEvent, polled func()) {
	after := uint64(eventsFromNow)
	for ctx.Err() == nil {
		a, err := s.eventsRPC.CallMember(ctx, member, eventsRequest{after, eventsPollTimeout.Milliseconds()})
		polled()
		if err != nil {
			after = eventsFromNow // the node may have restarted by the time it responds again
			backoff.Sleep(ctx, eventsRetryDelay)
			continue
		}
		after = a.Last
		if a.Missed > 0 && !sendEvent(ctx, out, api.ClientEvent{At: time.Now(), Kind: api.ClientMissed, Node: member}) {
			return
		}
		for _, e := range a.Events {
			if !sendEvent(ctx, out, toAPIClientEvent(member, e)) {
				return
			}
		}
	}
}

func sendEvent(ctx context.Context, out chan<- api.ClientEvent, e api.ClientEvent) bool {
	select {
	case out <- e:
		return true
	case <-ctx.Done():
		return false
	}
}

func toAPIClientEvent(node string, e broker.ClientEvent) api.ClientEvent {
	out := api.ClientEvent{
		At: e.At, Kind: api.ClientDisconnected, Node: node, Client: e.Client, User: e.User, Reason: e.Reason,
	}
	if e.Remote.IsValid() { // a connector has no address
		out.Address = e.Remote.String()
	}
	if e.Connected {
		out.Kind = api.ClientConnected
	}
	return out
}

// Problems merges the members' lists of refused clients and lost messages, and names members that gave none.
func (s *Service) Problems(ctx context.Context, q problems.Query) (problems.List, error) {
	if err := listing.CheckChoice("kind", q.Kind, problems.Kinds()...); err != nil {
		return problems.List{}, err
	}
	all := problems.List{Items: []problems.Problem{}, Missing: []problems.Missing{}}
	for _, a := range s.problemsRPC.CallAllWithin(ctx, listing.NodeTimeout, q) {
		if a.Err != nil {
			all.Missing = append(all.Missing, problems.Missing{Node: a.Node, Why: a.Err.Error()})
			continue
		}
		all.Add(a.Out, q.Limit)
	}
	return all, ctx.Err()
}

func (s *Service) handleProblems(_ context.Context, q problems.Query) (problems.List, error) {
	return s.ProblemLog.List(s.Cluster.Node(), q), nil
}

// KickClient disconnects a client. It succeeds only if the client's node confirms the disconnect.
func (s *Service) KickClient(ctx context.Context, client string) (api.Kicked, error) {
	if err := s.requireAdminIfInternal(ctx, client); err != nil {
		return api.Kicked{}, err
	}
	if sess := s.Store.Session(client); sess != nil && sess.Owner != "" {
		if kicked, err := s.kickRPC.CallMember(ctx, sess.Owner, kickRequest{client}); kicked || err != nil {
			return api.Kicked{Node: sess.Owner}, err
		}
	}
	return api.Kicked{}, fault.Errorf(fault.NotFound, "client %q is not connected: see the connected clients with mqcluster session list", client)
}

type kickRequest struct {
	Client string `json:"client"`
}

// handleKick closes a client's connection to this node, and reports whether there was one.
func (s *Service) handleKick(_ context.Context, r kickRequest) (bool, error) {
	kicked := s.Broker.Kick(r.Client, codec.ReasonAdministrativeAction)
	if kicked {
		s.Logger.Info("disconnected a client at an operator's request", "client", r.Client)
	}
	return kicked, nil
}
