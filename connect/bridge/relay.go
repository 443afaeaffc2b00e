package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/broker/peer"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/routing"
	"github.com/mqcluster/mqcluster/session"
)

// Relay is one connection of a bridge.
type Relay struct {
	*Bridge
	link          *link
	door          *broker.Door
	local, remote side
	// answers are those of the other broker to what setUp asks.
	answers chan []byte
	freed   atomic.Int32 // packet ids, by setUp
	moving  moving
}

// side is one end, with the messages that it was sent and has not taken yet.
type side struct {
	*peer.Conn
	way       spec.Way // of the messages that it sends
	name      string   // for people
	mark      string   // in messages that have been there
	maxPacket int
	flights   flights
	order     sync.Mutex // see Relay.restore
}

func (s *side) write(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	s.order.Lock()
	defer s.order.Unlock()
	return s.Write(b)
}

// Connect logs in at the other broker. The caller has the connector's session already: who is
// refused here must not touch the session there.
func (b *Bridge) Connect(ctx context.Context) (*Relay, error) {
	l, err := b.connect(ctx, peer.Hello{ClientID: b.clientID()})
	if err != nil {
		return nil, err
	}
	return &Relay{Bridge: b, link: l, answers: make(chan []byte, 1)}, nil
}

// Run relays until either side ends, and closes both. What was under way comes again from both
// sessions with the next connection.
func (r *Relay) Run(door *broker.Door) error {
	ctx, cancel := context.WithCancelCause(door.Context())
	defer cancel(nil)
	r.door = door
	r.local = side{Conn: peer.New(door, codec.Version5), way: spec.Out, name: "this cluster", mark: r.Cluster, maxPacket: door.MaxPacket()}
	r.remote = side{Conn: r.link.Conn, way: spec.In, name: "the other broker", mark: r.markOf(r.link), maxPacket: r.link.MaxPacket}
	r.remote.flights.setWindow = door.SetWindow
	if !r.link.Present {
		// It numbers its messages anew, and an id of before would swallow one of them.
		if err := door.ReleaseIDs(); err != nil {
			cancel(err)
		}
	}
	var parts sync.WaitGroup
	if ctx.Err() == nil {
		parts.Go(func() { cancel(r.pump(ctx, &r.local, &r.remote)) })
		parts.Go(func() { cancel(r.pump(ctx, &r.remote, &r.local)) })
		parts.Go(func() { cancel(r.tend(ctx)) })
	}
	<-ctx.Done()
	_, _ = door.Close(), r.link.Close()
	parts.Wait()
	err := context.Cause(ctx)
	if r.suspect.ended(&r.remote.flights, err) {
		return fmt.Errorf("%w: %w", ErrSuspect, err)
	}
	return err
}

// tend sets the connection up and keeps it alive.
func (r *Relay) tend(ctx context.Context) error {
	problem, err := r.setUp(ctx)
	if err != nil {
		return err
	}
	r.remote.flights.open(r.link.Window, r.suspect.alone())
	if r.Move != nil {
		r.moving.ended = ctx.Done()
		r.Move.relay.Store(r)
		defer r.Move.relay.Store(nil)
	}
	r.Ready(problem)
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(r.link.KeepAlive / 2):
			err = r.ping()
		}
	}
	return err
}

// pump passes on what one side sends. What has come together goes as one write.
func (r *Relay) pump(ctx context.Context, from, to *side) error {
	var out []byte
	for {
		frame, err := from.Next()
		if err != nil && !errors.Is(err, peer.ErrCut) {
			return from.broke(err)
		}
		switch kind := codec.FrameType(frame); {
		case r.Move != nil && kind == codec.TypePingresp:
			out = r.pong(out, packet{frame, from, to})
		case r.Move != nil && from == &r.remote && r.moving.answersTest(frame):
		case kind == codec.TypePublish:
			out, err = r.publish(ctx, out, packet{frame, from, to}, err)
		case kind >= codec.TypePuback && kind <= codec.TypePubcomp:
			out, err = r.ack(ctx, out, packet{frame, from, to})
		case kind == codec.TypeDisconnect:
			err = from.broke(peer.Parting(frame))
		default:
			r.answered(frame)
		}
		if err != nil {
			return err
		}
		if !from.Ready() || len(out) > 64<<10 {
			if err := to.write(out); err != nil {
				return to.broke(err)
			}
			out = nil
		}
	}
}

// packet is one on its way.
type packet struct {
	frame    []byte
	from, to *side
}

// publish appends a message as the other side is to get it. cut is peer.ErrCut or nil.
func (r *Relay) publish(ctx context.Context, out []byte, k packet, cut error) ([]byte, error) {
	var p codec.PublishPacket
	if err := codec.ParsePublish(k.frame, k.from.Version, &p); err != nil {
		return nil, fmt.Errorf("%s sent a broken message: %w", k.from.name, err)
	}
	came := &session.Message{Topic: string(p.Topic), Payload: p.Payload, Properties: p.Properties, QoS: p.QoS}
	topic, _, wanted := r.Spec.Topics.Map(k.from.way, came.Topic)
	if r.Move != nil {
		held, err := r.holdsBack(k, &p, topic)
		if err != nil {
			return nil, err
		}
		wanted = wanted && !held
	}
	properties, fresh := marked(came, k.from.mark, k.to.mark)
	if !wanted || !fresh {
		return out, k.from.settle(p.QoS, p.PacketID)
	}
	m := &session.Message{Topic: topic, Payload: p.Payload, Properties: properties}
	o := codec.PublishOptions{QoS: p.QoS, Dup: p.Dup, Retain: p.Retain, PacketID: p.PacketID, Expiry: p.Expiry, HasExpiry: p.HasExpiry}
	unfit := cmp.Or(cut, k.to.fits(m, o))
	if k.to == &r.remote {
		o.Retain = o.Retain && !r.link.NoRetain
		unfit = cmp.Or(unfit, r.suspect.convicts(came))
	}
	switch {
	case unfit != nil:
		if err := r.Refuse(ctx, came, unfit.Error()); err != nil {
			return nil, err
		}
		return out, k.from.settle(p.QoS, p.PacketID)
	case p.QoS == 0:
		r.Carried(k.from.way, came.Topic)
	default:
		k.to.flights.add(p.PacketID, came)
	}
	return codec.AppendPublish(out, k.to.Version, m, o), nil
}

// fits says why a side would not take a message.
func (s *side) fits(m *session.Message, o codec.PublishOptions) error {
	if err := routing.ValidTopic(m.Topic); err != nil {
		return fmt.Errorf("its topic cannot be mapped: the %w", err)
	}
	if s.way == spec.Out && auth.Reserved(m.Topic) {
		return errors.New("its prefix is reserved in this cluster")
	}
	if size := codec.PublishSize(s.Version, m, o); size > s.maxPacket {
		return fmt.Errorf("the packet has %d bytes, and %s takes %d", size, s.name, s.maxPacket)
	}
	return nil
}

// settle acknowledges a message that goes no further. The PUBREL that follows at QoS 2 is passed
// on like any other, and a broker answers one that it knows nothing of.
func (s *side) settle(qos byte, id uint16) error {
	if qos == 0 {
		return nil
	}
	return s.Write(codec.AppendAck(nil, s.Version, codec.TypePuback+qos-1, id, 0))
}

// ack appends an acknowledgement. One that refuses is passed on as a good one, once the message
// is safe among the refused.
func (r *Relay) ack(ctx context.Context, out []byte, k packet) ([]byte, error) {
	a, err := peer.ParseAck(k.frame)
	if err != nil {
		return nil, err
	}
	if a.Type == codec.TypePubrel {
		k.to.flights.releasing(a.PacketID)
	}
	if a.Type == codec.TypePubcomp && !k.from.flights.released(a.PacketID) {
		r.freed.Add(1) // it answers setUp, and must not end a message that has the id by now
		return out, nil
	}
	if a.Type == codec.TypePuback || a.Type == codec.TypePubrec {
		switch m, reason := k.from.flights.remove(a.PacketID), peer.Reason(a.Reason); {
		case m == nil:
			// Mosquitto repeats PUBREC when it resumes a session. The message itself comes again
			// as well, and is answered then.
			return out, nil
		case a.Reason == codec.ReasonQuotaExceeded:
			return nil, fmt.Errorf("%s has no room for a message: %w", k.from.name, reason)
		case a.Reason >= 0x80:
			err = r.Refuse(ctx, m, fmt.Sprintf("%s answered: %v", k.from.name, reason))
		default:
			r.Carried(k.to.way, m.Topic)
		}
	}
	return codec.AppendAck(out, k.to.Version, a.Type, a.PacketID, 0), err
}
