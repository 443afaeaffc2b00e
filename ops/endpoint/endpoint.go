// Package endpoint follows the floating address that the nodes' hosts share. It reports which host holds the address, and
// tells the broker whether a lost connection is the endpoint's fault.
package endpoint

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// answerTimeout limits the wait for a node or for the address. It is below the time that a session takeover may take.
const answerTimeout = 500 * time.Millisecond

// Service is one node's view of the endpoint. Its methods are safe for concurrent use.
type Service struct {
	cluster *cluster.Cluster
	rpc     *cluster.RPC[cluster.None, floating.Report]

	// checking lets the connections that end together share one call to the holder. checks counts the calls that have begun.
	checking iolock.Mutex
	checks   atomic.Uint64

	mu     sync.Mutex
	status *api.FloatingAddress // nil without an endpoint; replaced, and never modified
	// holder is the node whose host was last seen serving the address, and serving is whether it still did at the last look.
	holder  string
	serving bool
	// interruptedAt is when the address last moved, or the holder's HAProxy last started.
	interruptedAt time.Time
	// standbyMissingSince is zero while there is a standby, or no endpoint.
	standbyMissingSince time.Time
}

// Serve registers the RPC with which nodes ask each other about their hosts. read reports on this node's host.
func Serve(c *cluster.Cluster, read func(context.Context) floating.Report) *Service {
	handle := func(ctx context.Context, _ cluster.None) (floating.Report, error) { return read(ctx), nil }
	return &Service{cluster: c, rpc: cluster.Serve(c, "/v1/endpoint", handle)}
}

// Record keeps the address of this node's host in its member record, and the time for which the last wills of its clients
// wait if it fails. That time is 0 in a cluster without an endpoint.
func (s *Service) Record(ctx context.Context, grace time.Duration) error {
	own := s.cluster.Member(s.cluster.Node())
	want := &logpb.MemberEndpoint{Node: own.GetNode()}
	if r, _ := s.rpc.CallNode(ctx, s.cluster.Node(), cluster.None{}); r.Address.IsValid() { // A local call cannot fail.
		want.Address = r.Address.String()
	}
	if want.Address != "" || s.isInstalled() {
		want.Grace = uint32(grace / time.Second)
	}
	if own == nil || own.Endpoint == want.Address && own.WillGrace == want.Grace {
		return nil
	}
	return s.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberEndpoint{MemberEndpoint: want}})
}

func (s *Service) isInstalled() bool {
	return slices.ContainsFunc(s.cluster.Members(), func(m *logpb.Member) bool { return m.Endpoint != "" })
}

// Status returns the result of the last Poll, which is nil without an endpoint, and for how long no standby has been seen.
func (s *Service) Status() (status *api.FloatingAddress, noStandbyFor time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.standbyMissingSince.IsZero() {
		noStandbyFor = time.Since(s.standbyMissingSince)
	}
	return s.status, noStandbyFor
}

// Poll asks every node about its host. In a cluster without an endpoint it calls nobody.
func (s *Service) Poll(ctx context.Context) {
	asked, hosts := time.Now(), s.askHosts(ctx)
	// A host goes on holding the address while its node is down. Only the address itself can show that.
	answers := !slices.ContainsFunc(hosts, func(h host) bool { return h.Holds }) &&
		slices.ContainsFunc(hosts, func(h host) bool { return h.silent }) && accepts(ctx, hosts[0].Address)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.status, s.serving = describe(hosts, answers, s.holder), false
	if s.status == nil || len(s.status.Standbys) > 0 {
		s.standbyMissingSince = time.Time{}
	} else if s.standbyMissingSince.IsZero() {
		s.standbyMissingSince = asked
	}
	for _, h := range hosts {
		if !slices.Equal(s.status.Holders, []string{h.node}) {
			continue
		}
		if h.silent && s.holder != "" && s.holder != h.node {
			s.interruptedAt = time.Now()
		}
		s.noteHolder(h, asked)
	}
}

// askHosts returns the hosts that have an endpoint. For a node that does not respond, its member record decides.
func (s *Service) askHosts(ctx context.Context) (hosts []host) {
	if !s.isInstalled() {
		return nil
	}
	for _, r := range s.rpc.CallAllWithin(ctx, answerTimeout, cluster.None{}) {
		h := host{Report: r.Out, node: r.Node, silent: r.Err != nil}
		if h.silent {
			h.Address, _ = netip.ParseAddrPort(s.cluster.Member(r.Node).GetEndpoint()) // It may be empty.
		}
		if h.Address.IsValid() {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// noteHolder records the holder's response to a call that began at asked. The caller holds mu.
func (s *Service) noteHolder(h host, asked time.Time) {
	s.holder, s.serving = h.node, h.silent || h.ServingFor > 0
	if since := asked.Add(-h.ServingFor); h.ServingFor > 0 && since.After(s.interruptedAt) {
		s.interruptedAt = since
	}
}

func accepts(ctx context.Context, address netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	conn, err := sockets.Dial(ctx, "tcp", address.String())
	if err == nil {
		_ = conn.Close() // Nothing was sent.
	}
	return err == nil
}

// InterruptedSince reports whether the endpoint may have broken a connection that worked at the given time. It is false only
// without an endpoint, or if the holder confirms after this call began that it has served ever since. No earlier response
// would do, because a stopping HAProxy closes its connections exactly as a dying device does.
//
// It blocks for a round trip to the holder. Once an interruption is known, it does not block.
func (s *Service) InterruptedSince(ctx context.Context, worked time.Time) bool {
	if !s.isInstalled() {
		return false
	}
	begun := s.checks.Load()
	if s.steadyHolder(worked) == "" {
		return true
	}
	s.checking.Lock()
	defer s.checking.Unlock()
	if holder := s.steadyHolder(worked); holder != "" && s.checks.CompareAndSwap(begun, begun+1) {
		s.checkHolder(ctx, holder)
	}
	return s.steadyHolder(worked) == ""
}

// steadyHolder returns the holder if, as far as is known, it has served since the given time. Otherwise it returns "".
func (s *Service) steadyHolder(since time.Time) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serving || s.interruptedAt.After(since) {
		return ""
	}
	return s.holder
}

func (s *Service) checkHolder(ctx context.Context, holder string) {
	within, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	asked := time.Now()
	r, err := s.rpc.CallNode(within, holder, cluster.None{})
	if err != nil && within.Err() == nil { // The node is stopped, but its host may still serve.
		s.Poll(ctx)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteHolder(host{Report: r, node: holder}, asked)
}
