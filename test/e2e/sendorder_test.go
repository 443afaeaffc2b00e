//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// mosquittoClients starts a Mosquitto and returns a function like Node.Connect.
func mosquittoClients(t *testing.T) func(rawmqtt.Connect) *harness.Client {
	t.Helper()
	at := harness.Login{Address: startMosquitto(t, "").address}
	return func(o rawmqtt.Connect) *harness.Client { return at.Must(t, o) }
}

// TestSendOrderOfMosquitto is the control. Mosquitto passes a QoS 2 message on only at its
// PUBREL, so it keeps the order up to QoS 1.
func TestSendOrderOfMosquitto(t *testing.T) {
	t.Parallel()
	connect := mosquittoClients(t)
	s := connect(harness.Clean("host"))
	s.Sub(rawmqtt.Sub("o/#", 1))
	for round := range 50 {
		harness.WantInOrder(t, s, harness.OrderRound(t, connect, round, 1))
	}
}

// TestBurstBeyondReceiveMaximum: a client of MQTT 5 that ignores the Receive Maximum, as MQTT.js
// does, has all its QoS 1 messages acknowledged.
func TestBurstBeyondReceiveMaximum(t *testing.T) {
	t.Parallel()
	brokers := map[string]func(rawmqtt.Connect) *harness.Client{
		"mqcluster": harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0].Connect, "mosquitto": mosquittoClients(t),
	}
	for name, connect := range brokers {
		const n = 5000
		c := connect(harness.Clean("burst"))
		var burst []byte
		for i := range uint16(n) {
			burst = append(burst, rawmqtt.Publish{Topic: fmt.Sprint("b/", i), QoS: 1, ID: i + 1}.Packet(5)...)
		}
		setup.Must(t, c.Send(burst))
		for i := range uint16(n) {
			if p, err := c.Read(harness.Patience); err != nil || p.Type != rawmqtt.PUBACK || p.ID != i+1 || p.Reason >= 0x80 {
				t.Fatalf("%s answers message %d with %v, %v", name, i+1, p, err)
			}
		}
	}
}
