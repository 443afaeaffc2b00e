package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Relay forwards packets in both directions for one connection of a Bridge.
type Relay struct {
	*Bridge
	link          *remoteConn
	session       SessionConn
	local, remote side
	outSubs       []session.Subscription // the filters of the connector's local session
	mig           migrationConn
	requests      sockets.Withdrawer
	filtered      chan filteredMessage // for filteredLoop

	// State of setUp. spareIDs are packet IDs that are unused until it returns.
	spareIDs             []uint16
	filters              []string // that are or may be subscribed to on the remote broker
	problem              error
	drained, drainFailed bool // drainFailed: the remote queue did not empty in time
	copying              bool // see copyingFilter
	currentStep          atomic.Pointer[string]
	isSetUp              atomic.Bool

	// Packets from the remote broker, and their counts, for setUp.
	responses    chan []byte
	resendAcks   chan codec.AckPacket
	ponged       chan struct{}
	pings, pongs atomic.Int64
	received     atomic.Int64 // packets that occupy a slot of its in-flight window
	releasedIDs  atomic.Int32 // PUBCOMPs in response to releaseRemoteIDs

	resendsUpTo   atomic.Uint64 // resendRetained sends the QoS 0 retained messages up to this position.
	initial       initialRetained
	sample        readBackState
	swap          swapDedup
	qos0          qos0Progress
	copied        map[session.Pos]bool // see isRepeatedCopy
	warnDowngrade sync.Once
}

// SessionConn is what a relay needs of a broker.InProcessClient, whose messages begin with a codec.Origin.
type SessionConn interface {
	net.Conn
	Context() context.Context
	MaxPacket() int
	SetWindow(int)
	InFlight() int
	ReleaseIncomingIDs() error
	UnusedPacketIDs(n int) []uint16
	QueuePos(id uint16) session.Pos
	MarkExpired(id uint16)
}

// side is one of a relay's two connections, local or remote, with the packets in flight to it.
type side struct {
	*client.Conn
	way       spec.Direction // of the messages that it sends
	name      string         // for error messages
	viaName   string         // in the keyVia property
	maxPacket int
	inflight  inflight
	writeMu   sync.Mutex // orders writes; see Relay.undoStaleWill
}

func (s *side) write(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	return s.Write(b)
}

// Connect logs in to the remote broker, and returns a Relay to run. The caller must already own the
// connector's local session, because a node that is refused it must not take over the remote one.
func (b *Bridge) Connect(ctx context.Context) (*Relay, error) {
	l, err := b.login(ctx, client.ConnectOptions{ClientID: b.clientID()})
	if err == nil && b.Migration != nil {
		l, err = b.beginMigration(ctx, l)
	}
	if err != nil {
		return nil, err
	}
	return &Relay{
		Bridge: b, link: l, outSubs: b.Spec.Subscriptions(spec.Out), copied: map[session.Pos]bool{}, qos0: qos0Progress{moved: make(chan struct{}, 1)},
		responses: make(chan []byte, 1), resendAcks: make(chan codec.AckPacket, l.ReceiveMaximum), ponged: make(chan struct{}, 1),
		mig: migrationConn{checkDue: make(chan struct{}, 1)}, filtered: make(chan filteredMessage, maxFilteredBatch),
	}, nil
}

// Run relays until either side fails, and closes both. The next connection resends what was in flight.
func (r *Relay) Run(conn SessionConn) error {
	ctx, cancel := context.WithCancelCause(conn.Context())
	defer cancel(nil)
	r.session = conn
	r.resetHeld()
	r.resendsUpTo.Store(math.MaxUint64)
	r.spareIDs = r.session.UnusedPacketIDs(r.link.ReceiveMaximum)
	r.local = side{Conn: client.New(conn, codec.Version5), way: spec.Out, name: "this cluster", viaName: r.Cluster, maxPacket: conn.MaxPacket()}
	r.remote = side{Conn: r.link.Conn, way: spec.In, name: "the remote broker", viaName: r.remoteViaName(r.link), maxPacket: r.link.MaxPacket}
	r.remote.inflight.setWindow, r.remote.inflight.maxBytes = conn.SetWindow, r.InflightBytes
	r.requests = sockets.Withdrawer{Conn: r.link.NetConn(), Unsent: true, OnReset: func() { cancel(errRequestWithdrawn) }}
	if !r.link.SessionPresent {
		// The remote broker starts its packet IDs again, and one still in use here would swallow a message.
		if err := conn.ReleaseIncomingIDs(); err != nil {
			cancel(err)
		}
	}
	var parts sync.WaitGroup
	if ctx.Err() == nil {
		parts.Go(func() { cancel(r.forwardLoop(ctx, &r.local, &r.remote)) })
		parts.Go(func() { cancel(r.forwardLoop(ctx, &r.remote, &r.local)) })
		parts.Go(func() { cancel(r.setUpAndServe(ctx)) })
		parts.Go(func() { cancel(r.rejectionLoop(ctx)) })
		parts.Go(func() { cancel(r.filteredLoop(ctx)) })
		parts.Go(func() { cancel(r.keepAliveLoop(ctx)) })
		parts.Go(func() { cancel(r.stopGracefully(ctx)) })
		if r.Migration != nil {
			parts.Go(func() { cancel(r.retainedCheckLoop(ctx)) })
		}
	}
	<-ctx.Done()
	_, _ = conn.Close(), r.link.Close()
	parts.Wait()
	return r.recordEnd(context.Cause(ctx))
}

// recordEnd updates the failure counts after a connection has ended with err, and returns err with context.
func (r *Relay) recordEnd(err error) error {
	if (errors.Is(err, errRemoteClosed) || errors.Is(err, errStalled)) && r.remote.inflight.awaitsPubcomp() {
		r.pubrelFailures++
	} else if r.pubrelFailures < strikesToIsolate {
		r.pubrelFailures = 0
	}
	if step := r.currentStep.Load(); step != nil && errors.Is(err, errRemoteClosed) {
		return fmt.Errorf("%w when it %s", err, *step)
	}
	if errors.Is(err, errStalled) {
		r.stalled.Store(true)
	}
	if !r.suspect.recordDisconnect(&r.remote.inflight, err) {
		return err
	}
	if r.suspect.isBrokerAtFault() {
		return fmt.Errorf("%w on each of the last %d messages: check the permissions on that broker, and try retain: false", err, sink.StallThreshold)
	}
	return fmt.Errorf("%w: %w", ErrSuspect, err)
}

// setUpAndServe runs setUp, lets the queued messages flow, and then runs confirmQoS0Loop until ctx ends.
func (r *Relay) setUpAndServe(ctx context.Context) error {
	if err := r.setUp(ctx); err != nil {
		return err
	}
	if r.Migration != nil {
		r.mig.ended = ctx.Done()
		r.Migration.relay.Store(r)
		defer r.Migration.relay.Store(nil)
	}
	r.OnReady(r.problem)
	r.remote.inflight.openWindow(r.link.ReceiveMaximum, r.suspect.shouldIsolate())
	r.isSetUp.Store(true)
	return r.confirmQoS0Loop(ctx)
}

// forwardLoop forwards the packets of one side to the other. Packets that arrive together share a write.
func (r *Relay) forwardLoop(ctx context.Context, from, to *side) error {
	var out []byte
	for {
		frame, err := from.ReadPacket()
		if err != nil && !errors.Is(err, client.ErrTruncated) {
			return from.wrapIOError(err)
		}
		var taken bool
		if from == &r.remote {
			var failed error
			if out, taken, failed = r.dropSwapDuplicate(ctx, out, frame, err == nil); failed != nil {
				return failed
			}
		}
		switch kind := codec.FrameType(frame); {
		case taken:
		case r.Migration != nil && kind == codec.TypePingresp:
			out = r.relayPingresp(out, packet{frame, from, to})
		case r.Migration != nil && from == &r.remote && r.mig.consumeTestAck(frame):
		case kind == codec.TypePublish:
			out, err = r.relayPublish(ctx, out, packet{frame, from, to}, err)
		case kind >= codec.TypePuback && kind <= codec.TypePubcomp:
			out, err = r.relayAck(ctx, out, packet{frame, from, to})
		case kind == codec.TypeDisconnect:
			err = from.wrapIOError(client.DisconnectReason(frame))
		default:
			r.dispatchResponse(frame)
		}
		if _, refused := errors.AsType[client.Reason](err); refused {
			_ = to.write(out) // Without these acknowledgements, the next connection would send duplicates.
		}
		if err != nil {
			return err
		}
		if !from.HasPacket() || len(out) > 64<<10 {
			if err := to.write(out); err != nil {
				return to.wrapIOError(err)
			}
			if out = nil; from == &r.local {
				r.qos0.markWritten()
			}
		}
	}
}

// packet is an encoded MQTT packet that is being forwarded from one side to the other.
type packet struct {
	frame    []byte
	from, to *side
}

// relayPublish appends the PUBLISH k to out, translated for its destination. It acknowledges a message that
// is dropped or rejected instead. truncated is client.ErrTruncated or nil.
func (r *Relay) relayPublish(ctx context.Context, out []byte, k packet, truncated error) ([]byte, error) {
	var p codec.PublishPacket
	if err := codec.ParsePublish(k.frame, k.from.Version, &p); err != nil {
		return nil, fmt.Errorf("%s sent a malformed message: %w", k.from.name, err)
	}
	var origin codec.Origin
	if k.from == &r.local {
		var err error
		if origin, p.Properties, err = codec.CutOrigin(p.Properties); err != nil {
			return nil, err
		}
	} else if p.QoS > 0 {
		r.received.Add(1)
	}
	src := &session.Message{
		Topic: string(p.Topic), Payload: p.Payload, Properties: p.Properties, QoS: p.QoS, Retain: p.Retain,
		Publisher: origin.Publisher, Deadline: origin.Deadline,
	}
	m, err := r.translate(k, &p, src, origin)
	if err != nil {
		return nil, err
	}
	if m == nil {
		return out, r.ackFiltered(ctx, k.from, &p)
	}
	o := codec.PublishOptions{QoS: p.QoS, Dup: p.Dup, Retain: m.Retain, PacketID: p.PacketID, Expiry: p.Expiry, HasExpiry: p.HasExpiry}
	if o.QoS == 2 && k.to == &r.remote && r.shouldDowngrade(src.Topic) {
		o.QoS = 1
	}
	unfit := cmp.Or(truncated, k.to.checkAcceptable(m, o))
	if unfit == nil && k.to == &r.remote {
		if unfit = r.suspect.checkQueued(src); unfit != nil && p.QoS == 2 {
			r.remote.inflight.skipPubrel(p.PacketID) // QoS 2 itself may be what makes the broker disconnect.
		}
	}
	switch {
	case unfit != nil:
		if err := r.Reject(ctx, r.newRejection(src, k.from.way, p.PacketID, unfit)); err != nil {
			return out, err
		}
		return out, k.from.ackDropped(p.QoS, p.PacketID)
	case src.Deadline != 0:
		return nil, r.relayRequest(ctx, out, inflightMessage{Message: src, pos: origin.Pos, qos: o.QoS}, m, o)
	case p.QoS > 0:
		k.to.inflight.add(p.PacketID, inflightMessage{Message: src, pos: origin.Pos, qos: o.QoS})
	case k.to == &r.local || !r.stalled.Load(): // A write to a stalled broker does not show delivery.
		r.OnForwarded(k.from.way, src.Topic)
	}
	return codec.AppendPublish(out, k.to.Version, m, o), nil
}

// translate returns src with the topic, properties and retain flag for its destination, or nil to drop it.
func (r *Relay) translate(k packet, p *codec.PublishPacket, src *session.Message, origin codec.Origin) (_ *session.Message, err error) {
	topic, _, wanted := r.Spec.Topics.Map(k.from.way, src.Topic)
	if !wanted && k.from == &r.local {
		topic, wanted = r.mapByPreviousRules(src.Topic, p.PacketID)
	}
	if r.Migration != nil {
		held, err := r.dropForMigration(k, p, topic)
		if err != nil {
			return nil, err
		}
		wanted = wanted && !held
	}
	properties, fresh := addVia(src, k.from.viaName, k.to.viaName)
	v := forward
	switch {
	case p.Retain && k.from == &r.remote && r.consumeSample(src, !fresh):
		return nil, nil // The bridge has asked for this copy itself, so it is not counted.
	case !wanted || !p.Retain:
	case k.from == &r.remote:
		v, err = r.decideIncoming(src, topic, !fresh)
	case fresh:
		v, err = r.decideOutgoing(src, origin)
	}
	if err != nil {
		return nil, err
	}
	if !wanted || !fresh || v == drop {
		if r.Migration == nil || !IsTestTopic(p.Topic) {
			r.OnFiltered()
		}
		return nil, nil
	}
	return &session.Message{Topic: topic, Payload: p.Payload, Properties: properties, Retain: p.Retain && v == forward}, nil
}

// checkAcceptable returns an error if m cannot be sent to this side because of its topic or size.
func (s *side) checkAcceptable(m *session.Message, o codec.PublishOptions) error {
	if err := topics.ValidTopic(m.Topic); err != nil {
		return fmt.Errorf("its topic cannot be mapped: the %w", err)
	}
	if s.way == spec.Out && auth.Reserved(m.Topic) {
		return errors.New("its prefix is reserved in this cluster")
	}
	if size := codec.PublishSize(s.Version, m, o); size > s.maxPacket {
		return fmt.Errorf("the packet is %d bytes long, but %s accepts at most %d", size, s.name, s.maxPacket)
	}
	return nil
}

// ackDropped acknowledges a message from this side that is not forwarded. At QoS 2 the PUBREL that follows is
// forwarded as usual, since a broker answers a PUBREL with an unknown ID too.
func (s *side) ackDropped(qos byte, id uint16) error {
	if qos == 0 {
		return nil
	}
	return s.Write(codec.AppendAck(nil, s.Version, codec.TypePuback+qos-1, id, 0))
}

// relayAck appends the PUBACK, PUBREC, PUBREL or PUBCOMP k to out. A negative acknowledgement is forwarded as
// a positive one, once the message is in the rejected queue.
func (r *Relay) relayAck(ctx context.Context, out []byte, k packet) ([]byte, error) {
	a, err := client.ParseAck(k.frame)
	if err != nil {
		return nil, err
	}
	if a.Type == codec.TypePubrel {
		if k.from == &r.remote {
			r.received.Add(1)
		}
		if k.to == &r.remote && r.shouldSkipPubrel() || !k.to.inflight.addPubrel(a.PacketID) {
			return out, k.from.Write(codec.AppendAck(nil, k.from.Version, codec.TypePubcomp, a.PacketID, 0))
		}
	}
	if a.Type == codec.TypePubcomp && !k.from.inflight.removePubrel(a.PacketID) {
		r.releasedIDs.Add(1) // It responds to setUp, and must not complete a message that has the ID by now.
		return out, nil
	}
	if a.Type != codec.TypePuback && a.Type != codec.TypePubrec {
		return codec.AppendAck(out, k.to.Version, a.Type, a.PacketID, 0), nil
	}
	switch m, reason := k.from.inflight.remove(a.PacketID), client.Reason(a.Reason); {
	case m.Message == nil:
		// Mosquitto repeats PUBREC when it resumes a session. The message is resent too, and acknowledged then.
		return out, nil
	case a.Reason == codec.ReasonQuotaExceeded && k.from == &r.remote:
		// Later messages may have been accepted. Only a new connection resends those too, so that they end up last.
		return out, fmt.Errorf("the remote broker has no capacity for a message: %w: set mqtt.rate below its quota", reason)
	case a.Reason == codec.ReasonQuotaExceeded:
		// The remote broker takes acknowledgements only in order [MQTT-4.6.0-2], so the later messages must wait too.
		return out, r.explainNoCapacity(m.Topic, reason)
	case m.resent:
		if r.Pacer != nil && a.Reason < 0x80 {
			r.OnForwarded(spec.Out, m.Topic) // A paced resend can take long, and must not look like an outage.
		}
		trySend(r.resendAcks, a)
		return out, nil
	case a.Reason >= 0x80:
		rejection := r.newRejection(m.Message, k.to.way, a.PacketID, fmt.Errorf("%s responded: %w", k.from.name, reason))
		if held, err := r.rejectOrHold(ctx, rejection, a.Type, a.PacketID); held || err != nil {
			return out, err
		}
	case k.from == &r.remote:
		err = r.endRejectionRun(ctx)
		a.Type = r.recordDelivery(m, a)
	default:
		r.OnForwarded(spec.In, m.Topic)
		err = r.recordIncoming(m.Message)
	}
	return codec.AppendAck(out, k.to.Version, a.Type, a.PacketID, 0), err
}

// explainNoCapacity returns the error for an incoming message for which this cluster has no room.
func (r *Relay) explainNoCapacity(remoteTopic string, reason client.Reason) error {
	cause := "its disks are nearly full, or retained messages have reached their limit"
	topic, _, _ := r.Spec.Topics.Map(spec.In, remoteTopic)
	if queue := r.Store.FullQueueFor(topic, r.localClientID(), ""); queue != "" {
		cause = "the queue of " + queue + " is full"
	}
	return fmt.Errorf("all incoming messages wait, because this cluster refuses one on %.80q: %s: %w", topic, cause, reason)
}

// recordDelivery records that the remote broker acknowledged m, and returns the packet type to send locally.
func (r *Relay) recordDelivery(m inflightMessage, a codec.AckPacket) (kind byte) {
	r.backlog.markAcked(m.pos)
	r.stalled.Store(false)
	if m.QoS == 2 && a.Type == codec.TypePuback {
		r.remote.inflight.skipPubrel(a.PacketID)
	}
	if m.qos == 2 && a.Type == codec.TypePuback { // as RabbitMQ 3 does
		r.warnDowngrade.Do(func() {
			r.OnReady(errors.New("the remote broker treats QoS 2 as QoS 1, so a message may arrive twice: use QoS 1 in the topic lines with out or both"))
		})
	}
	r.OnForwarded(spec.Out, m.Topic)
	return codec.TypePuback + m.QoS - 1
}

var errStopped = errors.New("the bridge was stopped")

// stopGracefully waits for Stop and then for the outgoing in-flight messages, and returns errStopped.
// Otherwise the queue would keep messages that the remote broker has. The caller of Run limits the wait.
func (r *Relay) stopGracefully(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-r.Stop:
	}
	for held := r.remote.inflight.closeWindow(); r.session.InFlight() > held; held = r.remote.inflight.closeWindow() {
		if !backoff.Sleep(ctx, 5*time.Millisecond) {
			return nil
		}
	}
	return errStopped
}

var errRemoteClosed = fault.BridgeClosed.New()

// wrapIOError turns a read or write error of the remote side into a message for the operator.
func (s *side) wrapIOError(err error) error {
	switch {
	case s.way == spec.Out:
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("the remote broker has stopped responding")
	case errors.Is(err, io.EOF):
		return errRemoteClosed
	}
	return fmt.Errorf("%w: %w", errRemoteClosed, err)
}
