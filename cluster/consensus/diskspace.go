package consensus

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// DiskState says whether a node's disk has enough free space, is low or is full. The cluster works normally while
// a quorum of voters has enough. It stops accepting durable messages before a needed voter's Raft log can no
// longer grow, so that queues can still be emptied.
type DiskState byte

const (
	// DiskOK means that there is enough free space.
	DiskOK DiskState = iota
	// DiskLow means that the node does not lead if another can, and that durable publishes are refused if
	// there is no quorum without it.
	DiskLow
	// DiskFull means that only the reserve is left. The node refuses entries, lags and serves no clients.
	DiskFull
)

// String returns "ok", "low" or "full".
func (r DiskState) String() string {
	switch r {
	case DiskLow:
		return "low"
	case DiskFull:
		return "full"
	}
	return "ok"
}

// IsQuorumDiskLow reports whether durable messages must be refused, because there is no quorum without voters whose
// disks are low. It returns the leader's last decision, and is cheap.
func (c *Consensus) IsQuorumDiskLow() bool { return c.leaseClient.quorumDiskLow.Load() }

// diskReport is the disk state that a node last reported to the leader, and when.
type diskReport struct {
	state DiskState
	at    time.Duration
}

// isQuorumDiskLow decides for the cluster whether a quorum depends on voters whose disks are low. A voter
// that has not reported for longer than a lease does not count as healthy. known is false until a new leader
// has the reports that it needs; the previous leader's decision stands meanwhile. The caller holds mu.
func (g *leaseGranter) isQuorumDiskLow() (isLow, known bool) {
	now, timeout := g.c.now(), g.c.cfg.Lease+g.c.cfg.leaseMargin()
	voters, low, healthy, pending := 0, 0, 0, 0
	for _, s := range g.c.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		w, heard := g.disks[s.Node]
		switch {
		case heard && w.state != DiskOK:
			low++
		case heard && now-w.at <= timeout:
			healthy++
		case !heard && now-g.leaderSince <= timeout:
			pending++
		}
	}
	quorum := voters/2 + 1
	return low > 0 && healthy+pending < quorum, healthy >= quorum || healthy+pending < quorum
}

func (g *leaseGranter) recordDiskState(node string, r DiskState) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.disks[node] = diskReport{r, g.c.now()}
}

// RequestVote implements raft.Transport. A node that could not store an entry does not ask for votes.
func (t *gatedTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.checkDisk(); err != nil {
		return err
	}
	return t.NetworkTransport.RequestVote(id, target, req, resp)
}

// errDiskStalled fails the outgoing RPCs of a node whose disk hangs, so that the followers elect another
// leader. Raft's main loop waits for the disk and cannot step down, while its heartbeats would continue.
var errDiskStalled = errors.New("this node's disk is not responding")

// checkDisk returns an error if this node's disk is full or a write is stalled.
func (t *gatedTransport) checkDisk() error {
	if t.store.diskState() == DiskFull {
		return errDiskFull
	}
	if t.store.isStalled() {
		return errDiskStalled
	}
	return nil
}
