package main

import (
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// faultyBroker forwards readings to the collector, with one planted fault.
type faultyBroker struct {
	fault string

	mu                   sync.Mutex
	sessions             map[string]bool
	collector            *rawmqtt.Client
	readings, subscribes int
}

// answerFunc handles a packet of the client with this ID, and reports whether the connection stays open.
type answerFunc func(c *rawmqtt.Client, id string, p *rawmqtt.Packet) bool

// serveMQTT returns the address of a server that lasts until the test ends. It uses TLS unless config is nil.
func serveMQTT(t *testing.T, config *tls.Config, answer answerFunc) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if config != nil {
		l = tls.NewListener(l, config)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			wg.Go(func() { serveClient(rawmqtt.New(conn, 4), answer) })
		}
	})
	return l.Addr().String()
}

func serveClient(c *rawmqtt.Client, answer answerFunc) {
	defer c.Close()
	var id string
	for {
		p, err := c.Read(time.Minute)
		if err != nil {
			return
		}
		if p.Type == rawmqtt.CONNECT {
			id = p.Connect.ClientID
		}
		if !answer(c, id, p) {
			return
		}
	}
}

// answer reports whether the connection stays open.
func (b *faultyBroker) answer(c *rawmqtt.Client, id string, p *rawmqtt.Packet) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch p.Type {
	case rawmqtt.CONNECT:
		present := b.sessions[id]
		b.sessions[id] = true
		return c.Send(rawmqtt.ConnackPacket(4, present, 0)) == nil
	case rawmqtt.SUBSCRIBE:
		if b.subscribes++; strings.HasPrefix(id, "collector") {
			b.collector = c
		}
		return c.Send(rawmqtt.SubackPacket(4, rawmqtt.SUBACK, p.ID, 1)) == nil
	case rawmqtt.PUBLISH:
		if b.readings++; b.readings != 3 {
			return b.collector.Publish(rawmqtt.Publish{Topic: p.Topic, Payload: p.Payload, QoS: 1, ID: 1}) == nil && c.Ack(p) == nil
		}
		if b.fault == "lose a session" {
			delete(b.sessions, id)
		}
		return b.fault == "lose a reading" && c.Ack(p) == nil
	}
	return true
}

func TestGeneratorsDetectPlantedFaults(t *testing.T) {
	const devices = 5
	for _, tt := range []struct {
		fault                          string
		missing, sessionsLost, dropped int
	}{
		{"close a connection", 0, 0, 1},
		{"lose a reading", 1, 0, 0},
		{"lose a session", 0, 1, 1},
	} {
		t.Run(tt.fault, func(t *testing.T) {
			t.Parallel()
			b := &faultyBroker{fault: tt.fault, sessions: map[string]bool{}}
			all, err := startGenerators(quietShares(devices, []string{serveMQTT(t, nil, b.answer)}, usualHabits(1000), accounts{}))
			defer all.close()
			if err != nil {
				t.Fatal(err)
			}
			p := &fleetRun{devices: devices, generators: all, began: time.Now(), printed: time.Now()}
			step := func(o order, what string, done func() bool) {
				t.Helper()
				if err := p.sample(t.Context(), o); err != nil {
					t.Fatal(err)
				}
				if err := p.await(t.Context(), time.Minute, what, done); err != nil {
					t.Fatalf("%v: %+v", err, p.now)
				}
			}
			step(order{}, "the collector connects", p.hasCollectors)
			step(order{Start: true}, "readings arrive", func() bool { return p.now.Received >= 20 })
			step(order{Stop: true}, "the rest arrives", func() bool {
				return p.now.Online == devices && p.now.Acknowledged == p.now.Sent && p.now.Received >= p.now.Sent-tt.missing
			})
			if c := p.now; c.Missing != tt.missing || c.SessionsLost != tt.sessionsLost || c.Dropped != tt.dropped {
				t.Errorf("got %+v, want %+v", c, tt)
			}
			if err := p.now.judge(devices, true); (err != nil) != (tt.missing+tt.sessionsLost > 0) {
				t.Errorf("the verdict is %v", err)
			}
			b.mu.Lock()
			defer b.mu.Unlock()
			if want := 1 + devices + tt.sessionsLost; b.subscribes != want {
				t.Errorf("clients subscribed %d times, want %d", b.subscribes, want)
			}
		})
	}
}
