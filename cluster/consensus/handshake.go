package consensus

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// A stream between two nodes begins with a handshake. The dialling node sends one line with its generation
// and the store ID that it expects. The other replies with an empty line, or with its reason for refusing.
//
// The certificate proves only the node ID. The handshake also keeps out members of the group as it was before
// Recover, and traffic for a node's previous data directory. Raft would accept both: a server without a
// configuration votes for any candidate, and every server accepts entries from a leader of its term or later.

const (
	maxHandshakeBytes = 1024
	handshakeTimeout  = 5 * time.Second
)

// ErrPeerRefused means that another node refuses this node's connections until an operator acts.
var ErrPeerRefused = errors.New("the other node refuses connections from this node")

// ErrRemoved accompanies ErrPeerRefused if the reason is that this node is no longer a member of the cluster.
var ErrRemoved = errors.New("this node was removed, replaced, or left out when the cluster was recovered: empty its data directory and join again")

// CheckHandshake dials a node, performs the handshake and hangs up. It returns nil if that node accepts this one.
// Without a leader, a non-voter has no other way to learn that it is refused, because its raft never dials.
func (c *Consensus) CheckHandshake(ctx context.Context, node string) error {
	conn, err := c.dialPeer(ctx, node, "", ProtoLease)
	if err != nil {
		return err
	}
	return conn.Close()
}

// dialPeer dials a node and performs the handshake. store is its expected data directory ID, or "" for any.
func (c *Consensus) dialPeer(ctx context.Context, node, store, proto string) (net.Conn, error) {
	if lost := c.lost.Load(); lost != nil {
		return nil, lost
	}
	conn, err := c.deps.Network.Dial(ctx, node, proto)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = c.explainExpiry(sendHandshake(conn, c.cfg.Generation, store))
	if !stop() {
		return nil, fmt.Errorf("node %s: %w", node, ctx.Err())
	}
	if store == "" { // otherwise the refusal may only mean that the peer has a new data directory
		c.handshakes.record(node, err)
	}
	if err != nil {
		err = fmt.Errorf("node %s: %w", node, err)
		if errors.Is(err, ErrPeerRefused) && c.handshakes.shouldLog(node, c.now()) {
			c.log.Warn("another node refuses connections from this node", "member", node, "err", err)
		}
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// dialLeader is dialPeer with a timeout. It also gives up as soon as the leader changes, because a machine
// that has lost power does not even refuse the connection.
func (c *Consensus) dialLeader(ctx context.Context, node string, leaderChanged <-chan struct{}, proto string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c.wg.Go(func() {
		select {
		case <-leaderChanged:
			cancel()
		case <-ctx.Done():
		}
	})
	return c.dialPeer(ctx, node, "", proto)
}

// sendHandshake performs the dialling side of the handshake. A refusal is returned as ErrPeerRefused.
func sendHandshake(conn net.Conn, generation, store string) error {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "%s %s\n", generation, store); err != nil {
		return ExplainCertError(err)
	}
	answer, err := readLine(conn)
	if err != nil {
		return ExplainCertError(err)
	}
	if answer != "" {
		return fmt.Errorf("%w: %s", ErrPeerRefused, answer)
	}
	return conn.SetDeadline(time.Time{})
}

// ExplainCertError turns a peer's TLS alert about this node's certificate into an ErrPeerRefused with the
// remedy. In TLS 1.3 it arrives at the first read or write after the handshake. Other errors pass unchanged.
func ExplainCertError(err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "remote error" {
		return err
	}
	// crypto/tls does not export its alerts, so they are matched by text.
	switch op.Err.Error() {
	case "tls: internal error": // a node that is waiting to join does not serve the members' protocols
		return err
	case "tls: expired certificate":
		return fmt.Errorf("%w: according to its clock, this node's certificate is not currently valid: correct the clocks of both machines", ErrPeerRefused)
	case "tls: unknown certificate authority":
		return fmt.Errorf("%w: it does not trust the CA of this node's certificate, which was replaced while this node was offline: empty this node's data directory and join again with --replace", ErrPeerRefused)
	}
	return fmt.Errorf("%w: it rejects this node's certificate (%w): unless its clock is wrong, %w", ErrPeerRefused, err, ErrRemoved)
}

// explainExpiry replaces an ErrRemoved while this node's certificate has expired, because peers send the same alert for both.
func (c *Consensus) explainExpiry(err error) error {
	if errors.Is(err, ErrRemoved) && c.deps.CertExpiry != nil && time.Now().After(c.deps.CertExpiry()) {
		return fmt.Errorf("%w: this node's certificate has expired: correct its clock if that is wrong; otherwise a voter renews it itself, and another node must join again", ErrPeerRefused)
	}
	return err
}

// acceptHandshake answers an accepted connection's handshake. On error it closes conn, and logs a refusal.
func (c *Consensus) acceptHandshake(peer string, conn net.Conn) error {
	err := c.answerHandshake(peer, conn)
	if err != nil {
		if errors.Is(err, ErrPeerRefused) && c.handshakes.shouldLog(peer, c.now()) {
			c.log.Warn("refused a connection from another node", "member", peer, "err", err)
		}
		return errors.Join(err, conn.Close())
	}
	return nil
}

// answerHandshake reads the dialling node's line, and replies. It refuses another generation, the wrong store
// ID, and every peer once this node has stopped over lost entries.
func (c *Consensus) answerHandshake(peer string, conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	line, err := readLine(conn)
	if err != nil {
		return err
	}
	generation, store, _ := strings.Cut(line, " ")
	why := ""
	switch {
	case generation != c.cfg.Generation:
		why = fmt.Sprintf("nodes %s and %s belong to different generations of the cluster, which was recovered after losing its quorum; empty the data directory of the node that was left out and join it again", peer, c.cfg.Node)
	case store != "" && store != c.cfg.Store:
		why = fmt.Sprintf("node %s has a different data directory from the one that node %s has on record", c.cfg.Node, peer)
	case c.lost.Load() != nil:
		why = fmt.Sprintf("node %s has stopped, because it has committed entries that the cluster has lost", c.cfg.Node)
	}
	if _, err := fmt.Fprintf(conn, "%s\n", why); err != nil {
		return err
	}
	if why != "" {
		return fmt.Errorf("%w: %s", ErrPeerRefused, why)
	}
	return conn.SetDeadline(time.Time{})
}

// readLine reads one line without buffering, because the bytes after it belong to the stream's protocol.
func readLine(conn net.Conn) (string, error) {
	line := make([]byte, 0, 64)
	for b := make([]byte, 1); len(line) < maxHandshakeBytes; {
		if _, err := conn.Read(b); err != nil {
			return "", err
		}
		if b[0] == '\n' {
			return string(line), nil
		}
		line = append(line, b[0])
	}
	return "", errors.New("the greeting is too long")
}

// handshakeResults remembers which peers refused this node's handshake, and limits the logging of refusals.
type handshakeResults struct {
	mu       sync.Mutex
	loggedAt map[string]time.Duration // when a refusal was last logged, by node
	results  map[string]error         // each node's last reply; nil if it accepted
}

// shouldLog allows one line in the server log per minute about refusals by or of a node.
func (r *handshakeResults) shouldLog(node string, now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.loggedAt[node]; ok && now-last < time.Minute {
		return false
	}
	if r.loggedAt == nil {
		r.loggedAt = map[string]time.Duration{}
	}
	r.loggedAt[node] = now
	return true
}

// record stores whether a node accepted or refused this node's handshake. It ignores network errors.
func (r *handshakeResults) record(node string, err error) {
	if err != nil && !errors.Is(err, ErrPeerRefused) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.results == nil {
		r.results = map[string]error{}
	}
	r.results[node] = err
}

// refusalReason returns why the peers refuse this node, preferring ErrRemoved. It returns nil if any peer
// accepts it, because a node that only some refuse may be on the surviving side of a Recover.
func (r *handshakeResults) refusalReason() (why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(r.results)) {
		switch err := r.results[node]; {
		case err == nil:
			return nil
		case why == nil || errors.Is(err, ErrRemoved) && !errors.Is(why, ErrRemoved):
			why = err
		}
	}
	return why
}
