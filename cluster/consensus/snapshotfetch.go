package consensus

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// A node without a usable state fetches a snapshot over ProtoSnapshot. The stream carries a snapshotRequest,
// a snapshotResponse and then the archive that raft would send.

// fetchWarnInterval is how often the server log says why no snapshot has arrived.
const fetchWarnInterval = 15 * time.Second

// snapshotRequest asks a peer for a snapshot that reaches at least MinIndex.
type snapshotRequest struct {
	// MinIndex is where the receiver's own snapshot ends. Its log may not reach further back.
	MinIndex uint64 `json:"min_index"`
}

// snapshotResponse describes the snapshot that follows it on the stream, or says why the peer sends none.
type snapshotResponse struct {
	Meta  raft.SnapshotMeta `json:"meta"`
	Error string            `json:"error,omitempty"`
}

// fetchSnapshotLoop asks the other nodes for a snapshot for as long as this node's state is not usable.
func (c *Consensus) fetchSnapshotLoop(ctx context.Context) {
	if !c.awaitsSnapshot() {
		return
	}
	warn := rate.Sometimes{Interval: fetchWarnInterval}
	for backoff.Sleep(ctx, c.cfg.HeartbeatTimeout/2) && c.awaitsSnapshot() {
		// Without a leader, this node could not tell that a snapshot's entries are committed.
		err := errors.New("the cluster has no leader")
		if leader, ok := c.Leader(); ok {
			err = c.fetchFromPeers(ctx, leader)
		}
		if err != nil && ctx.Err() == nil {
			warn.Do(func() { c.log.Warn("the rebuild is waiting for a snapshot from another node", "err", err) })
		}
	}
	if !c.awaitsSnapshot() {
		c.log.Info("restored the state from another node's snapshot", "index", c.snapshotIndex())
	}
}

// fetchFromPeers asks each peer for a snapshot until one is installed. It tries the leader first, whose
// snapshot can always be brought up to date.
func (c *Consensus) fetchFromPeers(ctx context.Context, leader string) error {
	peers := slices.DeleteFunc(c.Servers(), func(s Server) bool { return s.Node == c.cfg.Node })
	if i := slices.IndexFunc(peers, func(s Server) bool { return s.Node == leader }); i > 0 {
		peers[0], peers[i] = peers[i], peers[0]
	}
	var errs []error
	for _, peer := range peers {
		if c.deps.OnAddress != nil {
			c.deps.OnAddress(peer.Node, peer.Address)
		}
		err := c.fetchSnapshotFrom(ctx, peer)
		if err == nil {
			return nil
		}
		errs = append(errs, fmt.Errorf("node %s: %s", peer.Node, err.Error()))
	}
	return errors.Join(errs...)
}

// fetchSnapshotFrom downloads a peer's snapshot and installs it as this node's state.
func (c *Consensus) fetchSnapshotFrom(ctx context.Context, peer Server) error {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := c.dialPeer(dialCtx, peer.Node, peer.Store, ProtoSnapshot)
	if err != nil {
		return err
	}
	defer conn.Close()
	hangUp := func() { _ = conn.Close() } // ends the read that is in progress
	defer context.AfterFunc(ctx, hangUp)()
	if err := writeJSONFrame(conn, snapshotRequest{MinIndex: c.snapshotIndex()}); err != nil {
		return err
	}
	// If the peer takes too long to make a new snapshot, the next attempt finds it finished.
	rd := bufio.NewReader(withStallTimeout(conn, hangUp))
	var answer snapshotResponse
	if err := readJSONFrame(conn, rd, &answer); err != nil {
		return err
	}
	if answer.Error != "" {
		return errors.New(answer.Error)
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	m := answer.Meta
	sink, err := c.snaps.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, nil)
	if err != nil {
		return err
	}
	if _, err = io.CopyN(sink, rd, m.Size); err == nil {
		err = c.installFetchedSnapshot(ctx, sink, entryID{m.Index, m.Term})
	}
	if err != nil {
		return errors.Join(fmt.Errorf("snapshot at entry %d: %w", m.Index, err), sink.Cancel())
	}
	return nil
}

// AcceptSnapshot sends this node's snapshot to a peer whose state is damaged, and closes conn.
func (c *Consensus) AcceptSnapshot(peer string, conn net.Conn) {
	release, ok := c.streams.addConn(conn)
	if !ok {
		return
	}
	defer release()
	if c.acceptHandshake(peer, conn) != nil {
		return
	}
	if err := c.sendSnapshot(conn); err != nil && c.ctx.Err() == nil {
		c.log.Warn("failed to send a snapshot to a node that is being rebuilt", "member", peer, "err", err)
	}
}

// sendSnapshot reads a snapshotRequest from conn, and responds with a snapshot or an error text.
func (c *Consensus) sendSnapshot(conn net.Conn) error {
	var req snapshotRequest
	if err := readJSONFrame(conn, bufio.NewReader(conn), &req); err != nil {
		return err
	}
	meta, data, err := c.openSnapshotCovering(req.MinIndex)
	if err != nil {
		return writeJSONFrame(conn, snapshotResponse{Error: err.Error()})
	}
	defer data.Close()
	if err := writeJSONFrame(conn, snapshotResponse{Meta: *meta}); err != nil {
		return err
	}
	out := &stallConn{Conn: conn}
	_ = out.SetWriteDeadline(time.Now().Add(transferStallTimeout)) // It only notes the timeout.
	_, err = io.Copy(out, data)
	return err
}

// openSnapshotCovering opens an intact snapshot that reaches at least index. If there is none, it asks the
// compactor for one and fails, so that the peer has to try again.
func (c *Consensus) openSnapshotCovering(index uint64) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if c.awaitsSnapshot() {
		return nil, nil, errors.New("its state is damaged too")
	}
	list, err := c.snaps.List()
	if err != nil {
		return nil, nil, err
	}
	if len(list) > 0 && list[0].Index >= index && !c.snaps.info().Damaged {
		return c.snaps.Open(list[0].ID)
	}
	if applied := c.raft.AppliedIndex(); applied < index {
		return nil, nil, fmt.Errorf("it has applied only %d of the %d entries that are needed", applied, index)
	}
	c.compactor.requestSnapshot()
	return nil, nil, errors.New("it is taking a snapshot")
}
