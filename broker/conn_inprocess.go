package broker

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// InProcessClient is the in-process MQTT 5 connection of a connector. It starts with its session claimed, and sends no
// CONNECT. It may publish and receive on any topic, has no client limits, and is never disconnected for reading
// slowly. It gets no QoS 1 or 2 message until SetWindow is called.
type InProcessClient struct {
	net.Conn
	// Cursor returns the position up to which the stored session is acknowledged. If it is set before
	// SetWindow, messages that the session's queue dropped after they were read into memory are not sent.
	Cursor func() session.Pos

	c        *client
	origins  bool
	pacer    *ratelimit.Pacer
	wake     *time.Timer     // wakes the writer when pacer allows the next message
	expired  []uint64        // positions of expired messages not yet reported; under client.mu
	received []uint16        // incoming QoS 2 IDs that earlier connections did not release
	ctx      context.Context //nolint:containedctx // it ends with the connection
	cancel   context.CancelFunc
}

// ErrUnavailable is returned by OpenInProcess while the node accepts no clients.
var ErrUnavailable = errors.New("this node has no lease or is draining")

// OpenInProcess opens an in-process connection that claims the session of the named connector, at the given
// version of its definition. With origins, the properties of each message begin with a codec.Origin. It
// returns fsm.ErrHeld if a node already owns the session. The connection closes when ctx ends. pacer, which
// may be nil, spaces the messages to the connector.
func (b *Broker) OpenInProcess(ctx context.Context, name string, version uint64, origins bool, pacer *ratelimit.Pacer) (*InProcessClient, error) {
	near, far := net.Pipe()
	c := newClient(b, far, ConnInfo{Listener: "connector"})
	d := &InProcessClient{Conn: near, c: c, origins: origins, pacer: pacer}
	c.id, c.user, c.version, c.expiry = fsm.ConnectorClient(name), fsm.ConnectorUser, 5, session.Never
	c.inProcess, c.ownEncoding, c.in.buf = d, origins, c.in.small[:]
	c.flow.neverStalls, c.out.receipts.isConnector = true, true
	d.ctx, d.cancel = context.WithCancel(ctx)
	context.AfterFunc(d.ctx, func() { _ = near.Close() })
	if !b.isAvailable() || !b.addConn(b.ctx, c) {
		d.cancel()
		return nil, ErrUnavailable
	}
	b.accounts.addConn(&c.limiter, c.user, 0, nil)
	claim := &logpb.Claim{Client: c.id, User: c.user, Expiry: c.expiry, Protocol: 5, Connector: version}
	err := c.submitAndWait(&logpb.Item{Kind: &logpb.Item_Claim{Claim: claim}}, func(r fsm.Result) {
		c.attachSession(r.Claim)
		d.received = r.Claim.Received
	})
	if c.in.connected = err == nil; c.in.connected {
		err = c.startSending(nil)
	}
	if err != nil {
		c.cleanUp()
		return nil, err
	}
	go c.run() // Close waits for it
	if b.draining.Load() {
		c.releaseAndDisconnect(b.withWillGrace(fsm.ReasonDrained))
	}
	return d, nil
}

// Context returns a context that is cancelled as soon as either side starts to close the connection.
func (d *InProcessClient) Context() context.Context { return d.ctx }

// Close ends the connection, and returns once its disconnect record has been submitted to the Raft log.
func (d *InProcessClient) Close() error {
	d.cancel()
	<-d.c.done
	return nil
}

// ClosedByBroker reports whether the broker, and not the connector, closed the connection.
func (d *InProcessClient) ClosedByBroker() bool {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	return d.c.out.end.reason != 0
}

// UnusedPacketIDs returns n outgoing packet IDs that are unused, and stay so until SetWindow is called.
func (d *InProcessClient) UnusedPacketIDs(n int) []uint16 {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	ids := make([]uint16, n)
	for i := range ids {
		ids[i] = d.c.out.nextPacketID()
	}
	return ids
}

// MaxPacket returns the size in bytes of the largest packet that the connector may write.
func (d *InProcessClient) MaxPacket() int { return d.c.maxPacketIn }

// SetWindow sets how many QoS 1 and 2 messages to the connector may be unacknowledged.
func (d *InProcessClient) SetWindow(n int) {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	d.c.window = n
	d.c.wakeWriter()
}

// isHeldByPacer reports whether the writer must leave the queued messages for later, and then has it woken in
// time. Pacing here, and not in the connector, lets acknowledgements pass and keeps waiting messages out of
// flight. The caller holds mu.
func (d *InProcessClient) isHeldByPacer() bool {
	c, o := d.c, &d.c.out
	if d.pacer == nil || o.qos0.len()+o.queue.len()+o.pending.q.len() == 0 {
		return false
	}
	o.qos0Since = 0 // QoS 0 must not overtake a backlog, or it could use up the whole rate.
	// Only one QoS 2 message at a time is prepared. While the window is closed, the pacer is the connector's.
	if !o.pending.canPop() && (o.pending.q.len() > 0 || c.window == 0) {
		return true
	}
	wait := d.pacer.Delay(0)
	if wait > 0 && d.wake == nil {
		d.wake = time.AfterFunc(wait, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			d.wake = nil
			c.wakeWriter()
		})
	}
	return wait > 0
}

// InFlight returns the number of messages in flight to the connector.
func (d *InProcessClient) InFlight() int {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	return d.c.out.inflight.len()
}

// Epoch returns the Raft log position of the connection's claim, which identifies it in commands.
func (d *InProcessClient) Epoch() uint64 { return d.c.epoch }

// QueuePos returns the Raft log position of the in-flight message with the given packet ID, or 0 if the message
// is not from the session's stored queue.
func (d *InProcessClient) QueuePos(id uint16) session.Pos {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	if f, ok := d.c.out.inflight.get(id); ok && f.durable {
		return f.pos
	}
	return 0
}

// Expired returns the positions up to upTo of messages that expired unsent, for a caller that advances the
// session's cursor itself.
func (d *InProcessClient) Expired(upTo session.Pos) []uint64 {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	return d.c.expiredUpTo(upTo)
}

// MarkExpired counts a request as expired and not as delivered, because its deadline passed before the connector could
// send it. The connector acknowledges it afterwards. id is 0 for QoS 0.
func (d *InProcessClient) MarkExpired(id uint16) {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	d.c.countDroppedOut(dropExpired, 1)
	if f, ok := d.c.out.inflight.get(id); ok && f.durable {
		d.expired = append(d.expired, uint64(f.pos))
	}
}

// expiredUpTo returns the unreported positions up to p of a connector's messages that expired unsent. It
// returns nil for other clients. The caller holds mu.
func (c *client) expiredUpTo(p session.Pos) []uint64 {
	if c.inProcess == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.inProcess.expired), func(at uint64) bool { return at > uint64(p) })
}

// recordIfExpired remembers the position of a connector's queued message that is skipped because it expired,
// so that it is not counted as delivered. The caller holds mu.
func (c *client) recordIfExpired(m *session.Message, pos session.Pos) {
	if c.inProcess != nil && c.b.isExpired(m) {
		c.inProcess.expired = append(c.inProcess.expired, uint64(pos))
	}
}

// pruneExpired forgets the expired positions up to cursor, once the Raft log has counted them.
func (d *InProcessClient) pruneExpired(cursor uint64) {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	d.expired = slices.DeleteFunc(d.expired, func(at uint64) bool { return at <= cursor })
}

// wasDropped reports whether the session's stored queue has discarded m since it was read into memory. It is
// false for a QoS 2 delivery that has begun, which must be completed.
func (d *InProcessClient) wasDropped(m *outMessage) bool {
	return m.durable && (m.id == 0 || m.qos == 1) && d.Cursor != nil && m.pos <= d.Cursor()
}

// ReleaseIncomingIDs frees the packet IDs of the QoS 2 messages that earlier connections published without a PUBREL.
// It must be called before the first write, and waits for the Raft log.
func (d *InProcessClient) ReleaseIncomingIDs() error {
	for _, id := range d.received {
		done := make(chan error, 1)
		d.c.submit(d.c.pubrelCommand(id), func(r fsm.Result) { done <- r.Err })
		if err := <-done; err != nil {
			return err
		}
	}
	return nil
}

// connectorPermissions lets a connector publish and receive anything, because its own rules filter messages.
// It denies SUBSCRIBE, because a connector's subscriptions come from the replicated state.
type connectorPermissions struct{}

func (connectorPermissions) MayPublish(string) bool   { return true }
func (connectorPermissions) MaySubscribe(string) bool { return false }

// MayReceiveFrom returns true, because the server has made the subscriptions.
func (connectorPermissions) MayReceiveFrom(string) bool { return true }
func (connectorPermissions) MayJoin(string) bool        { return true }
func (connectorPermissions) MayReceive(string) bool     { return true }

// acksQoS0 reports whether s is a connector's own subscription, whose messages must be acknowledged even if
// they were published at QoS 0.
func (c *client) acksQoS0(s *session.Subscription) bool {
	return c.inProcess != nil && s.Filter == c.id
}

// appendPublish appends m to dst as a PUBLISH for c, with its remaining expiry, topic alias and origin. pos
// is its Raft log position, or 0, and read may be nil. The writer sends a large or shared payload without copying it.
func (c *client) appendPublish(dst []byte, m *session.Message, pos session.Pos, read *storeRead, o codec.PublishOptions) []byte {
	c.setRemainingExpiry(&c.b.clock, m, &o)
	c.setTopicAlias(m.Topic, &o)
	if len(o.SubscriptionIDs) > 1 && c.version == 5 && c.inProcess == nil && !c.b.deps.SeparateCopies() {
		c.addToReport(&c.singleCopies, 1)
	}
	read.holdForWrite()
	o.OmitPayload = len(m.Payload) > bufSize || read != nil && read.isPooled && len(m.Payload) > smallRead
	if c.inProcess != nil {
		c.inProcess.pacer.Record()
	}
	if c.inProcess == nil || !c.inProcess.origins {
		dst = c.encodePublish(dst, m, o)
	} else {
		var buf [128]byte
		withOrigin := *m
		withOrigin.Properties = append(codec.AppendOrigin(buf[:0], codec.Origin{Pos: pos, Stamp: m.Stamp, QoS: m.QoS, Publisher: m.Publisher, Deadline: m.Deadline}), m.Properties...)
		dst = codec.AppendPublish(dst, c.version, &withOrigin, o)
	}
	if o.OmitPayload {
		return c.appendLarge(dst, m.Payload, read)
	}
	return dst
}
