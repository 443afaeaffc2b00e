package sessionimport

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const epoch = 7

// world is the old broker, this cluster and the client "dev", on a fake clock.
type world struct {
	*Importer
	t    *testing.T
	gone chan struct{}

	mu sync.Mutex
	// Of the old broker: the session's queue by packet id, the reason in its CONNACK, and what it saw.
	queue        map[uint16]string
	refusal      byte
	down, ended  bool
	logins       int
	acknowledged int

	stored     []string
	storeFails bool
	subscribed bool
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, gone: make(chan struct{}), queue: map[uint16]string{1: "cmd/a", 2: "cmd/b"}}
		old := &OldBroker{Dial: w.dial, Version: 1, BridgeUser: "bridge", BridgeClientID: "move", MaxMessageSize: 1000, IsTestTopic: func([]byte) bool { return false }}
		w.Importer = New(Deps{Cluster: w, OldBroker: func() *OldBroker { return old }, Flush: func(context.Context) {}, Logger: slog.New(slog.DiscardHandler)})
		defer w.Close()
		test(w)
	})
}

func (w *world) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) dial(context.Context) (conn net.Conn, err error) {
	if w.with(func() {
		if w.down {
			err = errors.New("connection refused")
		}
	}); err != nil {
		return nil, err
	}
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		for c, sent := rawmqtt.New(theirs, 5), false; ; {
			p, err := c.Read(time.Hour)
			if err != nil {
				return
			}
			var out []byte
			w.with(func() { out = w.answer(p, &sent) })
			if p.Type == rawmqtt.DISCONNECT || len(out) > 0 && c.Send(out) != nil {
				return
			}
		}
	}()
	return ours, nil
}

func (w *world) answer(p *rawmqtt.Packet, sent *bool) (out []byte) {
	switch p.Type {
	case rawmqtt.CONNECT:
		w.logins++
		return rawmqtt.ConnackPacket(5, w.refusal == 0 && !w.ended, w.refusal)
	case rawmqtt.PINGREQ:
		for id := range uint16(10) {
			if topic := w.queue[id]; topic != "" && !*sent {
				out = append(out, rawmqtt.Publish{Topic: topic, QoS: 1, ID: id}.Packet(5)...)
			}
		}
		*sent = true
		return append(out, rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil)...)
	case rawmqtt.PUBACK:
		if w.acknowledged++; !slices.Contains(w.stored, w.queue[p.ID]) {
			w.t.Errorf("%s is acknowledged and not stored", w.queue[p.ID])
		}
		delete(w.queue, p.ID)
	case rawmqtt.DISCONNECT:
		expiry, has := p.Int(rawmqtt.SessionExpiry)
		w.ended = has && expiry == 0
	}
	return nil
}

func (w *world) Session(string) *logpb.Session {
	s := &logpb.Session{User: "dev", Epoch: epoch}
	w.with(func() {
		if w.subscribed {
			s.Subscriptions = []*logpb.SessionSubscription{{Subscription: &logpb.Subscription{Filter: "cmd/#"}}}
		}
	})
	return s
}

func (w *world) Deposit(_ context.Context, put *logpb.SessionPut) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.storeFails {
		return errors.New("no leader")
	}
	for _, d := range put.Deposits {
		w.stored = append(w.stored, d.Topic)
	}
	return nil
}

func (*world) PredatesMigration(*logpb.Session) bool { return false }
func (*world) AwaitForwarded(context.Context) error  { return nil }
func (*world) MayReceive(topic string) bool          { return topic != "secret" }
func (*world) SendPubrel(uint16)                     {}
func (*world) LastActivity() int64                   { return time.Now().Unix() }
func (*world) EndedCleanly() bool                    { return false }
func (w *world) Done() <-chan struct{}               { return w.gone }

func (w *world) arrival() broker.Arrival {
	return broker.Arrival{Client: "dev", User: "dev", Username: "dev", Password: []byte("pw"), Repeatable: true, Persistent: true, Conn: w}
}

// login returns the Session Present flag for a client that has a session here with these subscriptions.
func (w *world) login(a broker.Arrival, subs ...session.Subscription) bool {
	return w.Arrive(a)(&fsm.Claimed{Epoch: epoch, Present: true, Subscriptions: subs})
}

// after checks what is stored here, and whether the old session has ended, once time has passed.
func (w *world) after(d time.Duration, ended bool, stored ...string) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	w.with(func() {
		if w.ended != ended || !slices.Equal(w.stored, stored) {
			w.t.Errorf("ended: %v, stored: %q; want %v, %q", w.ended, w.stored, ended, stored)
		}
	})
}

func TestOldSessionEndsOnceTheClientHasSubscribed(t *testing.T) {
	inWorld(t, func(w *world) {
		if w.login(w.arrival()) {
			w.t.Error("a client without subscriptions is told that its session is present")
		}
		w.after(2*stablePeriod, false, "cmd/a", "cmd/b")
		if got := w.Draining(); !slices.Equal(got, []string{"dev"}) {
			w.t.Errorf("draining: %q", got)
		}
		w.with(func() { w.subscribed = true })
		w.after(2*stablePeriod, true, "cmd/a", "cmd/b")
		if got := w.Draining(); len(got) > 0 || w.acknowledged != 2 {
			w.t.Errorf("draining: %q, acknowledged: %d", got, w.acknowledged)
		}
	})
}

func TestDeniedMessageKeepsTheOldSession(t *testing.T) {
	inWorld(t, func(w *world) {
		w.queue[3], w.subscribed = "secret", true
		w.login(w.arrival())
		w.after(time.Minute, false, "cmd/a", "cmd/b")
		if len(w.queue) != 1 || len(w.Draining()) != 1 {
			w.t.Errorf("left there: %v, draining: %q", w.queue, w.Draining())
		}
	})
}

func TestCutLoginKeepsTheOldSession(t *testing.T) {
	inWorld(t, func(w *world) {
		w.login(w.arrival())
		w.with(func() { w.subscribed = true })
		close(w.gone)
		w.after(time.Minute, false, "cmd/a", "cmd/b")
	})
}

func TestFailuresAreRetried(t *testing.T) {
	inWorld(t, func(w *world) {
		w.down, w.storeFails, w.subscribed = true, true, true
		w.login(w.arrival())
		w.after(time.Minute, false)
		w.with(func() { w.down = false })
		w.after(time.Minute, false)
		w.with(func() { w.storeFails = false })
		w.after(time.Minute, true, "cmd/a", "cmd/b")
	})
}

func TestRefusedPasswordIsNotRepeated(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refusal = 0x86
		other := w.arrival()
		other.Password = []byte("another")
		for _, a := range []broker.Arrival{w.arrival(), w.arrival(), other} {
			w.login(a)
			w.after(time.Minute, false)
		}
		if w.logins != 2 {
			w.t.Errorf("%d logins for two passwords", w.logins)
		}
	})
}

func TestLoginsThatAreLeftAlone(t *testing.T) {
	for name, change := range map[string]func(*broker.Arrival){
		"the bridge's id":       func(a *broker.Arrival) { a.Client = "move" },
		"the bridge's user":     func(a *broker.Arrival) { a.Username = "bridge" },
		"a certificate":         func(a *broker.Arrival) { a.Repeatable = false },
		"another's session":     func(a *broker.Arrival) { a.User = "other" },
		"nothing to leave over": func(a *broker.Arrival) { a.CleanStart, a.Persistent = true, false },
	} {
		inWorld(t, func(w *world) {
			a := w.arrival()
			change(&a)
			present := w.login(a, session.Subscription{Filter: "cmd/#"})
			if w.after(time.Minute, false); w.logins != 0 || !present {
				w.t.Errorf("%s: %d logins, present: %v", name, w.logins, present)
			}
		})
	}
}
