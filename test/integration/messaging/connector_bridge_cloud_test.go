//go:build linux

package messaging

import (
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestConnectorBridgeEventGrid uses a stand-in with two documented limits of Azure Event Grid: a CONNECT
// with user properties fails, and a retained message ends the connection.
func TestConnectorBridgeEventGrid(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var got, refusals sync.Map
		grid := harness.BridgeServer(t, func(conn net.Conn) {
			for c := rawmqtt.New(conn, 5); ; {
				p, err := c.Read(time.Minute)
				switch {
				case err != nil || p.Retain:
					return
				case p.Type == rawmqtt.CONNECT:
					if _, has := rawmqtt.Find(p.Connect.Properties, rawmqtt.UserProperty); has {
						refusals.Store(p.Connect.ClientID, true)
						_ = c.Send(rawmqtt.ConnackPacket(5, false, 0x83))
						return
					}
					_ = c.Send(rawmqtt.ConnackPacket(c.Version, false, 0, rawmqtt.Int(rawmqtt.MaximumQoS, 1), rawmqtt.Int(rawmqtt.RetainAvailable, 0)))
				case p.Type == rawmqtt.PINGREQ:
					_ = c.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
				case p.Type == rawmqtt.PUBLISH:
					got.Store(p.Topic, true)
					_ = c.Ack(p)
				}
			}
		})
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		for name, keys := range map[string]string{"default": "", "plain": "connect_properties: false, ", "old": "version: 3.1.1, try_private: false, retain: false, "} {
			c.SetConnector(name, "mqtt: {address: 'tcp://%s', client_id: %s, %stopics: [%[2]s/# out 1]}", grid, name, keys)
			harness.ConnectPublisher(t, c.Nodes[0].Plain).Pub(name+"/1", 1, true, "21.5")
			harness.Await(t, harness.Patience, func() bool { _, ok := got.Load(name + "/1"); return ok }, func() string { return name + ": nothing arrives" })
			if _, refused := refusals.Load(name); refused != (name == "default") || c.AwaitDrained(name).Refused != 0 {
				t.Errorf("%s: a CONNECT was refused: %v; %+v", name, refused, c.AwaitDrained(name))
			}
		}
	})
}

// TestConnectorBridgeStuck: a message that is never acknowledged is named, and can be set aside and retried.
func TestConnectorBridgeStuck(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var corrected atomic.Bool
		deaf := harness.BridgeServer(t, func(conn net.Conn) {
			c := rawmqtt.New(conn, 5)
			for p, err := c.Read(time.Minute); err == nil; p, err = c.Read(time.Minute) {
				switch {
				case p.Type == rawmqtt.CONNECT:
					_ = c.Send(rawmqtt.ConnackPacket(5, true, 0))
				case p.Type == rawmqtt.PINGREQ:
					_ = c.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
				case p.Topic != "a/ignored" || corrected.Load():
					_ = c.Ack(p)
				}
			}
		})
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		c.SetConnector("b", "mqtt: {address: 'tcp://%s', window: 1, topics: [a/# out 1]}", deaf)
		p := harness.ConnectPublisher(t, n.Plain)
		p.Pub("a/ignored", 1, false, "1")
		p.Pub("a/behind", 1, false, "2")
		if harness.Long() { // it takes 15 s; package bridge tests it on a fake clock
			c.AwaitConnector("b", func(s harness.ConnectorState) bool {
				return s.State == "waiting" && strings.Contains(s.Problem, "a/ignored")
			})
		}
		n.CLI("connector", "skip", "b")
		c.WantQueueCounts("b", harness.QueueCounts{Delivered: 1, Rejected: 1})
		corrected.Store(true)
		n.CLI("connector", "refused", "b", "--retry")
		c.WantQueueCounts("b", harness.QueueCounts{Delivered: 2})
		c.AwaitDrained("b")
	})
}
