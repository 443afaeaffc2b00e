package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// orderRound connects a device that sends a random mix of QoS levels and retained messages and
// then loses its connection. It returns the names of the messages, with the will last.
func orderRound(t *testing.T, connect func(rawmqtt.Connect) *Client, round int, mostQoS int) []string {
	t.Helper()
	random := rand.New(rand.NewPCG(uint64(round), 0))
	o := clean(fmt.Sprint("edge-", round))
	o.Will = &rawmqtt.Will{Topic: "o/death", Payload: fmt.Append(nil, round, "-will"), QoS: byte(random.IntN(mostQoS + 1)), Retain: random.IntN(2) == 0}
	device := connect(o)
	defer device.Close()
	var names []string
	var stream []byte
	add := func(qos byte, retain bool, size int) {
		names = append(names, fmt.Sprint(round, "-", len(names)))
		p := rawmqtt.Publish{Topic: "o/data", QoS: qos, Retain: retain, Payload: []byte(names[len(names)-1] + " " + strings.Repeat("x", size))}
		if qos > 0 {
			p.ID = device.next()
		}
		stream = append(stream, p.Packet(5)...)
	}
	send := func() {
		// The answer to the ping shows that the broker has read it all.
		setup.Must(t, device.Send(stream))
		setup.Must(t, device.Ping())
		stream = nil
	}
	for range 1 + random.IntN(4) {
		burst := random.IntN(3)
		if round%25 == 0 {
			burst = 100 // keeps the mesh busy for long enough to be overtaken
		}
		for range burst {
			add(0, false, 2000)
		}
		add(byte(random.IntN(mostQoS+1)), random.IntN(2) == 0, 0)
		if random.IntN(2) == 0 {
			send()
		}
	}
	add(0, false, 0)
	send()
	return append(names, string(o.Will.Payload))
}

func wantInOrder(t *testing.T, s *Client, want []string) {
	t.Helper()
	for i, p := range s.Messages(len(want), patience) {
		if name, _, _ := strings.Cut(string(p.Payload), " "); name != want[i] {
			t.Fatalf("message %d of %d is %s with QoS %d, want %s", i, len(want), name, p.QoS, want[i])
		}
	}
}

// mosquittoClients starts a Mosquitto and returns a function like Node.Connect.
func mosquittoClients(t *testing.T) func(rawmqtt.Connect) *Client {
	t.Helper()
	at := login{address: startMosquitto(t, "").address}
	return func(o rawmqtt.Connect) *Client { return at.must(t, o) }
}

// TestSendOrder: in 1,000 rounds, one client's messages and its will reach subscribers on every
// node in the order in which they were sent.
func TestSendOrder(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{})
		var subs []*Client
		for i, o := range []rawmqtt.Connect{clean("host-0"), persistent("host-1", 60), clean("host-2")} {
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, []uint32{2, 20, 1000}[i]))
			o.KeepAlive = 0 // the QoS 0 subscriber sends nothing, however long the rounds take
			s := c.Nodes[i].Connect(o)
			s.Sub(rawmqtt.Sub("o/#", []byte{1, 2, 0}[i]))
			subs = append(subs, s)
		}
		for round := range 1000 {
			want := orderRound(t, c.Nodes[round%3].Connect, round, 2)
			for _, s := range subs {
				wantInOrder(t, s, want)
			}
		}
	})
}

// TestSendOrderOfMosquitto is the control. Mosquitto passes a QoS 2 message on only at its
// PUBREL, so it keeps the order up to QoS 1.
func TestSendOrderOfMosquitto(t *testing.T) {
	t.Parallel()
	connect := mosquittoClients(t)
	s := connect(clean("host"))
	s.Sub(rawmqtt.Sub("o/#", 1))
	for round := range 50 {
		wantInOrder(t, s, orderRound(t, connect, round, 1))
	}
}

// TestBurstBeyondReceiveMaximum: a client of MQTT 5 that ignores the Receive Maximum, as MQTT.js
// does, has all its QoS 1 messages acknowledged.
func TestBurstBeyondReceiveMaximum(t *testing.T) {
	t.Parallel()
	brokers := map[string]func(rawmqtt.Connect) *Client{
		"mqcluster": NewCluster(t, Options{Nodes: 1}).Nodes[0].Connect, "mosquitto": mosquittoClients(t),
	}
	for name, connect := range brokers {
		const n = 5000
		c := connect(clean("burst"))
		var burst []byte
		for i := range uint16(n) {
			burst = append(burst, rawmqtt.Publish{Topic: fmt.Sprint("b/", i), QoS: 1, ID: i + 1}.Packet(5)...)
		}
		setup.Must(t, c.Send(burst))
		for i := range uint16(n) {
			if p, err := c.Read(patience); err != nil || p.Type != rawmqtt.PUBACK || p.ID != i+1 || p.Reason >= 0x80 {
				t.Fatalf("%s answers message %d with %v, %v", name, i+1, p, err)
			}
		}
	}
}
