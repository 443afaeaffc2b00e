package broker

import (
	"bytes"
	"net"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// pingrespHook calls before ahead of each write of a single PINGRESP.
type pingrespHook struct {
	net.Conn
	before func()
}

func (c pingrespHook) NetConn() net.Conn { return c.Conn }

func (c pingrespHook) Write(p []byte) (int, error) {
	if bytes.Equal(p, pingresp) {
		c.before()
	}
	return c.Conn.Write(p)
}

// awaitIdle waits until the writer has ended, and the client has acknowledged all that it wrote.
func awaitIdle(t *testing.T, c *client) {
	t.Helper()
	until(t, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return !c.out.writing && isSendBufferEmpty(c.sock.conn)
	}, "the connection is not idle")
}

func TestWriterTakesOverAfterTheReadersPingresp(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	meanwhile := make(chan func(), 1)
	wrap := func(c net.Conn) net.Conn { return pingrespHook{c, func() { (<-meanwhile)() }} }
	n.wrap.Store(&wrap)
	p := connect(t, n, 5, "device")
	c := n.broker.findClient("device")
	for _, tt := range []struct {
		event func()
		want  byte
	}{
		{func() {
			c.queueControl(func(dst []byte) []byte { return codec.AppendAck(dst, 5, codec.TypePuback, 1, 0) })
		}, packets.Puback},
		{func() { c.disconnect(closeInfo{reason: codec.ReasonKeepAliveTimeout}) }, packets.Disconnect},
	} {
		awaitIdle(t, c)
		meanwhile <- tt.event
		if !c.tryWritePingresp() {
			t.Fatal("an idle connection needs the writer")
		}
		p.expect(packets.Pingresp)
		p.expect(tt.want)
	}
}

// The last write of the writer can fill the socket exactly. The reader must still handle what follows a PINGREQ.
func TestPingOfAClientThatDoesNotRead(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, Config{}).nodes[0]
	entered, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	wrap := func(c net.Conn) net.Conn { return pingrespHook{c, func() { close(entered); <-release }} }
	n.wrap.Store(&wrap)
	d := newDevice(t, n, "device", 0)
	awaitIdle(t, d.server)
	socket := sockets.Underlying(d.server.sock.conn)
	until(t, func() bool {
		require.NoError(t, socket.SetWriteDeadline(time.Now().Add(10*time.Millisecond)))
		_, err := socket.Write(make([]byte, 1<<20))
		s, _ := tcpStateOf(socket)
		return err != nil && s.unsent
	}, "the socket takes everything")
	require.NoError(t, socket.SetWriteDeadline(time.Time{}))

	watcher := connect(t, n, 5, "watcher")
	watcher.subscribe(sub("alive", 0))
	d.write([]byte{0xC0, 0})
	<-entered
	d.write(d.frame("alive", "yes", codec.PublishOptions{}))
	watcher.wantMessages("alive", "yes")
}
