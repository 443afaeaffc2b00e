package broker

import (
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// request publishes a request whose expiry is far away, as after an outage, and returns its deadline.
func (c *cluster) request(topic, payload string, wait time.Duration) time.Time {
	deadline := time.Now().Add(wait)
	c.commit(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{
		Topic: topic, Payload: []byte(payload), Qos: 1, Expiry: new(uint32(3600)), Deadline: deadline.UnixMilli(),
	}}})
	return deadline
}

func TestExpectReply(t *testing.T) { onVirtualTime(t, testExpectReply) }
func testExpectReply(t *testing.T) {
	c := newCluster(t, 2, Config{})
	b := c.nodes[0].broker
	for _, n := range c.nodes {
		device := connect(t, n, 4, "device")
		for qos := range byte(3) {
			device.publish("reply", "a retained", 1, true)
			c.settle()
			firstByte := func(m *session.Message) string { return string(m.Payload[:1]) }
			replies, stop := b.ExpectReply(ReplyMatch{Topic: "reply", Key: "a", KeyOf: firstByte})
			c.request("reply", "a request", time.Hour)
			device.publish("other", "a topic", qos, false)
			device.publish("reply", "b", qos, false)
			device.publish("reply", "a reply", qos, false)
			select {
			case m := <-replies:
				if string(m.Payload) != "a reply" || m.Publisher != "device" {
					t.Errorf("QoS %d: got %+v", qos, m)
				}
			case <-time.After(10 * time.Second):
				t.Fatalf("QoS %d: no reply", qos)
			}
			stop()
		}
		device.disconnect()
	}
	if len(b.requests.byTopic) != 0 || len(b.trie.Load().Match(nil, "reply")) != 0 {
		t.Error("the reply topic is still registered")
	}
}

func TestRequestIsNotSentAfterItsDeadline(t *testing.T) {
	onVirtualTime(t, testRequestIsNotSentAfterItsDeadline)
}
func testRequestIsNotSentAfterItsDeadline(t *testing.T) {
	for _, filter := range []string{"cmd", "$share/g/cmd"} {
		c := newCluster(t, 2, Config{})
		device := connect(t, c.nodes[0], 5, "device", persistent).subscribe(sub(filter, 2))
		deadline := c.request("cmd", "in flight", time.Second)
		device.expect(packets.Publish)
		device.disconnect()
		c.request("cmd", "queued", time.Until(deadline))
		c.request("cmd", "in time", time.Hour)
		time.Sleep(time.Until(deadline)) // The first two requests must be past their deadline.
		device = connect(t, c.nodes[1], 5, "device", persistent, receiveMaximum(1))
		device.wantMessages("cmd", "in time")
		device.quiet()
	}
}

func TestRequestDoesNotOutwaitAQoS2Message(t *testing.T) {
	onVirtualTime(t, testRequestDoesNotOutwaitAQoS2Message)
}
func testRequestDoesNotOutwaitAQoS2Message(t *testing.T) {
	c := newCluster(t, 2, Config{})
	device := connect(t, c.nodes[1], 5, "device", persistent).subscribe(sub("cmd", 2))
	c.nodes[1].hold(isQoS2State)
	connect(t, c.nodes[0], 5, "p").publish("cmd", "first", 2, false)
	time.Sleep(time.Until(c.request("cmd", "late", 300*time.Millisecond))) // Its deadline passes behind the held message.
	c.nodes[1].releaseHeld()
	device.wantMessages("cmd", "first")
	device.quiet()
}

func TestConnectorReportsARequestAsExpired(t *testing.T) {
	onVirtualTime(t, testConnectorReportsARequestAsExpired)
}
func testConnectorReportsARequestAsExpired(t *testing.T) {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	c.commit(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{
		Name: "k", Subscriptions: []*logpb.Subscription{{Filter: "cmd", Qos: 1}},
	}}})
	conn, err := n.broker.OpenInProcess(t.Context(), "k", n.store.Connectors()["k"].Version, true, nil)
	require.NoError(t, err)
	conn.SetWindow(1)
	deadline := c.request("cmd", "open", time.Second)
	connector := &peer{t: t, conn: conn, version: 5}
	frame := make([]byte, 1024)
	size, err := conn.Read(frame)
	require.NoError(t, err)
	var p codec.PublishPacket
	require.NoError(t, codec.ParsePublish(frame[:size], 5, &p))
	if origin, _, err := codec.CutOrigin(p.Properties); err != nil || origin.Deadline != deadline.UnixMilli() {
		t.Errorf("the origin is %+v: %v", origin, err)
	}
	conn.MarkExpired(p.PacketID)
	connector.ack(codec.TypePuback, p.PacketID, 0)
	c.settle()
	require.NoError(t, conn.Close())
	c.settle()
	if account, err := n.store.Account("k"); err != nil || account.Expired != 1 || account.Delivered != 0 {
		t.Errorf("the account is %+v: %v", account, err)
	}
}
