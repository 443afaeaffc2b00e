package consensus

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

type acceptingTransport struct{ fullTransport }

func (acceptingTransport) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, _ *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	resp.Success = true
	return nil
}

func TestDeposedLeaderSendsNoEntries(t *testing.T) {
	trans := fencedTransport{acceptingTransport{}, &raftlog.OrderedVotes{StableStore: raft.NewInmemStore()}}
	req := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, PrevLogTerm: 2, Entries: []*raft.Log{{Index: 8, Term: 2}}}
	for _, term := range []uint64{2, 3} {
		noError(t, trans.votes.SetUint64(raftlog.KeyTerm, term))
		var resp raft.AppendEntriesResponse
		err := trans.AppendEntries("n2/s", "n2", req, &resp)
		if want := term == req.Term; resp.Success != want || (err == nil) != want {
			t.Errorf("in term %d: sent %t, %v", term, resp.Success, err)
		}
	}
}
