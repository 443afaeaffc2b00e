package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's own LeadershipTransfer is not used. It can leave a flag set with which the node refuses every
// proposal, in later terms too (hashicorp/raft issue 696), and it may choose a dead voter. The steps here are
// the same: pause proposals, wait for a voter that has the whole log, and send it TimeoutNow. The pause
// belongs to one term, and ends with the call.

var (
	errNoOtherVoter = errors.New("there is no other voter")
	errNoSuccessor  = errors.New("no other voter took over in time: check that they are up and have caught up")
)

// stepDownWrites is how many writes a leader may need before it notices its successor: the one in progress, the
// term, and the two of a vote.
const stepDownWrites = 4

// successorPollInterval is how often a leadership transfer checks for a voter that has caught up.
const successorPollInterval = time.Millisecond

// TransferLeadership makes a responsive voter with the whole Raft log the leader. It returns nil when this
// node has stepped down, within about two election timeouts unless the disk hangs. Leader only.
func (c *Consensus) TransferLeadership() error {
	voters := c.possibleSuccessors()
	// A witness or a slow node is the last choice, because it would pass leadership on, perhaps back to this node.
	preferred := slices.DeleteFunc(slices.Clone(voters), func(s Server) bool { return c.isWitness(s.Node) || c.wouldLeadBadly(s.Node) })
	if len(preferred) < len(voters) && c.transferTo(preferred...) == nil {
		return nil
	}
	if err := c.transferTo(voters...); err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

func (c *Consensus) otherVoters() []Server {
	return slices.DeleteFunc(c.Servers(), func(s Server) bool { return !s.Voter || s.Node == c.cfg.Node })
}

// possibleSuccessors returns the other voters, except those whose version is too old to lead. Leader only.
func (c *Consensus) possibleSuccessors() []Server {
	voters := c.otherVoters()
	c.granter.mu.Lock()
	defer c.granter.mu.Unlock()
	return slices.DeleteFunc(voters, func(s Server) bool { return c.granter.isTooOld(s.Node) })
}

// transferTo pauses proposals and transfers leadership to one of the given voters.
func (c *Consensus) transferTo(voters ...Server) error {
	release, ok := c.streams.addCall()
	if !ok {
		return ErrClosed
	}
	defer release()
	lead := c.lead.Load()
	if lead == nil || !lead.paused.CompareAndSwap(false, true) {
		return ErrNotLeader
	}
	defer lead.paused.Store(false)
	return c.offerLeadership(lead, voters)
}

// offerLeadership asks one caught-up voter after another to take over, because a voter without a usable state
// refuses. It returns nil when this node has stepped down.
func (c *Consensus) offerLeadership(lead *leadership, voters []Server) error {
	err := errNoOtherVoter
	for len(voters) > 0 {
		var to Server
		if to, err = c.awaitSuccessor(lead, voters); err != nil {
			return err
		}
		if err = c.startElectionAt(lead, to); err == nil || errors.Is(err, errNoSuccessor) {
			return err
		}
		voters = slices.DeleteFunc(slices.Clone(voters), func(s Server) bool { return s == to })
	}
	return err
}

// startElectionAt sends TimeoutNow to a voter, and returns nil when this node has stepped down.
func (c *Consensus) startElectionAt(lead *leadership, to Server) error {
	failed := make(chan error, 1)
	c.trans.background.Go(func() { // the request can take rpcTimeout, which is too long a pause
		req := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(serverID(c.cfg.Node, c.cfg.Store)), Addr: []byte(c.layer.self),
		}}
		if err := c.trans.TimeoutNow(serverID(to.Node, to.Store), serverAddress(to.Node, to.Store, to.Address), &req, &raft.TimeoutNowResponse{}); err != nil {
			failed <- fmt.Errorf("ask %s to take over: %w", to.Node, err)
		}
	})
	select {
	case <-lead.ctx.Done():
		return nil
	case err := <-failed:
		return err
	case <-time.After(c.cfg.ElectionTimeout + stepDownWrites*c.store.latestWrite()):
		return errNoSuccessor
	}
}

// awaitSuccessor waits up to an election timeout for one of voters to respond and to have the whole Raft log.
func (c *Consensus) awaitSuccessor(lead *leadership, voters []Server) (Server, error) {
	began := c.now()
	defer c.trans.heartbeats.suspend()()
	// This sends heartbeats at once, and raft stores its queued proposals meanwhile. An entry that is stored
	// even later can cost the successor its election, but does no other harm.
	if err := mapRaftError(c.raft.VerifyLeader().Error()); err != nil {
		return Server{}, err
	}
	ctx, cancel := context.WithTimeout(lead.ctx, c.cfg.ElectionTimeout) // only now, or a slow disk would use it up
	defer cancel()
	for {
		for _, s := range voters {
			id := serverID(s.Node, s.Store)
			if c.trans.confirmedSince(id, lead.term, began) && c.trans.hasAckedUpTo(id, entryID{c.raft.LastIndex(), lead.term}) {
				return s, nil
			}
		}
		select {
		case <-time.After(successorPollInterval):
		case <-ctx.Done():
			if lead.ctx.Err() != nil {
				return Server{}, ErrNotLeader
			}
			return Server{}, errNoSuccessor
		}
	}
}

// pausedFuture is the raft.ApplyFuture of a proposal that is refused during a leadership transfer. The sender
// backs off and repeats the proposal.
type pausedFuture struct{}

func (pausedFuture) Error() error  { return ErrNotLeader }
func (pausedFuture) Index() uint64 { return 0 }
func (pausedFuture) Response() any { return nil }
