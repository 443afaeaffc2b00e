package bootstrap

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

var retryBackoff = backoff.Policy{First: 100 * time.Millisecond, Max: time.Second}

// discoveryEnv is the network and the disk as peer discovery uses them. The simulation test replaces it.
type discoveryEnv interface {
	// hello returns the Hello of the node at address, and whether that node presented a node certificate.
	hello(ctx context.Context, address string) (h membership.Hello, certified bool, err error)
	// If join or createCluster returns nil, the node is durably a member.
	join(ctx context.Context, address string) error
	createCluster(ctx context.Context, initial []string) error
}

// discoverer polls the peers of a node without data, until the node has joined or created a cluster.
type discoverer struct {
	env         discoveryEnv
	decide      func(pollRound) decision
	advertise   string
	peers       []peerResult // only address, required and initial are set
	report      func(waits []string)
	membersFile string // mesh.members_file

	mu   sync.Mutex
	self membership.Hello
}

// peersToPoll returns a blank peerResult for each address in bootstrap.peers and mesh.peers.
func peersToPoll(cfg config.Config) (peers []peerResult) {
	for _, address := range cfg.Bootstrap.Peers {
		peers = append(peers, peerResult{address: address, initial: true, required: true})
	}
	for _, peer := range cfg.Mesh.Peers {
		_, address, _ := strings.Cut(peer, "=")
		if !slices.ContainsFunc(peers, func(r peerResult) bool { return r.address == address }) {
			peers = append(peers, peerResult{address: address})
		}
	}
	return peers
}

// hello returns the description that this node sends to peers that poll it.
func (s *discoverer) hello() membership.Hello {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.self
}

func (s *discoverer) updateHello(change func(*membership.Hello)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.self)
}

// run polls the peers until the node has joined or created a cluster. It gives up only when ctx ends, or if
// it fails to create the cluster, which is a local problem that waiting does not solve.
func (s *discoverer) run(ctx context.Context) error {
	for round := 0; ; round++ {
		v := s.pollPeers(ctx)
		if v.create != nil {
			s.report([]string{"creating the cluster"})
			return s.runAsNonEmpty(func() error { return s.env.createCluster(ctx, v.create) })
		}
		for _, address := range v.join {
			err := s.runAsNonEmpty(func() error { return s.env.join(ctx, address) })
			if err == nil {
				return nil
			}
			v.waits = append(v.waits, fmt.Sprintf("cannot join through %s yet: %v", address, err))
		}
		if len(v.waits) > 0 && ctx.Err() == nil {
			s.report(v.waits)
		}
		if !retryBackoff.Wait(ctx, round) {
			return ctx.Err()
		}
	}
}

// pollPeers asks all peers for their state, decides what to do, and puts the new roster in this node's Hello.
func (s *discoverer) pollPeers(ctx context.Context) decision {
	found := pollRound{self: s.hello(), advertise: s.advertise, results: slices.Clone(s.peers)}
	if s.membersFile != "" {
		found.intended, found.listErr = membership.ReadMembersFile(s.membersFile)
	}
	var wg sync.WaitGroup
	for i := range found.results {
		r := &found.results[i]
		wg.Go(func() { r.hello, r.hasCert, r.err = s.env.hello(ctx, r.address) })
	}
	wg.Wait()
	for i, r := range found.results {
		// A peer that once had data must report that it is empty, because its silence proves nothing.
		s.peers[i].required = r.required || r.hasData()
	}
	v := s.decide(found)
	s.updateHello(func(h *membership.Hello) { h.Roster = v.roster })
	return v
}

// runAsNonEmpty runs do, a join or a cluster creation, and meanwhile reports this node as not empty: a
// cluster's response may still be in flight when that cluster disappears. It reverts that if do fails.
func (s *discoverer) runAsNonEmpty(do func() error) error {
	was := s.hello().Empty
	s.updateHello(func(h *membership.Hello) { h.Empty = false })
	err := do()
	if err != nil {
		s.updateHello(func(h *membership.Hello) { h.Empty = was })
	}
	return err
}
