package broker

import (
	"testing"
	"testing/synctest"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// endAccess ends the access of one client ID, or with "" of none. Unlike the real authenticator it disconnects nobody,
// which is the state between a change of the policy and the authenticator's sweep.
func (n *node) endAccess(client string) {
	n.ended.Store(&client)
	n.version.Add(1)
	n.broker.Apply(fsm.Event{Kind: fsm.EventPolicy})
}

// closedWithout expects the end of the stream, and no packet of that type before it.
func (c *peer) closedWithout(packetType byte) {
	c.t.Helper()
	for p := c.next(); p != nil; p = c.next() {
		if p.FixedHeader.Type == packetType {
			c.t.Fatalf("got %v after the access had ended", p)
		}
	}
}

func TestEndedAccessAcknowledgesNothing(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n := newCluster(t, 1, Config{}).nodes[0]
		device := connect(t, n, 4, "device")
		n.endAccess("device")
		device.write(device.frame("reading", "1", codec.PublishOptions{QoS: 1, PacketID: 7}))
		device.closedWithout(packets.Puback)
	})
}

func TestEndedAccessSkipsNothing(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n := newCluster(t, 1, Config{}).nodes[0]
		device := connect(t, n, 4, "device", persistent).subscribe(sub("command", 1))
		n.endAccess("device")
		sent := connect(t, n, 5, "service").publishNumbered("command", 3, 8)
		device.closedWithout(packets.Publish)
		synctest.Wait()
		n.endAccess("")
		connect(t, n, 4, "device", persistent).wantMessages("command", sent...)
	})
}

func TestClientOfNobodyIsRefused(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n := newTenantNode(t, nil)
		conn := n.dial()
		if _, err := conn.Write(streamOf(4, "of-nobody")); err != nil {
			t.Fatal(err)
		}
		if read, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("the client got %d bytes, want a close without CONNACK", read)
		}
	})
}
