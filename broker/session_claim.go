package broker

import (
	"context"
	"errors"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// claimSession proposes the claim, the command by which the connection acquires its session, and waits until
// it is applied. It returns the state of the session, or a refusal for CONNACK.
func (c *client) claimSession(p *packets.Packet, w *session.Will) (*fsm.Claimed, error) {
	cl := &logpb.Claim{
		Client: c.id, User: c.user, CleanStart: p.Connect.Clean, Expiry: c.expiry,
		Protocol: uint32(c.version), Will: willRecord(w), Address: c.info.Remote.String(), Window: uint32(c.window),
	}
	if b, ok := c.permissions().Rights.(Bearer); ok && cl.Will != nil {
		cl.Will.Bearer = b.Bearer()
	}
	r := c.takeOverAndClaim(cl)
	switch {
	case r.Err == nil:
		c.in.connected = true
		return r.Claim, c.resumeGroups(r.Claim.Subscriptions)
	case errors.Is(r.Err, fsm.ErrForeignSession):
		c.recordRefusal(refusedForeign)
		return nil, &refusal{codec.ReasonClientIDNotValid, "the client ID belongs to another user's session: use a different client ID"}
	}
	// This includes ErrUnknown, because CONNACK cannot express that the claim may have been applied.
	return nil, c.refuseUnavailable("the cluster cannot accept the connection right now: connect to another node, or try again")
}

// staleClaimTimeout is how long a claim may be in flight and still be retried after it lost to another
// connection. It is longer than an election, after which a node may also learn of an older connection.
const staleClaimTimeout = 3 * time.Second

// takeOverAndClaim ends the connection that owns the session, and then proposes the claim. If yet another
// connection has acquired the session meanwhile, it repeats both steps. After takeoverTimeout the claim
// becomes unconditional. A claim that was in flight for staleClaimTimeout is not repeated: its client has
// probably given up and reconnected, and is itself the new owner.
func (c *client) takeOverAndClaim(cl *logpb.Claim) (r fsm.Result) {
	var deadline time.Time
	got := make(chan fsm.Result, 1)
	for round := 0; ; round++ {
		// The second round gets a new deadline, because the first claim may have waited for an election, and
		// only its result shows which node to call.
		if round < 2 {
			deadline = time.Now().Add(takeoverTimeout)
		}
		ctx, cancel := context.WithDeadline(c.b.ctx, deadline)
		epoch, ended := c.endPreviousConn(ctx)
		if cl.Former, cl.Ended = &epoch, ended; ctx.Err() != nil {
			cl.Former = nil
		}
		cancel()
		submitted := time.Now()
		cost := c.acquireQuota(proto.Size(cl))
		c.b.deps.Log.Submit(&logpb.Item{Kind: &logpb.Item_Claim{Claim: cl}}, func(r fsm.Result) {
			c.releaseQuota(cost)
			if r.Err == nil {
				c.attachSession(r.Claim)
			}
			got <- r
		})
		if r = <-got; !errors.Is(r.Err, fsm.ErrHeld) || time.Since(submitted) > staleClaimTimeout {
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
