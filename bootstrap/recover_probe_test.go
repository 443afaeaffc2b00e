package bootstrap

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// A member whose configured address differs from the recorded one may be running at either.
// The race detector finds probes that share their target.
func TestBothAddressesAreProbed(t *testing.T) {
	var addresses [2]string
	var dialled [2]atomic.Bool
	for i := range addresses {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer l.Close()
		addresses[i] = l.Addr().String()
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				dialled[i].Store(true)
				conn.Close()
			}
		}()
	}
	var cfg config.Config
	cfg.Mesh.Peers = []string{"b=" + addresses[1]}
	survivor := &Survivor{Lost: []consensus.Server{{Node: "b", Address: addresses[0]}}}
	findLiveMembers(t.Context(), datadir.Dir(t.TempDir()), cfg, survivor)
	for i, address := range addresses {
		if !dialled[i].Load() {
			t.Errorf("%s was not probed", address)
		}
	}
}

// A survivor is recovered only where there is no cluster, and none comes of starting it.
func TestCheckLost(t *testing.T) {
	for _, tt := range []struct {
		name  string
		self  bool   // votes
		lost  string // the others; in capitals: no voter
		alive string
		how   LiveMember
		want  string
	}{
		{name: "two of three are gone", self: true, lost: "b c"},
		{name: "the other of two is gone", self: true, lost: "b"},
		{name: "the other of two lives", self: true, lost: "b", alive: "b", want: "start it with mqcluster run"},
		{name: "one of two others lives", self: true, lost: "b c", alive: "c", want: "c (c:1) responded"},
		{name: "one of four others lives", self: true, lost: "b c d e", alive: "c"},
		{name: "two of four others live", self: true, lost: "b c d e", alive: "c d", want: "a quorum together with this node"},
		{name: "one that serves only lives", self: true, lost: "b c D", alive: "D"},
		{name: "this one does not vote", lost: "b c d", alive: "b"},
		{name: "this one does not vote, and two do", lost: "b c d", alive: "b c", want: "a quorum together with this node"},
		{name: "a small cluster serves", self: true, lost: "b c d e", alive: "b", how: LiveMember{Serves: true}, want: "running without this node"},
		{name: "this one was removed", self: true, lost: "b c d e", alive: "b", how: LiveMember{Refuses: true}, want: "empty its data directory"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := &Survivor{Voter: tt.self}
			votes := func(node string) bool { return node == strings.ToLower(node) }
			for node := range strings.FieldsSeq(tt.lost) {
				s.Lost = append(s.Lost, consensus.Server{Node: node, Voter: votes(node)})
			}
			for node := range strings.FieldsSeq(tt.alive) {
				s.Alive = append(s.Alive, LiveMember{Node: node, Address: node + ":1", Voter: votes(node), Serves: tt.how.Serves, Refuses: tt.how.Refuses})
			}
			err := s.CheckQuorumLost()
			if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("%v, want %q", err, tt.want)
			}
		})
	}
}
