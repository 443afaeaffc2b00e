package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
)

// agreed is the pollRound of node a when a, b and c are empty and have found each other.
func agreed() pollRound {
	s := pollRound{advertise: "a:1"}
	for _, node := range []string{"a", "b", "c"} {
		s.results = append(s.results, peerResult{address: node + ":1", initial: true, required: true, hello: membership.Hello{
			Node: node, Run: "run-" + node, Empty: true, Roster: map[string]string{"a:1": "run-a", "b:1": "run-b", "c:1": "run-c"},
		}})
	}
	s.self = s.results[0].hello
	return s
}

func TestDecide(t *testing.T) {
	const found = "found [a b c]"
	denied := errors.New("the secrets differ")
	extra := func(r peerResult) func(*pollRound) {
		return func(s *pollRound) { r.address = "d:1"; s.results = append(s.results, r) }
	}
	for _, tt := range []struct {
		name   string
		change func(*pollRound)
		want   string
	}{
		{"all empty", func(*pollRound) {}, found},
		{"own address not listed", func(s *pollRound) { s.results = s.results[1:] }, found},
		{"advertises an IP", func(s *pollRound) { s.advertise = "10.0.0.1:1" }, found},
		{"not the lowest name", func(s *pollRound) { s.self = s.results[1].hello }, "waiting for node a to create"},
		{"another has the backup", func(s *pollRound) { s.results[2].hello.Restores = true }, "waiting for node c to create"},
		{"one is silent", func(s *pollRound) { s.results[2].err = errSilence }, "waiting for c:1: no answer"},
		{"one is joining", func(s *pollRound) { s.results[2].hello.Empty = false }, "creating or joining"},
		{"one has not seen the others", func(s *pollRound) { s.results[2].hello.Roster = nil }, "node c at c:1 to reach all"},
		{"one has seen an earlier process", func(s *pollRound) { s.results[2].hello.Roster["a:1"] = "old" }, "node c at c:1 to reach all"},
		{"lists differ", func(s *pollRound) { delete(s.results[2].hello.Roster, "b:1") }, "use the same bootstrap.peers"},
		{"one answers for two", func(s *pollRound) { s.results[2].hello = s.results[1].hello }, "b:1 and c:1 both lead to node b"},
		{"duplicate name", func(s *pollRound) { s.results[2].hello.Node = "b" }, "both named b"},
		{"own address leads elsewhere", func(s *pollRound) { s.results[0].hello.Run = "twin" }, "leads to another node"},
		{"single node", func(s *pollRound) { s.results, s.advertise = s.results[:1], "10.0.0.1:1" }, "found [a]"},
		{"the only peer is a wrong answer", func(s *pollRound) { s.results = s.results[:1]; s.results[0].address = "b:1" }, "the only peer, b:1"},
		{"two of three disks lost", func(s *pollRound) { s.results[2].hello = membership.Hello{Node: "c", Cluster: "x"} }, "mqcluster recover"},
		{"one has a leader", func(s *pollRound) {
			s.results[1].err, s.results[2].hello = errSilence, membership.Hello{Cluster: "x", Led: true}
		}, "join [c:1]"},
		{"two clusters", func(s *pollRound) {
			s.results[1].hello, s.results[2].hello = membership.Hello{Cluster: "x", Led: true}, membership.Hello{Cluster: "y", Led: true}
		}, "different clusters (x, y)"},
		{"two sides of a recovery", func(s *pollRound) {
			s.results[1].hello, s.results[2].hello = membership.Hello{Cluster: "x", Led: true}, membership.Hello{Cluster: "x", Generation: "g", Led: true}
		}, "split brain"},
		{"all intended members are empty", func(s *pollRound) { s.intended = []string{"a", "b", "c"} }, found},
		{"intended members have no address", func(s *pollRound) { s.intended = []string{"a", "d", "e"} }, "may have data (d, e)"},
		{"an intended mesh peer is silent", func(s *pollRound) { s.intended = []string{"d"}; extra(peerResult{err: errSilence})(s) }, "may have data (d)"},
		{"an intended mesh peer is empty", func(s *pollRound) {
			s.intended = []string{"d"}
			extra(peerResult{hello: membership.Hello{Node: "d", Run: "run-d", Empty: true}})(s)
		}, found},
		{"the members file is unusable", func(s *pollRound) { s.listErr = denied }, "usable mesh.members_file"},
		{"the members file does not prevent a join", func(s *pollRound) {
			s.intended, s.results[2].hello = []string{"d"}, membership.Hello{Cluster: "x", Led: true}
		}, "join [c:1]"},
		{"removed before", func(s *pollRound) { s.self.Empty = false }, "only joins"},
		{"only mesh.peers", func(s *pollRound) { s.results = []peerResult{{address: "b:1", hello: s.results[1].hello}} }, "waiting for a member"},
		{"a mesh peer is silent", extra(peerResult{err: errSilence}), found},
		{"a mesh peer has data", extra(peerResult{hello: membership.Hello{Node: "d", Cluster: "x"}}), "node d at d:1 has the data"},
		{"a mesh peer has data and another secret", extra(peerResult{err: denied, hasCert: true}), "d:1 is a member of a cluster"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := agreed()
			tt.change(&s)
			v := decide(s)
			got := strings.Join(v.waits, "; ")
			if v.create != nil {
				got = fmt.Sprint("found ", v.create)
			} else if v.join != nil {
				got = fmt.Sprint("join ", v.join)
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// answers is a discoveryEnv in which only these addresses answer.
type answers struct {
	discoveryEnv
	at map[string]membership.Hello
}

func (a answers) hello(_ context.Context, address string) (membership.Hello, bool, error) {
	if h, ok := a.at[address]; ok {
		return h, h.Cluster != "", nil
	}
	return membership.Hello{}, false, errSilence
}

func TestVetoOutlastsSilence(t *testing.T) {
	var cfg config.Config
	cfg.Bootstrap.Peers, cfg.Mesh.Peers = []string{"a:1"}, []string{"d=d:1"}
	self := membership.Hello{Node: "a", Run: "run-a", Empty: true}
	at := map[string]membership.Hello{"a:1": self, "d:1": {Node: "d", Cluster: "x"}}
	s := &discoverer{env: answers{at: at}, decide: decide, advertise: "a:1", peers: peersToPoll(cfg), self: self}
	if s.pollPeers(t.Context()).create != nil {
		t.Fatal("creates a cluster beside a peer with data")
	}
	delete(at, "d:1")
	if s.pollPeers(t.Context()).create != nil {
		t.Fatal("creates a cluster when the peer with data falls silent")
	}
	at["d:1"] = membership.Hello{Node: "d", Run: "run-d", Empty: true}
	if v := s.pollPeers(t.Context()); v.create == nil {
		t.Fatalf("still waits when that peer is empty: %v", v.waits)
	}
}
