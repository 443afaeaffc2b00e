package listener

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// A ping that comes while the socket is full holds nothing up, and is answered later.
func TestPingOfASlowReader(t *testing.T) {
	const size = 32 << 20
	heard, writers := make(chan error, 1), make(chan *pongWriter, 1)
	h := open(t, Config{Kind: KindWS}, func(h *harness, _ *Deps) {
		h.serve = func(_ context.Context, c net.Conn, info Info) {
			info.OnAuthenticated()
			writers <- c.(*webSocketConn).pongs
			go func() { _, _ = c.Write(make([]byte, size)) }()
			_, err := c.Read(make([]byte, 1))
			heard <- err
			_, _ = io.Copy(io.Discard, c)
		}
	})
	answered := make(chan struct{})
	c, _, err := h.dialWeb(t, KindWS, &websocket.DialOptions{OnPongReceived: func(context.Context, []byte) { close(answered) }})
	require.NoError(t, err)
	nc := websocket.NetConn(t.Context(), c, websocket.MessageBinary)
	_, err = nc.Read(make([]byte, 1))
	require.NoError(t, err)
	go func() { _ = c.Ping(t.Context()) }()
	pongs := <-writers
	eventually(t, "the pong waits for the end of the frame", func() bool {
		pongs.mu.Lock()
		defer pongs.mu.Unlock()
		return pongs.due != nil
	})
	_, err = nc.Write([]byte{1})
	require.NoError(t, err)
	if err := <-heard; err != nil {
		t.Fatalf("what follows the ping is not read: %v", err)
	}
	go func() { _, _ = io.Copy(io.Discard, nc) }()
	select {
	case <-answered:
	case <-time.After(time.Minute):
		t.Error("no pong came")
	}
}
