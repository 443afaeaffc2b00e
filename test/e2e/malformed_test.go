//go:build linux

package e2e

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestMutatedStreams sends mutated streams of packets to a node on several
// connections at a time. The node lives, no goroutine stays, and a publisher
// and a subscriber notice nothing.
func TestMutatedStreams(t *testing.T) {
	// A password would cost more than all else of a stream.
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--auth.argon2-memory", "1MiB", "--auth.argon2-time", "1", "--limits.topic-alias-maximum", "64"}})
	n := c.Nodes[0]
	pair := c.StartPair(t, n, n, 100)
	seeds := validStreams()
	count, bound := 20_000, 40*time.Second
	if harness.Long() {
		count, bound = 100_000, 20*time.Minute
	}
	rest := n.Metric("go_goroutines")
	const workers = 12
	var next, accepted, whole atomic.Int64
	deadline := time.Now().Add(bound)
	start := time.Now()
	var wg sync.WaitGroup
	for w := range workers {
		// An address for each worker, so that the ports of the connections that are
		// over last.
		from := &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(w+1))}
		wg.Go(func() {
			for i := next.Add(1); i <= int64(count) && time.Now().Before(deadline); i = next.Add(1) {
				rnd := rand.New(rand.NewPCG(uint64(i), 7)) // the number of a stream is enough to make it again
				answer, err := throw(n.Plain, from, mutate(rnd, seeds))
				switch {
				case err != nil && !n.Running():
					t.Errorf("stream %d: the node has ended: %v", i, err)
					return
				case err != nil:
					t.Errorf("stream %d: %v", i, err)
				case len(answer) > 3 && answer[0] == rawmqtt.CONNACK<<4 && answer[3] == 0:
					accepted.Add(1)
				}
				whole.Add(1)
			}
		})
	}
	wg.Wait()
	done := int(whole.Load())
	t.Logf("%d streams in %v, %d of them were accepted to begin with", done, time.Since(start).Round(time.Millisecond), accepted.Load())
	if done < count {
		t.Logf("the time was over before %d streams", count)
	}
	if done < count/4 || accepted.Load() < int64(done)/10 {
		t.Error("too few streams, or too few that got past CONNECT, to mean anything")
	}
	for _, name := range []string{"mqcluster_broker_panics_total", "mqcluster_listener_panics_total"} {
		if v := n.Metric(name); v != 0 {
			t.Errorf("%s is %v", name, v)
		}
	}
	var left float64
	harness.Await(t, harness.Patience, func() bool { left = n.Metric("go_goroutines"); return left <= rest+3 },
		func() string { return "there are goroutines left" })
	t.Logf("%v goroutines before, %v after", rest, left)
	pair.Verify(500)
}

// throw sends a stream on a connection of its own and reads until the node has
// closed it.
func throw(address string, from *net.TCPAddr, stream []byte) (answer []byte, err error) {
	d := net.Dialer{LocalAddr: from, Timeout: harness.Patience}
	conn, err := d.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(harness.Patience)); err != nil {
		return nil, err
	}
	// The node may close at any time, which is its good right.
	_, _ = conn.Write(stream)
	_ = conn.(*net.TCPConn).CloseWrite()
	answer, err = io.ReadAll(conn)
	if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		return answer, err
	}
	return answer, nil
}

// validStreams are what well-behaved clients of each version send.
func validStreams() (streams [][][]byte) {
	name, secret := "someone", "secret"
	for _, v := range []byte{3, 4, 5} {
		var props, willProps, pubProps []rawmqtt.Property
		if v == 5 {
			props = []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 30), rawmqtt.Int(rawmqtt.ReceiveMaximum, 10),
				rawmqtt.Int(rawmqtt.TopicAliasMaximum, 5), rawmqtt.Int(rawmqtt.MaximumPacketSize, 4000), rawmqtt.User("k", "v")}
			willProps = []rawmqtt.Property{rawmqtt.Int(rawmqtt.WillDelay, 1), rawmqtt.Text(rawmqtt.ContentType, "text"), rawmqtt.Int(rawmqtt.PayloadFormat, 1)}
			pubProps = []rawmqtt.Property{rawmqtt.Int(rawmqtt.TopicAlias, 2), rawmqtt.Int(rawmqtt.MessageExpiry, 5),
				rawmqtt.Text(rawmqtt.ResponseTopic, "mutant/answer"), rawmqtt.Text(rawmqtt.CorrelationData, "abc"), rawmqtt.User("a", "b")}
		}
		will := &rawmqtt.Will{Topic: "mutant/will", Payload: []byte("gone"), QoS: 1, Properties: willProps}
		connects := [][]byte{
			rawmqtt.Connect{Version: v, ClientID: "mutant-" + string('0'+v), CleanStart: true, KeepAlive: 10}.Packet(),
			rawmqtt.Connect{Version: v, ClientID: "mutant-keep-" + string('0'+v), KeepAlive: 10, Properties: props, Will: will}.Packet(),
			rawmqtt.Connect{Version: v, ClientID: "mutant-user", CleanStart: true, Username: &name, Password: &secret}.Packet(),
		}
		for _, connect := range connects {
			streams = append(streams, [][]byte{
				connect,
				rawmqtt.SubscribePacket(v, 1, nil, rawmqtt.Sub("mutant/#", 2), rawmqtt.Sub("$share/g/mutant/+", 1), rawmqtt.Sub("a/+/b", 0)),
				rawmqtt.Publish{Topic: "mutant/a", QoS: 2, ID: 3, Payload: []byte("two"), Properties: pubProps}.Packet(v),
				rawmqtt.AckPacket(v, rawmqtt.PUBREL, 3, 0),
				rawmqtt.Publish{Topic: "mutant/a", QoS: 1, ID: 4, Retain: true, Payload: []byte("one")}.Packet(v),
				rawmqtt.Publish{Topic: "mutant/b", Payload: []byte(strings.Repeat("zero", 40))}.Packet(v),
				rawmqtt.AckPacket(v, rawmqtt.PUBACK, 1, 0),
				rawmqtt.AckPacket(v, rawmqtt.PUBREC, 2, 0x10),
				rawmqtt.AckPacket(v, rawmqtt.PUBCOMP, 2, 0),
				rawmqtt.UnsubscribePacket(v, 5, "mutant/#", "a/+/b"),
				{rawmqtt.PINGREQ << 4, 0},
				rawmqtt.DisconnectPacket(v, 4),
			})
		}
	}
	return streams
}

// mutate makes a stream that no client would send; half of them begin with a
// CONNECT as it should be.
func mutate(rnd *rand.Rand, seeds [][][]byte) []byte {
	seed := seeds[rnd.IntN(len(seeds))]
	var out []byte
	packets := seed
	if rnd.IntN(2) == 0 {
		out = append(out, seed[0]...)
		packets = seed[1:]
	}
	keep := len(out)
	for range 1 + rnd.IntN(8) {
		p := packets[rnd.IntN(len(packets))]
		if keep == 0 && len(out) == 0 {
			p = seed[0]
		}
		switch rnd.IntN(8) {
		case 0: // of another stream, and so perhaps another version
			other := seeds[rnd.IntN(len(seeds))]
			p = other[rnd.IntN(len(other))]
		case 1: // cut short
			p = p[:rnd.IntN(len(p)+1)]
		case 2: // the end of one at the beginning of another
			q := packets[rnd.IntN(len(packets))]
			p = append(append([]byte{}, p[:rnd.IntN(len(p)+1)]...), q[rnd.IntN(len(q)):]...)
		case 3: // a wrong length
			p = append([]byte{}, p...)
			p[1] = byte(rnd.Uint32())
		case 4: // twice
			p = append(append([]byte{}, p...), p...)
		}
		out = append(out, p...)
	}
	for range rnd.IntN(4) {
		if i := keep + rnd.IntN(len(out)-keep+1); i < len(out) {
			out[i] ^= 1 << rnd.IntN(8)
		}
	}
	return out
}

// TestAnnouncedSize opens connections that announce packets of 256 MB and have
// not authenticated. The bar is 1 MB for 20 of them: measured is everything that
// the process allocates meanwhile, which no use at any moment can exceed, less
// what it allocates in the same time anyhow. Those that announce what is still
// allowed and send a part are held to what they sent.
func TestAnnouncedSize(t *testing.T) {
	t.Parallel() // The node needs its own process, because the metric counts the allocations of the whole process.
	const conns = 20
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	announce := func(head ...byte) func(int) []byte { return func(int) []byte { return head } }
	for _, tt := range []struct {
		name string
		send func(i int) []byte
	}{
		{"CONNECT of 256 MB", announce(0x10, 0xff, 0xff, 0xff, 0x7f)},
		{"PUBLISH of 256 MB before CONNECT", announce(0x32, 0xff, 0xff, 0xff, 0x7f)},
		{"CONNECT of 256 MB, its head sent", announce(append([]byte{0x10, 0xff, 0xff, 0xff, 0x7f}, "\x00\x04MQTT\x05\x02\x00\x3c"...)...)},
		{"CONNECT of 1 MB", announce(0x10, 0x80, 0x80, 0x40)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			held := func() []net.Conn {
				var all []net.Conn
				for i := range conns {
					conn, err := harness.DialTCP(t, n.Plain)
					setup.Must(t, err)
					_, _ = conn.Write(tt.send(i))
					all = append(all, conn)
				}
				return all
			}
			pause := func() { <-time.After(400 * time.Millisecond) } // both measurements last this long
			allocated := func() float64 { return n.Metric("go_memstats_alloc_bytes_total") }
			for _, conn := range held() { // what is made once
				conn.Close()
			}
			var cost []float64
			for range 5 {
				a := allocated()
				pause()
				b := allocated()
				all := held()
				pause()
				cost = append(cost, allocated()-b-(b-a))
				for _, conn := range all {
					conn.Close()
				}
			}
			slices.Sort(cost)
			used := cost[len(cost)/2]
			t.Logf("%d connections made the node allocate %.0f bytes, %.0f each; all measurements: %.0f", conns, used, used/conns, cost)
			if used > 1e6 {
				t.Errorf("%d connections cost %.0f bytes, 1 MB is the bar", conns, used)
			}
		})
	}
}
