//go:build linux

package e2e

import (
	"fmt"
	"net"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestSlowReader has one subscriber that stops reading, while publishers and other subscribers of the same
// topics work on its node and on another. They get every message and acknowledgement while it is still connected
// and blocked. The target "stalled" of test/bench measures their latency.
func TestSlowReader(t *testing.T) {
	// A node that waited for the slow reader would otherwise go on when it disconnects it.
	c := harness.NewCluster(t, harness.Options{Flags: []string{"--limits.stall-timeout", "1h"}})
	here, there := c.Nodes[0], c.Nodes[1]
	for _, qos := range []byte{0, 1} {
		for _, keep := range []bool{false, true} {
			t.Run(fmt.Sprintf("QoS %d, persistent %t", qos, keep), func(t *testing.T) {
				s := stall(t, here, qos, keep)
				defer s.end()
				exchange(t, qos, here, there)
				harness.Await(t, harness.Patience, func() bool { return here.Metric("mqcluster_broker_connections") == 1 },
					func() string { return "the slow reader is not the only client left on its node" })
				if here.Metric("mqcluster_broker_queued_bytes") == 0 {
					t.Error("no message waits for the slow reader, so it was not blocked")
				}
			})
		}
	}
}

// TestSlowReaderIsBounded pours 128 MB at a subscriber that does not read: the
// node's memory grows by no more than its buffer and what a flood costs anyhow.
func TestSlowReaderIsBounded(t *testing.T) {
	const size, total = 16 << 10, 128 << 20
	// Up to 192 MiB of garbage would hide what this is about.
	t.Setenv("GOGC", "25")
	// The memory limit fixes the size of the caches, for which the bound below allows.
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.client-buffer", "2MiB", "--limits.memory", "256MiB"}})
	n := c.Nodes[0]
	pub := n.Connect(harness.Clean("flood"))
	// What a flood itself costs the process (the store's tables, the collector's
	// slack) is not the slow reader's.
	sub := n.Connect(harness.Clean("quick"))
	sub.Sub(rawmqtt.Sub("elsewhere", 1))
	var quick sync.WaitGroup
	quick.Go(func() {
		for {
			if _, err := sub.Read(harness.Patience); err != nil {
				return
			}
		}
	})
	flood(t, pub, "elsewhere", 0, total/2, size)
	flood(t, pub, "elsewhere", 1, total/4, size)
	sub.Close()
	// Without mapped files: truncating the log reads raft.db, whose pages the kernel can drop.
	quick.Wait()
	before := float64(memoryOf(n.PID()).anon)
	for _, tt := range []struct {
		qos  byte
		keep bool
	}{{0, false}, {1, false}, {0, true}, {1, true}} {
		t.Run(fmt.Sprintf("QoS %d, persistent %t", tt.qos, tt.keep), func(t *testing.T) {
			s := stall(t, n, tt.qos, tt.keep)
			flood(t, pub, "slow/x", tt.qos, total, size)
			queued, now := n.Metric("mqcluster_broker_queued_bytes"), float64(memoryOf(n.PID()).anon)
			t.Logf("%.1f MB queued in memory, %.1f MB more resident than before", queued/1e6, (now-before)/1e6)
			if queued > 2.5*(1<<20) {
				t.Errorf("%.0f bytes are queued in memory, the limit is 2 MiB", queued)
			}
			// The buffer, the store's tables and the log's cache, and what such figures
			// scatter by. What was poured is far more, in the end 512 MB.
			if now-before > 96<<20 {
				t.Errorf("the node has grown by %.0f MB", (now-before)/1e6)
			}
			s.end()
		})
	}
}

// flood publishes so many bytes in messages of a size.
func flood(t *testing.T, pub *harness.Client, topic string, qos byte, total, size int) {
	t.Helper()
	payload := make([]byte, size)
	for i := range total / size {
		setup.Must(t, pub.Publish(rawmqtt.Publish{Topic: topic, QoS: qos, ID: uint16(i%60000 + 1), Payload: payload}))
		if qos > 0 && i%100 == 99 {
			for range 100 {
				_, err := pub.Await(rawmqtt.PUBACK, 0)
				setup.Must(t, err)
			}
		}
	}
	if err := pub.Ping(); err != nil { // everything has been read
		t.Fatal(err)
	}
}

// stalled is a subscriber that does not read.
type stalled struct {
	t    *testing.T
	node *harness.Node
	conn *rawmqtt.Client
	keep bool
}

// stall subscribes to the topics of exchange, stops reading and has its socket
// filled.
func stall(t *testing.T, n *harness.Node, qos byte, keep bool) *stalled {
	t.Helper()
	// A small receive buffer, so that it is full soon.
	d := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		var err error
		if cerr := raw.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096) }); cerr != nil {
			return cerr
		}
		return err
	}}
	conn, err := d.Dial("tcp", n.Plain)
	setup.Must(t, err)
	raw := rawmqtt.New(conn, 5)
	t.Cleanup(func() { raw.Close() })
	o := harness.Clean("stalled")
	if keep {
		o = harness.Persistent("stalled", 3600)
	}
	o.Username, o.Password = new(harness.User), new(harness.Password)
	o.KeepAlive = 0
	if ack, err := raw.Connect(o); err != nil || ack.Reason != 0 {
		t.Fatal(ack, err)
	}
	_, err = raw.Subscribe(1, rawmqtt.Sub("load/#", qos), rawmqtt.Sub("fill", qos), rawmqtt.Sub("slow/#", qos))
	setup.Must(t, err)
	fill(t, n, qos)
	return &stalled{t, n, raw, keep}
}

// fill publishes more than a socket and the buffer behind it take.
func fill(t *testing.T, n *harness.Node, qos byte) {
	t.Helper()
	filler := n.Connect(harness.Clean("filler"))
	flood(t, filler, "fill", qos, 12<<20, 64<<10)
	filler.Disconnect(0)
}

// end closes the connection and the session.
func (s *stalled) end() {
	s.t.Helper()
	s.conn.Close()
	if s.keep {
		o := harness.Clean("stalled")
		s.node.Connect(o).Disconnect(0)
	}
}

// exchange has a publisher and a subscriber on each node, and checks that each subscriber gets all messages of
// every publisher, in order.
func exchange(t *testing.T, qos byte, nodes ...*harness.Node) {
	t.Helper()
	const messages = 500 // of each publisher
	var clients sync.WaitGroup
	for i, n := range nodes {
		sub := n.Connect(harness.Clean(fmt.Sprintf("load-sub-%d", i)))
		sub.Sub(rawmqtt.Sub("load/#", qos))
		clients.Go(func() {
			defer sub.Disconnect(0)
			next := map[string]int{} // by topic
			for range messages * len(nodes) {
				p, err := sub.Read(harness.Patience)
				if err != nil || p.Type != rawmqtt.PUBLISH || string(p.Payload) != strconv.Itoa(next[p.Topic]) {
					t.Errorf("a subscriber beside the slow reader, after %v: %v %v", next, p, err)
					return
				}
				next[p.Topic]++
			}
		})
	}
	for i, n := range nodes {
		pub := n.Connect(harness.Clean(fmt.Sprintf("load-pub-%d", i)))
		clients.Go(func() {
			defer pub.Disconnect(0)
			var err error
			for k := 0; k < messages && err == nil; k++ {
				err = pub.Publish(rawmqtt.Publish{Topic: fmt.Sprintf("load/%d", i), QoS: qos, ID: uint16(k + 1), Payload: []byte(strconv.Itoa(k))})
			}
			for k := 0; qos > 0 && k < messages && err == nil; k++ {
				_, err = pub.Await(rawmqtt.PUBACK, 0)
			}
			if err != nil {
				t.Errorf("a publisher beside the slow reader: %v", err)
			}
		})
	}
	clients.Wait()
}
