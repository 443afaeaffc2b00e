package broker

import (
	"context"
	"errors"
	"net"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/session"
)

// Door is the connection of a connector: a client of version 5 inside the node, which has its
// session already and sends no CONNECT. It has all rights, no rate limit, and may leave its
// packets unread for as long as it likes. It is sent no message of QoS 1 or 2 before SetWindow.
type Door struct {
	net.Conn
	// SpareID is a packet id that no message has before SetWindow.
	SpareID uint16

	c        *client
	origins  bool
	received []uint16        // as the claim found them
	ctx      context.Context //nolint:containedctx // it ends with the connection
	end      context.CancelFunc
}

// ErrUnavailable says that the node takes no client now.
var ErrUnavailable = errors.New("this node has no lease, or drains")

// OpenDoor claims the session of a connector in the given version. With origins each message
// begins with a codec.Origin. The error is fsm.ErrHeld where a node has the session already.
// The door closes when ctx ends.
func (b *Broker) OpenDoor(ctx context.Context, name string, version uint64, origins bool) (*Door, error) {
	near, far := net.Pipe()
	c := newClient(b, far, ConnInfo{Listener: "connector"})
	d := &Door{Conn: near, c: c, origins: origins}
	c.id, c.user, c.version, c.expiry = fsm.ConnectorClient(name), fsm.ConnectorUser, 5, session.Never
	c.door, c.ownForm, c.in.buf = d, origins, c.in.small[:]
	d.ctx, d.end = context.WithCancel(ctx)
	context.AfterFunc(d.ctx, func() { _ = near.Close() })
	if !b.available() || !b.enter(b.ctx, c) {
		d.end()
		return nil, ErrUnavailable
	}
	b.accounts.open(c, 0, nil)
	claim := &logpb.Claim{Client: c.id, User: c.user, Expiry: c.expiry, Protocol: 5, Connector: version}
	err := c.await(&logpb.Item{Kind: &logpb.Item_Claim{Claim: claim}}, func(r fsm.Result) {
		c.own(r.Claim)
		d.received = r.Claim.Received
	})
	if c.in.connected = err == nil; c.in.connected {
		c.mu.Lock()
		d.SpareID = c.out.nextID()
		c.mu.Unlock()
		err = c.start(nil)
	}
	if err != nil {
		c.over()
		return nil, err
	}
	go c.converse() // Close waits for it
	if b.draining.Load() {
		c.retire(b.sendAway())
	}
	return d, nil
}

// Context ends as soon as either side begins to end the connection.
func (d *Door) Context() context.Context { return d.ctx }

// Close returns when the release of the session is on its way into the log.
func (d *Door) Close() error {
	d.end()
	<-d.c.done
	return nil
}

// SentAway reports whether it was the engine that ended the connection.
func (d *Door) SentAway() bool {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	return d.c.out.end.reason != 0
}

// MaxPacket is the size of the largest packet that may be written.
func (d *Door) MaxPacket() int { return d.c.packetMax }

// SetWindow says how many messages may be unacknowledged from now on.
func (d *Door) SetWindow(n int) {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	d.c.window = n
	d.c.wake()
}

// ReleaseIDs frees the packet ids of the QoS 2 messages that earlier connections brought and
// did not release. It comes before anything is written.
func (d *Door) ReleaseIDs() error {
	for _, id := range d.received {
		rel := &logpb.Rel{Client: d.c.id, Epoch: d.c.epoch, PacketId: uint32(id)}
		done := make(chan error, 1)
		d.c.submit(&logpb.Item{Kind: &logpb.Item_Rel{Rel: rel}}, func(r fsm.Result) { done <- r.Err })
		if err := <-done; err != nil {
			return err
		}
	}
	return nil
}

// allRights are those of a connector: the log has its subscriptions, and it publishes what its
// own rules let in.
type allRights struct{}

func (allRights) MayPublish(string) bool   { return true }
func (allRights) MaySubscribe(string) bool { return false }
func (allRights) MayReceive(string) bool   { return true }

// keepsZero reports whether a message that waits for this subscription is to be acknowledged
// although it was published at QoS 0.
func (c *client) keepsZero(s *session.Subscription) bool { return c.door != nil && s.Filter == c.id }

// appendPublish encodes m for c. pos is its place in the log, 0 for none.
func (c *client) appendPublish(dst []byte, m *session.Message, pos session.Pos, o codec.PublishOptions) []byte {
	c.remaining(m, &o)
	c.alias(m.Topic, &o)
	o.OmitPayload = len(m.Payload) > bufSize
	if c.door == nil || !c.door.origins {
		dst = codec.AppendPublish(dst, c.version, m, o)
	} else {
		var room [128]byte
		told := *m
		told.Properties = append(codec.AppendOrigin(room[:0], codec.Origin{Pos: pos, Stamp: m.Stamp, QoS: m.QoS, Publisher: m.Publisher}), m.Properties...)
		dst = codec.AppendPublish(dst, c.version, &told, o)
	}
	if o.OmitPayload {
		return c.appendLarge(dst, m.Payload)
	}
	return dst
}

// greetBridge answers the user properties by which a bridge of another cluster introduces itself.
func (c *client) greetBridge(connect, ack *packets.Packet) {
	if c.b.deps.Bridge == nil || len(connect.Properties.User) == 0 {
		return
	}
	ack.Properties.User, c.hasAlready = c.b.deps.Bridge(connect.Properties.User)
	c.ownForm = c.ownForm || c.hasAlready != nil
}
