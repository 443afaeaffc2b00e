package ops

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestOneDisk(t *testing.T) {
	a, b := &logpb.Member{Node: "a"}, &logpb.Member{Node: "b"}
	serving := &logpb.Member{Node: "c", ServingOnly: true}
	for _, tt := range []struct {
		members []*logpb.Member
		voters  string
		want    string
	}{
		{[]*logpb.Member{a}, "a", "disk of node a: no other node"},
		{[]*logpb.Member{a, serving}, "a", "disk of node a: no other node"},
		{[]*logpb.Member{a, b}, "a", "until node b has caught up and becomes a voter"},
		{[]*logpb.Member{a, b}, "a b", ""},
		{[]*logpb.Member{a, b, serving}, "a b", ""},
	} {
		var servers []consensus.Server
		for _, m := range tt.members {
			servers = append(servers, consensus.Server{Node: m.Node, Voter: strings.Contains(tt.voters, m.Node)})
		}
		if got := singleVoterWarning(tt.members, servers); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%d members, %s vote: %q, want %q", len(tt.members), tt.voters, got, tt.want)
		}
	}
}

func TestWhyNoLease(t *testing.T) {
	for want, st := range map[string]consensus.Status{
		"cannot reach a leader": {},
		"the disk is full":      {Disk: consensus.DiskFull},
		"correct the clocks":    {PeerRefusal: errors.New("correct the clocks")},
	} {
		if got := whyNoLease(st); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// The state may be older than what raft knows of the group, and never newer.
func TestWithServers(t *testing.T) {
	state := []*logpb.Member{{Node: "b", Store: "1", Version: "v1"}, {Node: "c", Store: "1", Voter: true}}
	got := mergeRaftServers(state, []consensus.Server{
		{Node: "b", Store: "1", Voter: true}, {Node: "a", Store: "1", Address: "a:1", Voter: true}, {Node: "c", Store: "2"},
	})
	var lines []string
	for _, m := range got {
		line := m.Node + " " + m.Version + m.Address
		if m.Voter {
			line += " votes"
		}
		lines = append(lines, line)
	}
	if diff := cmp.Diff([]string{"a a:1 votes", "b v1 votes", "c  votes"}, lines); diff != "" {
		t.Error(diff)
	}
	if state[0].Voter {
		t.Error("the state's record was changed")
	}
}

func TestWhyStale(t *testing.T) {
	for _, tt := range []struct {
		status consensus.Status
		want   string
	}{
		{consensus.Status{Leased: true, CommitIndex: 5, AppliedIndex: 5}, ""},
		{consensus.Status{Leader: "b", CommitIndex: 5, AppliedIndex: 5, Standing: consensus.Standing{Excluded: consensus.CauseDisk}}, "much slower than the others (disk)"},
		{consensus.Status{Leader: "b", CommitIndex: 5, AppliedIndex: 5}, "no lease"},
		{consensus.Status{CommitIndex: 5, AppliedIndex: 5, LostEntries: &consensus.LostEntries{First: 4, Last: 5}}, "entries_lost"},
	} {
		if got := whyStale(tt.status); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: %q, want %q", tt.status, got, tt.want)
		}
	}
}
