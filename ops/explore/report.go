package explore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A publish report needs the subscribers at the message's position, which only the apply goroutine knows.
// So every node is asked to expect the message before it is published, and for its recipients afterwards.

const (
	// RecipientsPerState is how many recipients of each state a report names.
	RecipientsPerState = 50
	maxRecipientBytes  = 512
	maxExpectations    = 4096 // enough for the requests that wait on several nodes
	// expectationTimeout removes an expectation whose recipients are never collected.
	expectationTimeout = time.Minute
	// maxCandidates limits the identical messages that an expectation records before it knows the position.
	maxCandidates   = 8
	collectInterval = 5 * time.Millisecond
)

// expectRequest asks a node to record the recipients of a message that is about to be published.
type expectRequest struct {
	ID     string `json:"id"`
	Topic  string `json:"topic"`
	Digest []byte `json:"digest"` // SHA-256 of the payload
	// Correlation, if set, is the correlation data, which tells parallel requests with the same payload apart.
	Correlation []byte `json:"correlation,omitempty"`
	// Tenant, unless it is empty, leaves out the recipients outside that tenant.
	Tenant string `json:"tenant,omitempty"`
}

// collectRequest asks a node for the recipients that it recorded for the message at Pos.
type collectRequest struct {
	ID  string      `json:"id"`
	Pos session.Pos `json:"pos"` // 0: the message was not published
}

// expectation is a pending publish report on one node. It holds the recipients of each matching message.
type expectation struct {
	expectRequest
	local      bool // this node publishes, so it also counts the offline sessions
	candidates map[session.Pos]recipients
	timer      *time.Timer
}

type expectations struct {
	count atomic.Int32 // len(byID), so that apply takes no lock while it is empty
	mu    sync.Mutex
	byID  map[string]*expectation
}

func (x *expectations) remove(id string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.byID[id]; e != nil {
		e.timer.Stop()
		delete(x.byID, id)
		x.count.Add(-1)
	}
}

// recipients are the subscribers of a message, by state.
type recipients struct {
	States   map[string]*recipientSample `json:"states"`
	Receipts bool                        `json:"receipts,omitempty"`

	tenant string // as in expectRequest
}

// recipientSample counts recipients and keeps the first RecipientsPerState of them in natural order.
type recipientSample struct {
	Count int             `json:"count"`
	First []api.Recipient `json:"first"`
}

func (r *recipients) inState(state string) *recipientSample {
	if r.States == nil {
		r.States = map[string]*recipientSample{}
	}
	if r.States[state] == nil {
		r.States[state] = new(recipientSample)
	}
	return r.States[state]
}

func (r *recipients) add(one api.Recipient) {
	tenant, _ := tenancy.SplitClientID(one.Client)
	if group, _, shared := topics.SplitShared(one.Shared); shared {
		tenant, _ = tenancy.SplitGroup(group)
	}
	if r.tenant != "" && r.tenant != tenant {
		return
	}
	one.Shortened = len(one.Client) > maxRecipientBytes
	one.Client, one.Shared = auth.Shorten(one.Client, maxRecipientBytes), auth.Shorten(one.Shared, maxRecipientBytes)
	s := r.inState(one.State)
	s.Count++
	s.insert(one)
}

func (s *recipientSample) insert(one api.Recipient) {
	order := func(a, b api.Recipient) int {
		return cmp.Or(natural.Compare(a.Client, b.Client), natural.Compare(a.Shared, b.Shared))
	}
	if len(s.First) == RecipientsPerState {
		if order(one, s.First[RecipientsPerState-1]) >= 0 {
			return
		}
		s.First = s.First[:RecipientsPerState-1]
	}
	i, _ := slices.BinarySearchFunc(s.First, one, order)
	s.First = slices.Insert(s.First, i, one)
}

func (r *recipients) merge(other recipients) {
	r.Receipts = r.Receipts || other.Receipts
	for state, from := range other.States {
		to := r.inState(state)
		to.Count += from.Count
		for _, one := range from.First {
			to.insert(one)
		}
	}
}

// Report calls publish, which publishes m, and gathers the recipients from all nodes.
func (s *Service) Report(ctx context.Context, m api.Message, publish func() (fsm.Result, error)) (api.PublishReport, error) {
	digest := sha256.Sum256(m.Payload)
	id, nodes := rand.Text(), s.upNodes()
	expect := expectRequest{ID: id, Topic: m.Topic, Digest: digest[:], Tenant: api.TenantFrom(ctx)}
	if m.Properties != nil {
		expect.Correlation = m.Properties.CorrelationData
	}
	_, unready := callNodes(ctx, nodes, s.expectRPC, expect)
	nodes = slices.DeleteFunc(nodes, func(node string) bool { return slices.Contains(unready, node) })
	result, err := publish()
	if err != nil {
		callNodes(context.WithoutCancel(ctx), nodes, s.collectRPC, collectRequest{ID: id})
		return api.PublishReport{}, err
	}
	answers, silent := callNodes(ctx, nodes, s.collectRPC, collectRequest{ID: id, Pos: result.Pos})
	var all recipients
	for _, a := range answers {
		all.merge(a)
	}
	// A node that came up in the meantime was not called.
	unasked := slices.DeleteFunc(s.upNodes(), func(node string) bool { return slices.Contains(nodes, node) })
	connected, queued, dropped := all.inState(api.RecipientConnected), all.inState(api.RecipientQueued), all.inState(api.RecipientDropped)
	return api.PublishReport{
		Position: fsm.Offset{Pos: result.Pos}.String(), Matched: result.Matched, Receipts: all.Receipts,
		Connected: connected.Count, Queued: queued.Count, Dropped: dropped.Count,
		Recipients:  append([]api.Recipient{}, slices.Concat(connected.First, queued.First, dropped.First)...),
		Unreachable: slices.Compact(slices.Sorted(slices.Values(slices.Concat(unready, silent, unasked)))),
	}, nil
}

func (s *Service) addExpectation(ctx context.Context, r expectRequest) (cluster.None, error) {
	x := &s.expected
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.byID) >= maxExpectations || x.byID[r.ID] != nil {
		return cluster.None{}, fault.Errorf(fault.TooMany, "too many publish reports are in progress: try again")
	}
	if x.byID == nil {
		x.byID = map[string]*expectation{}
	}
	x.byID[r.ID] = &expectation{
		expectRequest: r, local: s.isLocalCall(ctx), candidates: map[session.Pos]recipients{},
		timer: time.AfterFunc(expectationTimeout, func() { x.remove(r.ID) }),
	}
	x.count.Add(1)
	return cluster.None{}, nil
}

// collectRecipients returns an expected message's recipients once it is applied here, and removes the expectation.
func (s *Service) collectRecipients(ctx context.Context, r collectRequest) (found recipients, err error) {
	x := &s.expected
	defer x.remove(r.ID)
	if r.Pos == 0 {
		return found, nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	err = cluster.Await(ctx, collectInterval, func() (ok bool) {
		x.mu.Lock()
		defer x.mu.Unlock()
		if e := x.byID[r.ID]; e != nil {
			found, ok = e.candidates[r.Pos]
		}
		return ok
	})
	return found, err
}

// RecordRecipients records the subscribers of a message that a publish report expects. It must be called on
// the apply goroutine for each message, before the broker receives it.
func (s *Service) RecordRecipients(e fsm.Event) {
	if s.expected.count.Load() != 0 && (e.Message.Publisher == "" || strings.HasPrefix(e.Message.Publisher, fsm.APIPublisherPrefix)) {
		s.matchExpectations(e)
	}
}

// matchExpectations stores a message's recipients in each expectation with the same topic and payload.
func (s *Service) matchExpectations(e fsm.Event) {
	x := &s.expected
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, want := range x.byID {
		if want.Topic != e.Message.Topic || len(want.candidates) == maxCandidates {
			continue
		}
		if len(want.Correlation) > 0 && !bytes.Equal(want.Correlation, codec.CorrelationData(e.Message.Properties)) {
			continue
		}
		if digest := sha256.Sum256(e.Message.Payload); !bytes.Equal(digest[:], want.Digest) {
			continue
		}
		found := recipients{Receipts: e.Message.Receipt != 0, tenant: want.Tenant}
		s.addConnected(&found, &e)
		if want.local {
			s.addOffline(&found, e)
		}
		want.candidates[e.Pos] = found
	}
}

func (s *Service) addConnected(to *recipients, e *fsm.Event) {
	node := s.deps.Cluster.Node()
	s.deps.Broker.Recipients(e, func(r broker.Recipient) {
		one := api.Recipient{Client: r.Client, State: api.RecipientConnected, Reason: r.Dropped, Node: node, QoS: int(r.QoS)}
		if r.Dropped != "" {
			one.State = api.RecipientDropped
		} else if r.Queued {
			one.State = api.RecipientQueued
		}
		to.add(one)
	})
}

func (s *Service) addOffline(to *recipients, e fsm.Event) {
	m, picks := e.Message, e.Picks
	offline := map[string]byte{} // a session gets one copy, however many of its filters match
	add := func(client string, qos byte) { offline[client] = max(offline[client], qos) }
	e.Picks = nil // Absent would name every member of a shared subscription, but only one gets the message
	s.deps.Store.Absent(e, add)
	for _, p := range picks {
		switch qos := min(m.QoS, p.Subscription.QoS); {
		case p.Node != "":
		case p.Client == "":
			to.add(api.Recipient{Shared: p.Subscription.Filter, State: api.RecipientQueued, QoS: int(qos)})
		case qos > 0, p.Subscription.Filter == p.Client: // the latter is a connector that keeps QoS 0
			add(p.Client, qos)
		}
	}
	for client, qos := range offline {
		to.add(api.Recipient{Client: client, State: api.RecipientQueued, QoS: int(qos)})
	}
}
