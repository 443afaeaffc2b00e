package consensus

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// A lease stream carries length-prefixed JSON frames. There are only a few per second and node, so being easy
// to read and to extend matters more than size.

// maxJSONFrameBytes limits a received frame. The secrets in one take a few kilobytes.
const maxJSONFrameBytes = 1 << 20

// leaseRequest asks the leader for a lease, and reports the node's identity, progress, clock and disk state.
type leaseRequest struct {
	Seq uint64 `json:"seq"`
	// Node makes a packet capture readable. The certificate is what identifies the node.
	Node  string `json:"node"`
	Store string `json:"store"`
	// Nonce identifies this start of the node. The leader proposes NodeUp if the state has another nonce, or
	// lists the node as down.
	Nonce       string    `json:"nonce"`
	Incarnation uint64    `json:"incarnation,omitempty"`
	Applied     uint64    `json:"applied"`
	Level       uint32    `json:"level"`
	Version     string    `json:"version"`
	Secrets     int64     `json:"secrets,omitempty"` // version of the secrets that the node has
	Wall        int64     `json:"wall"`              // wall time, in Unix ms
	Room        DiskState `json:"room,omitempty"`    // state of the node's disk
	selfReport
}

// leaseResponse is the leader's response to a leaseRequest, or a message that it sends unsolicited.
type leaseResponse struct {
	// Seq is that of the request. It is 0 in an unsolicited message, which the leader sends when it waits for
	// the index Want to be applied, or has new secrets.
	Seq uint64 `json:"seq,omitempty"`
	// Granted is the length of the lease in ms, counted from when the request was sent, or 0 for no lease.
	Granted     int64  `json:"granted,omitempty"`
	Incarnation uint64 `json:"incarnation,omitempty"`
	Term        uint64 `json:"term,omitempty"`
	Commit      uint64 `json:"commit,omitempty"`
	Want        uint64 `json:"want,omitempty"`
	// SecretsVersion is the version of Secrets. Both are set only if the node has another version.
	SecretsVersion int64  `json:"secrets_version,omitempty"`
	Secrets        []byte `json:"secrets,omitempty"`
	Refused        string `json:"refused,omitempty"`
	// Scarce means that durable messages must be refused, because a quorum depends on low disks. Unheard means
	// that the leader cannot decide that yet, so the previous decision stands.
	Scarce  bool `json:"scarce,omitempty"`
	Unheard bool `json:"unheard,omitempty"`
	// Behind means that some node applies entries more slowly than they are committed.
	Behind bool `json:"behind,omitempty"`
	verdict
}

// writeJSONFrame writes v as JSON after a 4-byte length, within writeTimeout.
func writeJSONFrame(conn net.Conn, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	_, err = conn.Write(append(appendLength(make([]byte, 0, 4+len(b)), len(b)), b...))
	return err
}

// readJSONFrame reads one length-prefixed frame from rd, which buffers conn, and decodes its JSON into v.
func readJSONFrame(conn net.Conn, rd *bufio.Reader, v any) error {
	b, err := readFrame(conn, rd, 0, maxJSONFrameBytes)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// leaseClient is a node's side of leases. It keeps renewing the node's lease with the leader, and thereby
// obtains an incarnation when the node has none.
type leaseClient struct {
	c *Consensus
	// expiresAt is when the lease expires, by Consensus.now, or 0 if there is none.
	expiresAt     atomic.Int64
	quorumDiskLow atomic.Bool   // the leader's last decision
	applyBehind   atomic.Bool   // likewise
	renewNow      chan struct{} // triggers a request at once
	required      atomic.Uint64 // the highest index that a leader has waited for this node to apply

	mu             sync.Mutex
	incarnation    uint64 // this node's current one
	granted        uint64 // the incarnation that grantedUntil is for
	grantedUntil   time.Duration
	secrets        []byte
	secretsVersion int64
}

func newLeaseClient(c *Consensus) *leaseClient {
	return &leaseClient{c: c, renewNow: make(chan struct{}, 1)}
}

// HasLease reports whether this node holds a valid lease, and may therefore accept and acknowledge clients'
// packets. It is false after a log store failure or lost entries. It is cheap.
func (c *Consensus) HasLease() bool {
	until := c.leaseClient.expiresAt.Load()
	return until != 0 && int64(c.now()) < until && c.store.failure.Load() == nil && c.lost.Load() == nil
}

// LacksChange reports whether this node has been told of an operator's change that it has not applied yet. The change may
// have ended a client's access, so the node must pass on no message meanwhile (P11). It is cheap.
func (c *Consensus) LacksChange() bool {
	return c.leaseClient.required.Load() > c.deps.State.AppliedIndex()
}

// require makes LacksChange true until this node has applied a committed index.
func (l *leaseClient) require(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.required.Store(max(l.required.Load(), index))
}

func (c *Consensus) leaseLeft() time.Duration {
	return max(0, time.Duration(c.leaseClient.expiresAt.Load())-c.now())
}

func (l *leaseClient) requestRenewal() { wakeup.Signal(l.renewNow) }

// setIncarnation records the node's current incarnation. A lease is valid only for the one it was granted to.
func (l *leaseClient) setIncarnation(incarnation uint64) {
	l.mu.Lock()
	l.incarnation = incarnation
	l.updateExpiry()
	l.mu.Unlock()
	l.requestRenewal() // to get another incarnation, or to report that this node has caught up
}

// dropLease ends this node's lease before its time.
func (l *leaseClient) dropLease() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.granted, l.grantedUntil = 0, 0
	l.updateExpiry()
}

// updateExpiry sets expiresAt from the last grant, or to 0 if that was for another incarnation. mu is held.
func (l *leaseClient) updateExpiry() {
	if l.incarnation == 0 || l.granted != l.incarnation {
		l.expiresAt.Store(0)
		return
	}
	l.expiresAt.Store(int64(l.grantedUntil))
}

// leaseConn carries lease requests to the leader, over a stream or, on the leader itself, by direct calls.
type leaseConn struct {
	send      func(leaseRequest) error
	responses <-chan leaseResponse // closed when the stream ends
	close     func()
}

// run connects to each leader in turn and renews the lease with it, until the node stops.
func (l *leaseClient) run() {
	ctx := l.c.ctx
	for ctx.Err() == nil {
		leader, changed := l.c.currentLeader()
		var conn *leaseConn
		var err error
		switch {
		case leader.node == "", l.c.awaitsSnapshot():
		case leader.node == l.c.cfg.Node:
			if lead := l.c.lead.Load(); lead != nil {
				conn = l.localConn(lead)
			}
		default:
			conn, err = l.dial(ctx, leader.node, changed)
		}
		if conn != nil {
			err = l.renewLoop(ctx, conn, changed)
			conn.close()
		}
		wait := l.c.cfg.renewInterval()
		if err != nil {
			l.c.log.Debug("no lease from the leader", "member", leader.node, "err", err)
			wait /= 10
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(wait):
		}
	}
}

// leaseRenewer is the state of the renewals over one leaseConn, which has one request in flight at a time.
type leaseRenewer struct {
	l              *leaseClient
	conn           *leaseConn
	seq            uint64
	sentAt         time.Duration // when the last request was sent, by the clock that measures leases
	sentTime       time.Time
	waiting, again bool   // a response is outstanding; another request is to follow it
	wantIndex      uint64 // the leader waits for this node to apply this index
}

// sendRequest sends a lease request now, or after the response to the one in flight.
func (v *leaseRenewer) sendRequest() error {
	if v.waiting {
		v.again = true
		return nil
	}
	if err := v.l.c.store.failure.Load(); err != nil {
		// The process is about to exit. If it cannot, at least its lease must expire.
		return *err
	}
	v.seq++
	v.sentAt, v.sentTime, v.waiting, v.again = v.l.c.now(), time.Now(), true, false
	return v.conn.send(v.l.newRequest(v.seq))
}

// handleResponse applies a message from the leader. It starts poll if the leader waits for an index to be
// applied, and sends the next request if one is wanted.
func (v *leaseRenewer) handleResponse(a leaseResponse, poll *time.Ticker) error {
	if a.Seq == v.seq {
		v.waiting = false
		v.l.applyResponse(a, v.sentAt)
	}
	if a.Want > v.wantIndex {
		v.wantIndex = a.Want
		v.l.require(a.Want)
		poll.Reset(appliedPollInterval)
	}
	if v.again || (a.Seq == 0 && a.Want == 0) {
		return v.sendRequest()
	}
	return nil
}

// renewOrTimeOut sends the periodic request. If one is in flight, it fails once that is half a lease old.
func (v *leaseRenewer) renewOrTimeOut() error {
	if !v.waiting {
		return v.sendRequest()
	}
	if d := time.Since(v.sentTime); d > v.l.c.cfg.Lease/2 {
		return fmt.Errorf("the leader has not responded for %v", d)
	}
	return nil
}

// renewLoop renews the lease over conn until that fails. It returns nil when ctx ends or the leader changes.
func (l *leaseClient) renewLoop(ctx context.Context, conn *leaseConn, leaderChanged <-chan struct{}) error {
	v := &leaseRenewer{l: l, conn: conn}
	renew := time.NewTicker(l.c.cfg.renewInterval())
	defer renew.Stop()
	poll := time.NewTicker(appliedPollInterval)
	defer poll.Stop()
	poll.Stop()
	err := v.sendRequest()
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-leaderChanged:
			return nil
		case <-l.renewNow:
			err = v.sendRequest()
		case <-renew.C:
			renew.Reset(wakeup.UntilNextTick(l.c.cfg.renewInterval()))
			err = v.renewOrTimeOut()
		case <-poll.C:
			if l.c.deps.State.AppliedIndex() >= v.wantIndex {
				poll.Stop()
				err = v.sendRequest()
			}
		case a, open := <-conn.responses:
			if !open {
				return errors.New("the leader closed the lease stream")
			}
			err = v.handleResponse(a, poll)
		}
	}
	return err
}

// appliedPollInterval is how often a node checks whether it has applied the index that the leader waits for.
const appliedPollInterval = 5 * time.Millisecond

func (l *leaseClient) newRequest(seq uint64) leaseRequest {
	l.c.adoptIncarnation()
	l.c.nodeMu.Lock()
	nonce, incarnation := l.c.nonce, uint64(l.c.Incarnation())
	l.c.nodeMu.Unlock()
	report := l.c.newSelfReport()
	l.mu.Lock()
	defer l.mu.Unlock()
	return leaseRequest{
		Seq: seq, Node: l.c.cfg.Node, Store: l.c.cfg.Store, Nonce: nonce, Incarnation: incarnation,
		Applied: l.c.deps.State.AppliedIndex(), Level: l.c.cfg.Level, Version: l.c.cfg.Version,
		Secrets: l.secretsVersion, Wall: l.c.deps.Wall().UnixMilli(), Room: l.c.deps.DiskState(), selfReport: report,
	}
}

// applyResponse stores the lease, disk decision and secrets in the response to a request sent at sentAt.
func (l *leaseClient) applyResponse(a leaseResponse, sentAt time.Duration) {
	if a.Refused != "" {
		l.c.log.Debug("lease refused", "err", a.Refused)
	} else if a.Seq != 0 && !a.Unheard {
		l.quorumDiskLow.Store(a.Scarce)
	}
	if a.Slow {
		l.c.prolongGivingWay()
	}
	if a.Term <= l.c.trans.silentTerm.Load() && a.Granted > 0 {
		return // This node granted it to itself before it gave way.
	}
	if a.Excluded != "" || a.Granted > 0 {
		l.c.applyVerdict(a.verdict)
	}
	l.mu.Lock()
	if a.Granted > 0 {
		l.applyBehind.Store(a.Behind)
		// A grant of an earlier leader may last longer than that of a later one.
		to := sentAt + time.Duration(a.Granted)*time.Millisecond
		if a.Incarnation != l.granted || to > l.grantedUntil {
			l.granted, l.grantedUntil = a.Incarnation, to
		}
		l.updateExpiry()
	}
	newSecrets := a.SecretsVersion != 0 && a.SecretsVersion != l.secretsVersion && a.Secrets != nil
	if newSecrets {
		l.secrets, l.secretsVersion = a.Secrets, a.SecretsVersion
	}
	l.mu.Unlock()
	if newSecrets && l.c.deps.OnSecrets != nil {
		l.c.deps.OnSecrets(a.Secrets)
	}
	l.c.adoptIncarnation()
}

// localConn returns the leaseConn with which the leader requests its own lease.
func (l *leaseClient) localConn(lead *leadership) *leaseConn {
	responses := make(chan leaseResponse, 1)
	ctx, cancel := context.WithCancel(lead.ctx)
	return &leaseConn{
		send: func(r leaseRequest) error {
			l.c.wg.Go(func() {
				a := l.c.granter.handleRequest(ctx, lead, l.c.cfg.Node, r)
				select {
				case responses <- a:
				case <-ctx.Done():
				}
			})
			return nil
		},
		responses: responses,
		close:     cancel,
	}
}

// dial opens a lease stream to the leader, and starts the goroutine that reads its responses.
func (l *leaseClient) dial(ctx context.Context, leader string, leaderChanged <-chan struct{}) (*leaseConn, error) {
	conn, err := l.c.dialLeader(ctx, leader, leaderChanged, ProtoLease)
	if err != nil {
		return nil, fmt.Errorf("dial the leader: %w", err)
	}
	responses := make(chan leaseResponse)
	ended := make(chan struct{})
	l.c.wg.Go(func() {
		defer close(responses)
		rd := bufio.NewReader(conn)
		for {
			var a leaseResponse
			if err := readJSONFrame(conn, rd, &a); err != nil {
				return
			}
			select {
			case responses <- a:
			case <-ended:
				return
			}
		}
	})
	return &leaseConn{
		send:      func(r leaseRequest) error { return writeJSONFrame(conn, r) },
		responses: responses,
		close: func() {
			close(ended)
			_ = conn.Close() // every read and write has its own deadline, so the error adds nothing
		},
	}, nil
}

// SetSecrets sets the secrets that every node keeps in memory and never on disk. The nodes receive them with
// their next lease response, and a later leader passes on what it has received. They are not committed, so
// an election can bring the previous ones back. Leader only.
func (c *Consensus) SetSecrets(b []byte) error {
	if !c.IsLeader() {
		return ErrNotLeader
	}
	l := c.leaseClient
	l.mu.Lock()
	// The version must exceed all earlier ones, including those of other leaders.
	l.secrets, l.secretsVersion = b, max(l.secretsVersion+1, time.Now().UnixNano())
	l.mu.Unlock()
	c.granter.pushToStreams()
	return nil
}

// Secrets returns this node's copy of what a leader passed to SetSecrets, or nil if it has none yet.
func (c *Consensus) Secrets() []byte {
	l := c.leaseClient
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.secrets
}
