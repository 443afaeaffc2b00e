package bootstrap

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// LiveMember is a member that still responds, although a forced recovery from this node would remove it.
type LiveMember struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
	// Serves is set if it holds a lease, which means that the cluster is running without this node.
	Serves bool `json:"serves"`
	// Refuses is set if it rejects this node's certificate.
	Refuses bool `json:"refuses"`
}

// probeTimeout is how long a stopped node waits for another member to respond.
const probeTimeout = 3 * time.Second

// findLiveMembers probes the other members concurrently, at their recorded and configured addresses, and
// returns those that respond, sorted by node ID.
func findLiveMembers(ctx context.Context, dir datadir.Dir, cfg config.Config, s *Survivor) []LiveMember {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	q := newProber(dir, s.ClusterID)
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		alive []LiveMember
	)
	for _, server := range s.Lost {
		addresses := []string{server.Address, cfg.Mesh.Peer(server.Node)}
		for _, address := range slices.Compact(addresses) {
			if address == "" {
				continue
			}
			target := server
			target.Address = address
			wg.Go(func() {
				if m, ok := q.probe(ctx, target); ok {
					mu.Lock()
					defer mu.Unlock()
					alive = append(alive, m)
				}
			})
		}
	}
	wg.Wait()
	slices.SortFunc(alive, func(a, b LiveMember) int { return strings.Compare(a.Node, b.Node) })
	return slices.CompactFunc(alive, func(a, b LiveMember) bool { return a.Node == b.Node })
}

// prober holds the credentials with which a stopped node checks whether other members are running.
type prober struct {
	clusterID string
	cert      *tls.Certificate // nil if the node has no currently valid certificate
}

// probe requests a member's status, and reports whether it is running. An unverified certificate with its
// name is enough: the CA may have been rotated since, and an impostor only makes --force necessary.
func (q prober) probe(ctx context.Context, s consensus.Server) (LiveMember, bool) {
	m := LiveMember{Node: s.Node, Address: s.Address, Voter: s.Voter}
	var alive atomic.Bool
	settings := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{mesh.ProtoControl},
		InsecureSkipVerify: true, //nolint:gosec // the name alone is enough, as explained above
		VerifyConnection: func(state tls.ConnectionState) error {
			id, err := mtls.PeerNode(state, q.clusterID)
			if err == nil && id != s.Node {
				err = fmt.Errorf("reached node %s instead of node %s", id, s.Node)
			}
			alive.Store(err == nil)
			return err
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if q.cert == nil {
				return new(tls.Certificate), nil
			}
			return q.cert, nil
		},
	}
	status, err := cluster.Post[struct {
		Lease int64 `json:"lease_ms"`
	}](ctx, newDirectClient(s.Address, settings, probeTimeout), "http://"+s.Node+"/v1/node", cluster.None{})
	m.Serves = err == nil && status.Lease > 0
	m.Refuses = q.cert != nil && errors.Is(consensus.ExplainCertError(err), consensus.ErrRemoved)
	return m, alive.Load()
}

// CheckQuorumLost returns nil if a forced recovery is justified, because the members that respond have no quorum.
// Otherwise the error names those members, and says what to do instead.
func (s *Survivor) CheckQuorumLost() error {
	voters, up := 0, 0
	if s.Voter {
		voters, up = 1, 1
	}
	for _, m := range s.Lost {
		if m.Voter {
			voters++
		}
	}
	var names []string
	serves, refuses := false, false
	for _, m := range s.Alive {
		if m.Voter {
			up++
		}
		names = append(names, fmt.Sprintf("%s (%s)", m.Node, m.Address))
		serves, refuses = serves || m.Serves, refuses || m.Refuses
	}
	what := ""
	switch {
	case len(names) == 0 && up > voters/2 && !s.isDamaged() && s.Discard == nil:
		return errors.New("the cluster is not lost: this node is its only voter; start it with mqcluster run, and if that reports corrupt files, keep this directory and restore a backup into a new one")
	case len(names) == 0:
		return nil
	case s.LostEntries != nil:
		what = "this node has entries that they lack; to continue from its data, stop all other nodes first"
	case s.isDamaged() && !serves:
		what = "this node is damaged, so they may have more; run mqcluster recover on one of them"
	case refuses:
		what = "rejected this node, which was removed, replaced, or left out of a recovery; empty its data directory and join it again"
	case serves:
		what = "the cluster is running without this node; start it with mqcluster run and it will catch up"
	case up > voters/2:
		what = "there is a quorum together with this node; start it with mqcluster run, then remove or replace the lost nodes"
	default:
		return nil
	}
	return fmt.Errorf("the cluster is not lost: %s responded, and %s", strings.Join(names, ", "), what)
}

// newProber returns a prober that presents the node certificate in dir, if that is currently valid.
func newProber(dir datadir.Dir, clusterID string) prober {
	q := prober{clusterID: clusterID}
	own, err := tls.LoadX509KeyPair(filepath.Join(dir.TLS(), "node.crt"), filepath.Join(dir.TLS(), "node.key"))
	if now := time.Now(); err == nil && now.After(own.Leaf.NotBefore) && now.Before(own.Leaf.NotAfter) {
		q.cert = &own
	}
	return q
}
