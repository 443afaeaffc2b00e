package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// routingBroker routes and retains the messages of a busy fleet, with one planted fault. All faults
// concern the first device or the first sensor.
type routingBroker struct {
	fault string

	mu       sync.Mutex
	sessions map[string]*routingSession
	retained map[string][]byte
	commands int // to the first device
	states   int // of the first sensor
	withheld rawmqtt.Publish
}

type routingSession struct {
	conn    *rawmqtt.Client
	filters []string
}

// answer reports whether the connection stays open.
func (b *routingBroker) answer(c *rawmqtt.Client, id string, p *rawmqtt.Packet) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch p.Type {
	case rawmqtt.CONNECT:
		b.sessions[id] = &routingSession{conn: c}
		return c.Send(rawmqtt.ConnackPacket(5, false, 0)) == nil
	case rawmqtt.SUBSCRIBE:
		s := b.sessions[id]
		for _, sub := range p.Subscriptions {
			s.filters = append(s.filters, sub.Filter)
		}
		err := c.Send(rawmqtt.SubackPacket(5, rawmqtt.SUBACK, p.ID, slices.Repeat([]byte{1}, len(s.filters))...))
		for topic, payload := range b.retained {
			s.deliver(rawmqtt.Publish{Topic: topic, Payload: payload, Retain: true})
		}
		return err == nil
	case rawmqtt.PUBLISH:
		b.publish(rawmqtt.Publish{Topic: p.Topic, Payload: slices.Clone(p.Payload)}, p.Retain)
		return c.Ack(p) == nil
	}
	return true
}

func (b *routingBroker) publish(m rawmqtt.Publish, retain bool) {
	firstSensor := strings.HasSuffix(m.Topic, "/sensor00000/state")
	if firstSensor {
		b.states++
	}
	if retain && (b.fault != "keep an old state" || !firstSensor || b.states == 1) {
		b.retained[m.Topic] = m.Payload
	}
	if m.Topic == "command/device00000" {
		device := b.sessions["device00000"]
		b.commands++
		switch fmt.Sprint(b.fault, " ", b.commands) {
		case "lose a message 1", "swap two messages 1":
			b.withheld = m
			return
		case "swap two messages 2":
			defer device.deliver(b.withheld)
		case "misroute a message 1":
			_ = b.sessions["device00001"].conn.Publish(m)
		case "lose a session 1":
			defer device.conn.Close()
		}
	}
	for _, s := range b.sessions {
		s.deliver(m)
	}
}

func (s *routingSession) deliver(m rawmqtt.Publish) {
	if slices.ContainsFunc(s.filters, func(filter string) bool { return matches(filter, m.Topic) }) {
		_ = s.conn.Publish(m) // The client may have gone.
	}
}

// startBusyRun connects a small busy fleet in two load processes to a broker with the fault.
func startBusyRun(t *testing.T, fault string) *busyRun {
	t.Helper()
	ca, err := mtls.NewCA("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	const every = 200 * time.Millisecond
	b := &busyRun{share: busyShare{TLS: authorities{Roots: ca.CertPEM()},
		Plan: busyPlan{Clients: 60, Generators: 2, ReadingEvery: every, StateEvery: every, CommandEvery: every}}}
	b.share.TLS.CACert, b.share.TLS.CAKey, err = ca.PEM()
	certPEM, keyPEM, issueErr := ca.Issue(mtls.Profile{Kind: mtls.KindServer, Names: []string{"localhost"}}, time.Now())
	cert, pairErr := tls.X509KeyPair(certPEM, keyPEM)
	if err := errors.Join(err, issueErr, pairErr); err != nil {
		t.Fatal(err)
	}
	broker := &routingBroker{fault: fault, sessions: map[string]*routingSession{}, retained: map[string][]byte{}}
	b.address = serveMQTT(t, &tls.Config{Certificates: []tls.Certificate{cert}}, broker.answer)
	all, err := startGenerators(b.share.shares([]string{b.address}))
	t.Cleanup(all.close)
	if err != nil {
		t.Fatal(err)
	}
	b.fleetRun = &fleetRun{devices: b.share.Plan.all(), generators: all, began: time.Now(), printed: time.Now()}
	if err := b.connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := b.await(t.Context(), time.Minute, "the faults happen", func() bool {
		broker.mu.Lock()
		defer broker.mu.Unlock()
		return broker.commands >= 3 && broker.states >= 2 && (fault != "lose a session" || b.now.SessionsLost > 0)
	}); err != nil {
		t.Fatal(err)
	}
	return b
}

// awaitLosses stops the fleet, and waits until all messages but the lost ones have arrived.
func awaitLosses(t *testing.T, b *busyRun, lost int) {
	t.Helper()
	if err := errors.Join(b.sample(t.Context(), order{Stop: true}), b.await(t.Context(), time.Minute, "the rest arrives", func() bool {
		return b.now.Acknowledged == b.now.Sent && b.now.Missing == lost
	})); err != nil {
		t.Fatalf("%v: %+v", err, b.now)
	}
}

func TestBusyFleetDetectsPlantedFaults(t *testing.T) {
	for _, tt := range []struct{ fault, want string }{
		{"none", ""},
		{"lose a message", "acknowledged readings were lost"},
		{"swap two messages", "1 messages arrived out of order"},
		{"misroute a message", "1 messages arrived that no device had sent to their receiver"},
		{"lose a session", "1 sessions were not present"},
		{"keep an old state", "of 40 retained states"},
		{"a client stays away", "only 0 of the killed leader's 1 clients"},
	} {
		t.Run(tt.fault, func(t *testing.T) {
			t.Parallel()
			b := startBusyRun(t, tt.fault)
			settle, audit := time.Minute, time.Minute
			switch tt.fault { // Do not wait long for what never arrives.
			case "lose a message":
				settle = 0
				awaitLosses(t, b, 1)
			case "lose a session":
				settle = 0
			case "keep an old state":
				audit = 100 * time.Millisecond
			case "a client stays away":
				b.victims, b.killed = 1, time.Now()
			}
			err := b.judge(t.Context(), new(loadgen.Report), settle, audit)
			if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}
