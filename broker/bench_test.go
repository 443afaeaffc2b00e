package broker

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// dialSub connects, subscribes and reads CONNACK and SUBACK.
func dialSub(b testing.TB, n *node, version byte, id, filter string) net.Conn {
	b.Helper()
	conn := n.dial()
	connect := append([]byte{0x10, byte(12 + len(id)), 0, 4, 'M', 'Q', 'T', 'T', version, 2, 0, 0, 0, byte(len(id))}, id...)
	sub := append([]byte{0x82, byte(5 + len(filter)), 0, 1, 0, byte(len(filter))}, filter...)
	sub = append(sub, 0)
	if version == 5 { // Each packet gets an empty list of properties.
		connect, sub = slices.Insert(connect, 12, 0), slices.Insert(sub, 4, 0)
		connect[1]++
		sub[1]++
	}
	_, err := conn.Write(append(connect, sub...))
	require.NoError(b, err)
	for range 2 {
		var header [2]byte
		_, err := io.ReadFull(conn, header[:])
		if err == nil {
			_, err = io.ReadFull(conn, make([]byte, header[1]))
		}
		require.NoError(b, err)
	}
	return conn
}

// qos0Load has publishers write batches of 64 QoS 0 messages, to so many topics in turn, to subscribers.
type qos0Load struct {
	publishers, subscribers, payload, topics int

	prefix  string // of the client IDs
	version byte
	props   []byte
}

var qos0Loads = map[string]qos0Load{
	"FanIn":               {50, 1, 16, 1, "", 4, nil},
	"FanOut":              {1, 500, 64, 1, "", 4, nil},
	"Topics":              {50, 1, 16, 64, "", 4, nil},
	"TenantTopics":        {50, 1, 16, 64, "acme", 4, nil},
	"TenantResponseTopic": {50, 1, 16, 64, "acme", 5, codec.AppendResponseTopic(nil, "reply")},
}

// start connects the clients to a new node. deliver publishes until so many copies are delivered or dropped.
func (l qos0Load) start(b testing.TB) (n *node, deliver func(copies int)) {
	if l.prefix == "" {
		n = newCluster(b, 1, Config{}).nodes[0]
	} else {
		n = newTenantNode(b, nil)
	}
	var batch, frame []byte
	for i := range 64 {
		frame = codec.AppendPublish(nil, l.version, &session.Message{
			Topic: fmt.Sprintf("bench/%02d", i%l.topics), Properties: l.props, Payload: []byte(strings.Repeat("x", l.payload)),
		}, codec.PublishOptions{})
		batch = append(batch, frame...)
	}
	var received atomic.Int64 // bytes
	for i := range l.subscribers {
		conn, buf := dialSub(b, n, l.version, fmt.Sprint(l.prefix, "s", i), "bench/#"), make([]byte, 64<<10)
		go func() {
			for k, err := 0, error(nil); err == nil; received.Add(int64(k)) {
				k, err = conn.Read(buf)
			}
		}()
	}
	conns := make([]net.Conn, l.publishers)
	for i := range conns {
		conns[i] = dialSub(b, n, l.version, fmt.Sprint(l.prefix, "p", i), "none")
	}
	due := 0
	awaitAllBut := func(copies int) {
		for int(received.Load())/len(frame)+int(n.broker.m.drops.Load()) < due-copies {
			time.Sleep(20 * time.Microsecond)
		}
	}
	return n, func(copies int) {
		for end := due + copies; due < end; {
			for _, p := range conns {
				_, err := p.Write(batch)
				require.NoError(b, err)
				due += 64 * l.subscribers
			}
			awaitAllBut(20_000) // so that nothing is dropped
		}
		awaitAllBut(0)
	}
}

// benchmark measures a delivery. Clients and broker share the processor, so the figure is only for comparison with itself.
func (l qos0Load) benchmark(b *testing.B) {
	n, deliver := l.start(b)
	b.ReportAllocs()
	b.ResetTimer()
	deliver(b.N)
	b.StopTimer()
	b.ReportMetric(float64(n.broker.m.drops.Load()), "dropped")
}

func BenchmarkFanIn(b *testing.B)               { qos0Loads["FanIn"].benchmark(b) }
func BenchmarkFanOut(b *testing.B)              { qos0Loads["FanOut"].benchmark(b) }
func BenchmarkTopics(b *testing.B)              { qos0Loads["Topics"].benchmark(b) }
func BenchmarkTenantTopics(b *testing.B)        { qos0Loads["TenantTopics"].benchmark(b) }
func BenchmarkTenantResponseTopic(b *testing.B) { qos0Loads["TenantResponseTopic"].benchmark(b) }

// A QoS 0 message allocates nothing of its own, whether or not its topic is that of the one before: what a read
// allocates is shared by its messages. The test uses TCP, because the network in memory allocates.
func TestSteadyPathDoesNotAllocate(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector makes pools drop their contents at random: make test runs it")
	}
	const copies = 64_000
	for name, load := range qos0Loads {
		t.Run(name, func(t *testing.T) {
			_, deliver := load.start(t)
			if each := testing.AllocsPerRun(1, func() { deliver(copies) }) / copies; each > 0.2 {
				t.Errorf("%.3f allocations a message", each)
			}
		})
	}
}
