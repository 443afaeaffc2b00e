package broker

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"
	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// device is a subscriber of its own client id that reads only when a test says so. Time
// passes for it only when a test says so, too.
type device struct {
	*peer
	server *client
	now    int64
}

func newDevice(t *testing.T, n *node, id string, keepAlive uint16) *device {
	t.Helper()
	conn := n.dial()
	if tcp, ok := conn.(*net.TCPConn); ok && tcp.SetReadBuffer(64<<10) != nil {
		t.Fatal("the socket's buffer cannot be limited")
	}
	d := &device{peer: &peer{t: t, conn: conn, version: 4}}
	d.send(connectPacket(4, id, func(p *packets.Packet) { p.Connect.Keepalive = keepAlive }))
	d.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Subscribe}, PacketID: 1, Filters: packets.Subscriptions{sub(id, 1)}})
	d.take(4 + 5) // CONNACK and SUBACK
	d.server, d.now = n.broker.findClient(id), n.broker.tick.Load()
	return d
}

func (d *device) take(n int64) {
	d.t.Helper()
	_ = d.conn.SetReadDeadline(time.Now().Add(waitTimeout()))
	_, err := io.CopyN(io.Discard, d.conn, n)
	require.NoError(d.t, err)
}

// survives lets time pass and reports whether the device is still connected.
func (d *device) survives(span time.Duration) bool {
	for end := d.now + int64(span); d.now < end; {
		d.now += int64(time.Second)
		d.server.sweepAt(d.now)
	}
	return !d.server.shouldStopReading()
}

// flooded returns a device for which more waits than any socket takes.
func flooded(t *testing.T, keepAlive uint16) (*node, *device) {
	t.Helper()
	n := newCluster(t, 1, Config{MaxPacketSize: 16 << 20}).nodes[0]
	d := newDevice(t, n, "device", keepAlive)
	connect(t, n, 5, "updater").publish("device", strings.Repeat("x", 15<<20), 1, false)
	until(t, func() bool { return d.server.flow.isWriteBlocked(d.server.b.tick.Load()) }, "the socket takes everything")
	return n, d
}

func wantTold(t *testing.T, n *node, text string) {
	t.Helper()
	until(t, func() bool { return strings.Contains(n.problemLog.String(), text) }, "the log does not say: "+text)
}

// A device that reads a large message slowly, and sends nothing meanwhile, stays connected
// for as long as it reads.
func TestSlowIsNotStalled(t *testing.T) {
	t.Parallel()
	for name, keepAlive := range map[string]uint16{"keep alive": 20, "no keep alive": 0} {
		t.Run(name, func(t *testing.T) {
			n, d := flooded(t, keepAlive)
			for i := range 10 {
				d.take(256 << 10)
				if !d.survives(15 * time.Second) {
					t.Fatalf("disconnected in round %d: %s", i, n.problemLog.String())
				}
			}
			if d.survives(2 * time.Minute) {
				t.Fatal("still connected after it has stopped reading")
			}
			wantTold(t, n, "reason=stalled")
		})
	}
}

// A sleeping device for which messages wait is dropped when its keep alive says so, by
// neither the stall timeout nor the kernel before.
func TestSleeperOutlastsStallTimeout(t *testing.T) {
	t.Parallel()
	n, d := flooded(t, 1200)
	var ms int
	sockets.Control(d.server.sock.conn, func(fd int) { ms, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) })
	if ms != 1800_000 {
		t.Errorf("the kernel gives up after %d ms", ms)
	}
	for d.survives(time.Second) {
		if d.now > int64(3*time.Hour) {
			t.Fatal("the keep alive does not expire")
		}
	}
	// Its kernel may have taken a few more bytes at first.
	if slept := time.Duration(d.now - max(d.server.flow.lastRead.Load(), d.server.flow.movedAt.Load())); slept < 1800*time.Second || slept > 1801*time.Second {
		t.Errorf("disconnected after %s: %s", slept, n.problemLog.String())
	}
	wantTold(t, n, "its keep alive has expired")
}

// A proxy acknowledges messages for a device that is long gone.
func TestAcknowledgedTrickleIsNoSignOfLife(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	d := newDevice(t, n, "device", 20)
	p := connect(t, n, 5, "p")
	for i := 0; d.survives(5 * time.Second); i++ {
		if i == 10 {
			t.Fatal("the keep alive does not expire")
		}
		p.publish("device", strings.Repeat("x", 2*minPollBytes), 0, false)
		d.take(2 * minPollBytes)
	}
}

// The reader of a client that leaves its answers unread waits, which must not suspend the
// keep alive for ever.
func TestUnreadAnswersEndWithKeepAlive(t *testing.T) {
	onVirtualTime(t, testUnreadAnswersEndWithKeepAlive)
}
func testUnreadAnswersEndWithKeepAlive(t *testing.T) {
	_, d := flooded(t, 60)
	go func() { _, _ = d.conn.Write(bytes.Repeat([]byte{0xC0, 0}, maxControlBytes)) }()
	until(t, func() bool { return d.server.controlFull.Load() && d.server.readerBlocked.Load() }, "its reader does not wait")
	if !d.survives(time.Minute) || d.survives(2*time.Minute) {
		t.Error("the connection does not end with its keep alive")
	}
}

// wholeReads hands out large reads only when they are complete, as a WebSocket does.
type wholeReads struct{ net.Conn }

func (c wholeReads) NetConn() net.Conn { return c.Conn }

func (c wholeReads) Read(p []byte) (int, error) {
	if len(p) > maxOwnBufSize {
		return io.ReadFull(c.Conn, p)
	}
	return c.Conn.Read(p)
}

// The bytes of a slow upload are a sign of life before the reader sees them.
func TestSlowUpload(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	wrap := func(c net.Conn) net.Conn { return wholeReads{c} }
	n.wrap.Store(&wrap)
	d := newDevice(t, n, "device", 60)
	d.write(d.frame("up", strings.Repeat("x", 500_000), codec.PublishOptions{})[:100_000])
	until(t, func() bool { return d.server.largeBufSize.Load() > 0 }, "the packet has not begun")
	if d.survives(30 * time.Second); d.now-d.server.flow.lastRead.Load() > int64(20*time.Second) {
		t.Error("a large packet that is still arriving counts as stopped")
	}
	if !d.survives(2 * time.Minute) { // for the kernel, its last bytes have just come
		t.Error("disconnected within an upload")
	}
	until(t, func() bool {
		d.now += int64(time.Second)
		return d.server.flow.isInactiveFor(d.server.sock.conn, d.now, int64(20*time.Millisecond))
	}, "an upload that has stopped counts as a sign of life")
}
