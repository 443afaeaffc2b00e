package bridge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// end is the test's end of a pipe. Like a socket, it takes packets without waiting for the reader.
type end struct {
	*rawmqtt.Client
	out chan []byte
}

func newEnd(conn net.Conn, handle func(*end, *rawmqtt.Packet)) *end {
	e, done := &end{rawmqtt.New(conn, 5), make(chan []byte, 1<<12)}, make(chan struct{})
	go func() {
		defer close(done)
		for p, err := e.Read(24 * time.Hour); err == nil; p, err = e.Read(24 * time.Hour) {
			handle(e, p)
		}
	}()
	go func() {
		defer conn.Close()
		for {
			select {
			case <-done:
				return
			case b := <-e.out:
				if b == nil || e.Send(b) != nil {
					return
				}
			}
		}
	}()
	return e
}

func (e *end) hangUp() { e.out <- nil }

func (e *end) ack(kind byte, id uint16) { e.out <- rawmqtt.AckPacket(e.Version, kind, id, 0) }

// answer is what a correct broker says to everything but CONNECT.
func (e *end) answer(p *rawmqtt.Packet) {
	switch p.Type {
	case rawmqtt.PUBLISH:
		if p.QoS > 0 {
			e.ack(rawmqtt.PUBACK+p.QoS-1, p.ID)
		}
	case rawmqtt.PUBREC, rawmqtt.PUBREL:
		e.ack(p.Type+1, p.ID)
	case rawmqtt.SUBSCRIBE:
		e.out <- rawmqtt.SubackPacket(e.Version, rawmqtt.SUBACK, p.ID, p.Subscriptions[0].Options&3)
	case rawmqtt.UNSUBSCRIBE:
		e.out <- rawmqtt.SubackPacket(e.Version, rawmqtt.UNSUBACK, p.ID, 0)
	case rawmqtt.PINGREQ:
		e.out <- rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil)
	case rawmqtt.DISCONNECT:
		e.hangUp()
	}
}

// rig is a bridge between a scripted broker and a small model of the engine, on a fake clock.
type rig struct {
	*Bridge
	t *testing.T
	// quirk reports whether it has dealt with a packet for the other broker. It runs with mu held.
	quirk func(*end, *rawmqtt.Packet) bool
	// private stands for try_private, which the scripted broker cannot parse.
	private bool

	mu      sync.Mutex
	present bool
	remote  *logpb.Remote
	far     *end
	ended   error

	pos     session.Pos
	values  map[string]retainedValue
	queue   []fsm.Queued
	near    *end
	window  int
	flying  map[uint16]bool
	expired []uint16

	seen    []string // what the other broker took, this cluster got, and the bridge reported
	problem error

	notForwarded  int
	savedFiltered []uint64
}

func rigged(t *testing.T, keys string, test func(r *rig)) {
	t.Helper()
	s, err := spec.Parse([]byte("name: b\nmqtt: {address: 'tcp://127.0.0.1', connect_properties: false, try_private: false, " + keys + "}"))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, values: map[string]retainedValue{}, pos: 100}
		r.Bridge = &Bridge{
			Spec: s.MQTT, Cluster: "here", Name: "b", ClientID: "bridge", Store: r, DefinedAt: r.pos, dialer: r.dial, History: new(RetainedHistory),
			RemoteState:     func() (remote *logpb.Remote) { r.with(func() { remote = r.remote }); return remote },
			SaveRemoteState: func(_ context.Context, remote *logpb.Remote) error { r.with(func() { r.remote = remote }); return nil },
			Reject: func(_ context.Context, m Rejection) error {
				r.with(func() { r.note("refused %s", m.Message.Topic) })
				return nil
			},
			OnFiltered: func() { r.with(func() { r.notForwarded++ }) },
			SaveFiltered: func(_ context.Context, positions []uint64) error {
				r.with(func() { r.savedFiltered = append(r.savedFiltered, positions...) })
				return nil
			},
			OnReady:       func(problem error) { r.with(func() { r.problem = problem }) },
			OnSessionLost: func() { r.with(func() { r.note("lost") }) },
			OnForwarded:   func(spec.Direction, string) {}, OnRejecting: func(error, time.Time) {},
		}
		defer r.cut()
		test(r)
	})
}

func (r *rig) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) note(format string, args ...any) { r.seen = append(r.seen, fmt.Sprintf(format, args...)) }

func (r *rig) notePublish(way string, p *rawmqtt.Packet) {
	r.note("%s %s=%s%s", way, p.Topic, p.Payload, map[bool]string{true: " retained"}[p.Retain])
}

func (r *rig) dial(context.Context) (net.Conn, error) {
	ours, theirs := net.Pipe()
	r.with(func() {
		r.far = newEnd(theirs, func(e *end, p *rawmqtt.Packet) {
			r.with(func() {
				switch {
				case r.quirk != nil && r.quirk(e, p):
					return
				case p.Type == rawmqtt.CONNECT:
					e.out <- rawmqtt.ConnackPacket(e.Version, r.present, 0)
					r.present = true
				case p.Type == rawmqtt.PUBLISH:
					r.notePublish("out", p)
				}
				e.answer(p)
			})
		})
	})
	return ours, nil
}

// connect runs a connection for a few seconds, and returns its error if it has ended by then.
func (r *rig) connect() error {
	r.t.Helper()
	r.cut()
	relay, err := r.Connect(r.t.Context())
	if err != nil {
		return err
	}
	relay.link.options.Bridge = r.private
	ours, theirs := net.Pipe()
	r.with(func() {
		r.ended, r.window, r.flying = nil, 0, map[uint16]bool{}
		r.near = newEnd(theirs, func(e *end, p *rawmqtt.Packet) { r.with(func() { r.engine(e, p) }) })
	})
	go func() {
		err := relay.Run(fakeDoor{ours, r})
		r.with(func() { r.ended, r.window = err, 0 })
	}()
	return r.after(3 * time.Second)
}

func (r *rig) after(d time.Duration) (err error) {
	time.Sleep(d)
	synctest.Wait()
	r.with(func() { err = r.ended })
	return err
}

func (r *rig) cut() {
	if r.far != nil {
		_ = r.far.Close()
		_ = r.after(time.Second)
	}
}

func (r *rig) mustConnect() {
	r.t.Helper()
	if err := r.connect(); err != nil {
		r.t.Fatal(err)
	}
}

// saw checks what has happened since the last call.
func (r *rig) saw(want ...string) {
	r.t.Helper()
	_ = r.after(time.Second)
	r.with(func() {
		if !slices.Equal(r.seen, want) {
			r.t.Errorf("saw %q, want %q", r.seen, want)
		}
		r.seen = nil
	})
}

func (r *rig) says(err error, want string) {
	r.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		r.t.Errorf("got %v, want an error with %q", err, want)
	}
}

// publish is that of a client of this cluster. The position is the packet id too.
func (r *rig) publish(topic, payload string, qos byte, retain bool) {
	r.with(func() {
		m := &session.Message{Topic: topic, Payload: []byte(payload), QoS: qos, Retain: retain, Publisher: "device"}
		if r.store(m); qos > 0 {
			r.queue = append(r.queue, fsm.Queued{Pos: r.pos, Message: m})
			r.launch()
		} else if r.window > 0 {
			r.deliver(m, 0)
		}
	})
}

func (r *rig) store(m *session.Message) {
	if r.pos++; m.Retain && len(m.Payload) == 0 {
		delete(r.values, m.Topic)
	} else if m.Retain {
		r.values[m.Topic] = retainedValue{m, r.pos}
	}
	m.Stamp = int64(r.pos)
}

func (r *rig) deliver(m *session.Message, pos session.Pos) {
	told := *m
	told.Properties = codec.AppendOrigin(nil, codec.Origin{Pos: pos, Stamp: m.Stamp, QoS: m.QoS, Publisher: m.Publisher, Deadline: m.Deadline})
	told.Properties = append(told.Properties, m.Properties...)
	r.near.out <- codec.AppendPublish(nil, 5, &told, codec.PublishOptions{QoS: m.QoS, Retain: m.Retain, PacketID: uint16(pos)})
}

func (r *rig) launch() {
	for _, q := range r.queue[:min(len(r.queue), r.window)] {
		if !r.flying[uint16(q.Pos)] {
			r.flying[uint16(q.Pos)] = true
			r.deliver(q.Message, q.Pos)
		}
	}
}

func (r *rig) engine(e *end, p *rawmqtt.Packet) {
	switch e.answer(p); p.Type {
	case rawmqtt.PUBLISH:
		r.notePublish("in", p)
		r.store(&session.Message{Topic: p.Topic, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain, Publisher: r.localClientID()})
	case rawmqtt.PUBACK, rawmqtt.PUBCOMP:
		r.queue = slices.DeleteFunc(r.queue, func(q fsm.Queued) bool {
			return uint16(q.Pos) == p.ID && (q.Message.QoS == 2) == (p.Type == rawmqtt.PUBCOMP)
		})
		r.launch()
	}
}

type fakeDoor struct {
	net.Conn
	r *rig
}

func (d fakeDoor) Context() context.Context     { return d.r.t.Context() }
func (d fakeDoor) SetWindow(n int)              { d.r.with(func() { d.r.window = n; d.r.launch() }) }
func (fakeDoor) MaxPacket() int                 { return 1 << 20 }
func (fakeDoor) ReleaseIncomingIDs() error      { return nil }
func (fakeDoor) QueuePos(id uint16) session.Pos { return session.Pos(id) }

func (d fakeDoor) MarkExpired(id uint16) { d.r.with(func() { d.r.expired = append(d.r.expired, id) }) }

func (d fakeDoor) InFlight() (n int) {
	d.r.with(func() {
		for _, q := range d.r.queue {
			if d.r.flying[uint16(q.Pos)] {
				n++
			}
		}
	})
	return n
}

func (fakeDoor) UnusedPacketIDs(n int) (ids []uint16) {
	for i := range n {
		ids = append(ids, uint16(60_000+i))
	}
	return ids
}

func (*rig) FullQueueFor(_, _, _ string) string { return "" }

func (r *rig) Wall(stamp int64) time.Time { return time.UnixMilli(stamp) }

func (r *rig) View() (v fsm.View) {
	r.with(func() { v = fakeView{r.pos, maps.Clone(r.values), slices.Clone(r.queue)} })
	return v
}

type fakeView struct {
	pos    session.Pos
	values map[string]retainedValue
	queue  []fsm.Queued
}

func (v fakeView) Pos() session.Pos { return v.pos }

func (fakeView) Sent(session.Pos, string) (*session.Message, error) {
	panic("a bridge reads no QoS 2 state")
}

func (fakeView) Deliveries(string, session.Pos, int) ([]fsm.Queued, error) {
	panic("a bridge reads no QoS 2 state")
}

func (fakeView) SetKeeper(fsm.Keeper) { panic("a bridge sets no keeper") }
func (fakeView) Close() error         { return nil }

func (v fakeView) Queue(dst []fsm.Queued, client string, after session.Pos, limit int) ([]fsm.Queued, error) {
	if client != fsm.ConnectorClient("b") {
		return nil, errors.New("another session's queue")
	}
	for _, q := range v.queue {
		if q.Pos > after && len(dst) < limit {
			dst = append(dst, q)
		}
	}
	return dst, nil
}

func (v fakeView) Retained(filter string, after []byte, _ session.Pos, yield func(session.Pos, *session.Message) bool) error {
	key := func(topic string) string { return string(topics.AppendTopicKey(nil, topic)) }
	for _, topic := range slices.SortedFunc(maps.Keys(v.values), func(a, b string) int { return strings.Compare(key(a), key(b)) }) {
		if topics.Match(filter, topic) && key(topic) > string(after) && !yield(v.values[topic].pos, v.values[topic].Message) {
			break
		}
	}
	return nil
}
