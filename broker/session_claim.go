package broker

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// claimSession proposes the claim, the command by which the connection acquires its session, and waits until
// it is applied. It returns the state of the session, or a refusal for CONNACK.
func (c *client) claimSession(p *packets.Packet, w *session.Will, turn claimTurn) (*fsm.Claimed, error) {
	cl := &logpb.Claim{
		Client: c.id, User: c.user, CleanStart: p.Connect.Clean, Expiry: c.expiry,
		Protocol: uint32(c.version), Will: willRecord(w), Address: c.info.Remote.String(), Window: uint32(c.window),
		KeepAlive: uint32(p.Connect.Keepalive),
	}
	if !cl.CleanStart { // The session may be a member of a share group, and now have another certificate or JWT.
		cl.Reader = readerOf(c)
	}
	if local, ok := c.sock.conn.LocalAddr().(*net.TCPAddr); ok {
		cl.Port = uint32(local.AddrPort().Port())
	}
	if b, ok := c.permissions().Rights.(Bearer); ok {
		bearer := b.Bearer(c.shortName(cl.Will.GetTopic()))
		if cl.TokenRoles, cl.OwnsClient = bearer.GetRoles(), b.OwnsClientID(); cl.Will != nil {
			cl.Will.Bearer = bearer
		}
	}
	if len(c.info.Certificates) > 0 {
		cert := c.info.Certificates[0]
		const maxSerial = 64 // Another CA can choose any length.
		cl.Cert = &logpb.PresentedCert{
			Serial: auth.Shorten(cert.SerialNumber.Text(16), maxSerial), NotBefore: cert.NotBefore.Unix(), NotAfter: cert.NotAfter.Unix(),
		}
	}
	if c.info.Profile != nil {
		sent := c.credentials()
		sent.Username, sent.Password = string(p.Connect.Username), p.Connect.Password
		cl.Profile = c.info.Profile(sent)
		c.info.Profile = nil // It holds the state of the handshake.
	}
	r := c.takeOverAndClaim(cl, turn)
	switch {
	case r.Err == nil:
		c.in.connected = true
		c.reportEMQXFilters(r.Claim.Subscriptions)
		return r.Claim, c.resumeGroups(r.Claim.IsMember)
	case errors.Is(r.Err, fsm.ErrForeignSession):
		c.recordRefusal(refusedForeign)
		return nil, &refusal{codec.ReasonClientIDNotValid, "the client ID belongs to another user's session: use a different client ID"}
	case c.tenant != nil && errors.Is(r.Err, fsm.ErrRefused):
		return nil, c.refuseForTenant(r.Err)
	}
	// This includes ErrUnknown, because CONNACK cannot express that the claim may have been applied.
	return nil, c.refuseUnavailable("the cluster cannot accept the connection right now: connect to another node, or try again")
}

// claimTurn is a client's place among those whose claims the cluster is applying.
type claimTurn struct {
	end func() // may be called more than once
	// slow ends the turn unless the claim is submitted within maxClaimPreparation. A hung node, the old broker of
	// a migration or one user's full quota would otherwise keep all other clients waiting.
	slow  *time.Timer
	start loginStart
}

const maxClaimPreparation = 100 * time.Millisecond

// awaitTurn waits until the cluster has capacity for the claim. It returns a refusal if the claim has become
// pointless meanwhile, or harmful: a client that gave up may have connected again, and would be taken over by
// its own earlier attempt.
func (c *client) awaitTurn(start loginStart) (claimTurn, error) {
	end := func() {}
	if asked := time.Now(); c.info.AwaitTurn != nil {
		end = c.info.AwaitTurn(func() bool {
			waited := time.Since(asked)
			superseded := start.isSupersededBy(c.b.deps.Log.Holder(c.id))
			return superseded || waited > c.cfg.ConnectTimeout || c.hasHungUp(waited) || !c.b.isAvailable() || c.shouldStopReading()
		})
	}
	switch {
	case end != nil && c.isAbandonedTakeover(start):
		end()
	case end != nil:
		return claimTurn{end, time.AfterFunc(maxClaimPreparation, end), start}, nil
	case !c.b.isAvailable():
		return claimTurn{}, c.refuseUnavailable("this node stopped serving while the client waited for its turn")
	}
	return claimTurn{}, errWaitedTooLong // the listener reports a long wait
}

var errWaitedTooLong = &refusal{codec.ReasonServerBusy, "the client has waited too long"}

// hasHungUp reports whether the client has closed its connection after a long wait for CONNACK: for waited in this
// process, or in the kernel's backlog. Some clients send their messages and close at once. Those are served, unless
// they have to wait as long.
func (c *client) hasHungUp(waited time.Duration) bool {
	socket, _ := tcpStateOf(c.sock.conn)
	c.in.peerClosed = socket.peerClosed && max(waited, socket.idle) > staleClaimTimeout
	return c.in.peerClosed
}

// isAbandonedTakeover reports whether the claim would end another connection for a client that has closed this one,
// either after a slow login or having sent only its CONNECT. TCP can deliver a CONNECT that a full backlog dropped long
// after the client has connected again. With TLS or WebSocket, which buffer input of their own, the handshake of such a
// connection fails. A proxy can hide the close, so a slow login never ends a connection that is newer than its CONNECT.
func (c *client) isAbandonedTakeover(start loginStart) bool {
	holder := c.b.deps.Log.Holder(c.id)
	if holder.Node == "" {
		return false
	}
	if start.isSupersededBy(holder) {
		return true
	}
	socket, _ := tcpStateOf(c.sock.conn)
	sentOnlyConnect := sockets.Underlying(c.sock.conn) == c.sock.conn && c.in.r == c.in.w && !socket.unread
	return socket.peerClosed && (sentOnlyConnect || time.Since(start.at) > staleClaimTimeout)
}

// isSupersededBy reports whether the client has probably given up this login, and is itself the holder of the session.
func (s loginStart) isSupersededBy(holder fsm.Holder) bool {
	return time.Since(s.at) > staleClaimTimeout && holder.Epoch.Index() > s.applied
}

// staleClaimTimeout is how long a claim may be in flight and still be retried after it lost to another
// connection. It is longer than an election, after which a node may also learn of an older connection.
const staleClaimTimeout = 3 * time.Second

// takeOverAndClaim ends the connection that owns the session, and then proposes the claim. If yet another
// connection has acquired the session meanwhile, it repeats both steps. From the third round on, the claim becomes
// unconditional after takeoverTimeout. An earlier one must not, because it would end the client's next connection if it
// were applied late. A claim that was in flight for staleClaimTimeout is not repeated: its client has probably given
// up and reconnected, and is itself the new owner.
func (c *client) takeOverAndClaim(cl *logpb.Claim, turn claimTurn) (r fsm.Result) {
	var deadline time.Time
	got := make(chan fsm.Result, 1)
	for round := 0; ; round++ {
		if c.isAbandonedTakeover(turn.start) {
			return fsm.Result{Err: fsm.ErrHeld}
		}
		// The second round gets a new deadline, because the first claim may have waited for an election, and
		// only its result shows which node to call.
		if round < 2 {
			deadline = time.Now().Add(takeoverTimeout)
		}
		ctx, cancel := context.WithDeadline(c.b.ctx, deadline)
		epoch, ended := c.endPreviousConn(ctx, cl)
		if cl.Former, cl.Ended = &epoch, ended; round >= 2 && ctx.Err() != nil {
			cl.Former = nil
		}
		cancel()
		submitted := time.Now()
		cost := c.limiter.acquireQuota(c, proto.Size(cl))
		turn.slow.Stop()
		c.b.deps.Log.Submit(&logpb.Item{Kind: &logpb.Item_Claim{Claim: cl}}, func(r fsm.Result) {
			c.limiter.releaseQuota(cost)
			if r.Err == nil {
				c.attachSession(r.Claim)
			}
			got <- r
		})
		r = <-got
		turn.end()
		if !errors.Is(r.Err, fsm.ErrHeld) || time.Since(submitted) > staleClaimTimeout || c.hasHungUp(0) {
			return r
		}
	}
}

// willRecord converts a will, which may be nil, to its form in the Raft log.
func willRecord(w *session.Will) *logpb.Will {
	if w == nil {
		return nil
	}
	m := &w.Message
	r := &logpb.Will{
		Topic: m.Topic, Payload: m.Payload, Qos: uint32(m.QoS), Retain: m.Retain, Properties: m.Properties, Delay: w.Delay,
	}
	if w.HasExpiry {
		r.Expiry = &w.Expiry
	}
	return r
}
