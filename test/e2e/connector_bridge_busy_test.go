//go:build linux

package e2e

import (
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// bridgeFarAway returns an address that leads to another over a link with a delay.
func bridgeFarAway(t *testing.T, address string) string {
	t.Helper()
	carry := func(to, from net.Conn) {
		defer to.Close()
		for buf := make([]byte, 64<<10); ; {
			n, err := from.Read(buf)
			time.Sleep(20 * time.Millisecond)
			if _, failed := to.Write(buf[:n]); err != nil || failed != nil {
				return
			}
		}
	}
	return harness.BridgeServer(t, func(near net.Conn) {
		if far, err := harness.DialTCP(t, address); err == nil {
			go carry(far, near)
			carry(near, far)
		}
	})
}

// bridgeStream publishes numbers at QoS 2 for as long as f runs, and returns how many.
func bridgeStream(t *testing.T, address, topic string, f func()) int {
	t.Helper()
	c, stop, count := harness.ConnectPublisher(t, address), make(chan struct{}), make(chan int, 1)
	go func() {
		n := 0
		defer func() { count <- n }()
		for {
			select {
			case <-stop:
				return
			case <-time.After(30 * time.Millisecond):
			}
			err := c.Publish(rawmqtt.Publish{Topic: topic, QoS: 2, ID: 1, Payload: []byte(strconv.Itoa(n))})
			for p := new(rawmqtt.Packet); err == nil && p.Type != rawmqtt.PUBCOMP; {
				p, err = c.Read(harness.Patience)
			}
			if err != nil {
				return // the count tells
			}
			n++
		}
	}()
	func() {
		defer close(stop)
		f()
	}()
	return <-count
}

// wantsEachOnce reads the numbers below n, in any order.
func wantsEachOnce(c *harness.Client, topic string, n int) {
	c.T.Helper()
	if n == 0 {
		c.T.Fatal("nothing was published")
	}
	var want []string
	for i := range n {
		want = append(want, topic+"="+strconv.Itoa(i))
	}
	c.Wants(want...)
}

// TestConnectorBridgeSkipWhileBusy: no message is both delivered and set aside.
func TestConnectorBridgeSkipWhileBusy(t *testing.T) {
	t.Parallel()
	c, m := harness.NewCluster(t, harness.Options{Nodes: 1}), startMosquitto(t, "set_tcp_nodelay true\nmax_queued_messages 0\n")
	c.SetConnector("b", "mqtt: {address: 'tcp://%s', topics: [x/# out 2]}", bridgeFarAway(t, m.address))
	n, far := c.Nodes[0], harness.ConnectSubscriber(t, m.address, "x/#")
	sent := bridgeStream(t, n.Plain, "x/x", func() {
		delivered := 0
		for _, paused := range []bool{false, true, false} {
			delivered = c.AwaitQueueCounts("b", "more delivered", func(q harness.QueueCounts) bool { return q.Delivered > delivered+30 }).Delivered
			if paused {
				n.CLI("connector", "pause", "b")
			}
			n.CLI("connector", "skip", "b", "--count", "5")
			if paused {
				harness.Says(t, n.CLI("connector", "show", "b"), "paused")
				n.CLI("connector", "resume", "b")
			}
		}
	})
	n.CLI("connector", "refused", "b", "--retry")
	c.WantQueueCounts("b", harness.QueueCounts{Delivered: sent})
	wantsEachOnce(far, "x/x", sent)
}

// TestConnectorBridgeEditWhileBusy: a message that matches the old and the new filter comes in once.
func TestConnectorBridgeEditWhileBusy(t *testing.T) {
	t.Parallel()
	c, m := harness.NewCluster(t, harness.Options{Nodes: 1}), startMosquitto(t, "set_tcp_nodelay true\nmax_queued_messages 0\n")
	const file = "mqtt: {address: 'tcp://%s', topics: [%s in 2]}"
	address, near := bridgeFarAway(t, m.address), harness.ConnectSubscriber(t, c.Nodes[0].Plain, "x/#")
	c.SetConnector("b", file, address, "x/#")
	sent := bridgeStream(t, m.address, "x/x", func() {
		for _, filter := range []string{"x/+", "x/x", "x/#"} {
			c.SetConnector("b", file, address, filter)
		}
	})
	wantsEachOnce(near, "x/x", sent)
}
