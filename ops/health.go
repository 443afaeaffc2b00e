package ops

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Ready is the readiness check of admin.Health. It reports whether the node can serve clients, or why not.
func (op *Operator) Ready() api.Readiness {
	st := op.Consensus.Status()
	r := api.Readiness{
		Lease:    st.Leased && op.Node.Admitting(),
		CaughtUp: isCaughtUp(st),
		Draining: op.drains.isUnready(),
		Removed:  errors.Is(st.PeerRefusal, consensus.ErrRemoved),
	}
	certProblem, certBlocks := op.checkOwnCerts()
	r.Serving = op.Node.Serving() && !r.Draining && !certBlocks
	if r.Removed {
		r.Reasons = []string{consensus.ErrRemoved.Error()}
		if why := op.rejoinErr.Load(); why != nil && *why != nil {
			r.Reasons = []string{"this node is no longer a member of the cluster", "it cannot rejoin automatically: " + (*why).Error()}
		}
		return r
	}
	if err := op.Members.SplitStatus().Err(); err != nil {
		r.Lease, r.Reasons = false, []string{err.Error()}
		return r
	}
	if st.LostEntries != nil {
		r.Reasons = []string{st.LostEntries.Error()}
		return r
	}
	noLease := whyNoLease(st)
	if st.Leased && !op.Members.CanServe() {
		noLease = "the node is checking that the cluster was not recovered without it"
	}
	for _, c := range []struct {
		ok  bool
		why string
	}{
		{certProblem == "" || r.Lease && !certBlocks, certProblem},
		{r.Lease, cmp.Or(op.Node.Awaiting(), noLease)},
		{r.CaughtUp, notCaughtUp},
		{op.Node.Serving(), op.whyNotServing()},
		{!r.Draining, "the node is draining"},
	} {
		if !c.ok {
			r.Reasons = append(r.Reasons, c.why)
		}
	}
	if note := singleVoterWarning(op.Store.Members(), st.Servers); r.Lease && note != "" {
		r.Notes = []string{note}
	}
	if op.Members.IsWitness() {
		r.Notes = append(r.Notes, "this node is a witness, and takes no clients")
	}
	if certProblem != "" && r.Lease && !certBlocks {
		r.Notes = append(r.Notes, certProblem)
	}
	r.Notes = append(r.Notes, op.closedListenerNotes()...)
	if failure, _ := op.Apply.FileStatus(); failure != "" {
		// The errors quote the file, and /readyz has no authentication.
		r.Notes = append(r.Notes, "apply.file cannot be applied: see the alarm apply_failed in mqcluster status")
	}
	if r.Refusing = op.Node.RefusesAll(); r.Refusing {
		r.Notes = append(r.Notes, "memory is low, and new clients are refused")
	}
	if st.Late != "" && r.Lease {
		r.Refusing = true
		r.Notes = append(r.Notes, fmt.Sprintf("the node is late (%s), and takes no new clients until it keeps up", st.Late))
	}
	if st.Overloaded && r.Lease {
		r.Notes = append(r.Notes, "a quorum of the voters is busy, so slow nodes are given more time")
	}
	return r
}

// CannotRejoin records why this removed node cannot rejoin with the bootstrap secret, for Ready to report.
func (op *Operator) CannotRejoin(why error) { op.rejoinErr.Store(&why) }

func whyNoLease(st consensus.Status) string {
	switch {
	case st.Excluded != "":
		return fmt.Sprintf("no lease: the node is much slower than the others (%s), and gets one again when it keeps up", st.Excluded)
	case st.Disk == consensus.DiskFull:
		return "the disk is full: free some disk space"
	case st.AwaitsSnapshot:
		return "the node's state is damaged: it stores Raft log entries and votes, and is waiting for a snapshot from another node"
	case st.PeerRefusal != nil:
		return "no lease: " + st.PeerRefusal.Error()
	}
	return "no lease: the node cannot reach a leader that has quorum"
}

// singleVoterWarning warns that acknowledged data is on only one disk. It returns "" unless there is one voter.
func singleVoterWarning(members []*logpb.Member, servers []consensus.Server) string {
	voter, voters := "", 0
	for _, s := range servers {
		if s.Voter {
			voter = s.Node
			voters++
		}
	}
	next := slices.IndexFunc(members, func(m *logpb.Member) bool { return m.Node != voter && !m.ServingOnly })
	switch {
	case voters != 1:
		return ""
	case next >= 0:
		return fmt.Sprintf("acknowledged data is stored only on the disk of node %s until node %s has caught up and becomes a voter", voter, members[next].Node)
	}
	return fmt.Sprintf("acknowledged data is stored only on the disk of node %s: no other node is eligible to be a voter", voter)
}

// StaleReason returns why this node's copy of the state may be out of date, or "". It does not block.
func (op *Operator) StaleReason() string {
	if err := op.Members.SplitStatus().Err(); err != nil {
		return err.Error()
	}
	return whyStale(op.Consensus.Status())
}

// whyStale implements StaleReason. It relies on the lease, because a change waits for every leaseholder.
func whyStale(st consensus.Status) string {
	switch {
	case st.LostEntries != nil:
		return st.LostEntries.Error()
	case !st.Leased:
		return whyNoLease(st)
	}
	return ""
}

const notCaughtUp = "the node has not caught up with the Raft log"

// isCaughtUp reports whether the node has applied the entry that admitted it, and has not fallen behind since. Only
// the leader can tell that, because a node does not know of entries that have not reached it.
func isCaughtUp(st consensus.Status) bool { return st.Incarnation != 0 && st.Excluded == "" }

// AcceptsClients reports whether the node would take new clients if it had a lease.
func (op *Operator) AcceptsClients() bool {
	_, certBlocks := op.checkOwnCerts()
	return op.Node.Serving() && op.drains.phase() == "" && !op.Members.IsWitness() && !op.Node.RefusesAll() && !certBlocks
}

func (op *Operator) whyNotServing() string {
	why := "the node is starting"
	if closed := op.Node.Closed(); len(closed) > 0 && !op.Node.Serving() {
		why = "no listener could be opened"
		for _, l := range closed {
			why += "; " + l.Problem
		}
	}
	return why
}

// closedListenerNotes returns the problems of the listeners that failed to open, if any other one is open.
func (op *Operator) closedListenerNotes() (notes []string) {
	if op.Node.Serving() {
		for _, l := range op.Node.Closed() {
			notes = append(notes, l.Problem)
		}
	}
	return notes
}
