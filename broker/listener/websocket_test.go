package listener

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// dialWeb opens a WebSocket to h.
func (h *harness) dialWeb(t *testing.T, scheme string, o *websocket.DialOptions) (*websocket.Conn, *http.Response, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, r, err := websocket.Dial(ctx, scheme+"://"+h.Addr().String()+"/mqtt", o)
	if err == nil {
		t.Cleanup(func() { _ = c.CloseNow() })
	}
	return c, r, err
}

func TestWebSocket(t *testing.T) {
	server, client := settings(t)
	for _, scheme := range []string{KindWS, KindWSS} {
		for _, proto := range []string{"mqtt", "mqttv3.1"} {
			t.Run(scheme+" "+proto, func(t *testing.T) {
				h := open(t, Config{Kind: scheme}, withTLS(server))
				o := &websocket.DialOptions{Subprotocols: []string{proto}}
				tr := &http.Transport{TLSClientConfig: client}
				defer tr.CloseIdleConnections()
				o.HTTPClient = &http.Client{Transport: tr}
				c, _, err := h.dialWeb(t, scheme, o)
				require.NoError(t, err)
				if i := h.info(t); !i.Remote.IsValid() || (i.TLS != nil) != (scheme == KindWSS) {
					t.Errorf("info %+v", i)
				}
				ctx := t.Context()
				// One packet in two messages, then two in one.
				for _, s := range []string{"\xC0", "\x00", "\xC0\x00\xC0\x00"} {
					require.NoError(t, c.Write(ctx, websocket.MessageBinary, []byte(s)))
				}
				nc := websocket.NetConn(ctx, c, websocket.MessageBinary)
				got := make([]byte, 6)
				if _, err := io.ReadFull(nc, got); err != nil || string(got) != "\xC0\x00\xC0\x00\xC0\x00" {
					t.Errorf("read %x, %v", got, err)
				}
				if err := nc.Close(); err != nil {
					t.Errorf("close: %v", err)
				}
			})
		}
	}
}

func TestWebSocketRefusals(t *testing.T) {
	mqtt := []string{"mqtt"}
	var log bytes.Buffer
	h := open(t, Config{Kind: KindWS, AllowedOrigins: []string{"https://app.example.com"}}, func(_ *harness, d *Deps) { d.Logger = slog.New(slog.NewTextHandler(&log, nil)) })

	_, r, err := h.dialWeb(t, "ws", &websocket.DialOptions{Subprotocols: mqtt, HTTPHeader: http.Header{"Origin": {"https://evil.example.com"}}})
	if err == nil || r == nil || r.StatusCode != http.StatusForbidden {
		t.Errorf("other origin: %v", err)
	}
	c, _, err := h.dialWeb(t, "ws", &websocket.DialOptions{Subprotocols: mqtt, HTTPHeader: http.Header{"Origin": {"https://app.example.com"}}})
	if err != nil {
		t.Errorf("allowed origin: %v", err)
	} else {
		_ = c.CloseNow()
	}
	// The listener's own host is the same origin.
	if c, _, err = h.dialWeb(t, "ws", &websocket.DialOptions{Subprotocols: mqtt, HTTPHeader: http.Header{"Origin": {"http://" + h.Addr().String()}}}); err != nil {
		t.Errorf("same origin: %v", err)
	}

	// [MQTT-6.0.0-1]: a text message ends the connection.
	require.NoError(t, c.Write(t.Context(), websocket.MessageText, []byte("hello")))
	if _, _, err := c.Read(t.Context()); websocket.CloseStatus(err) != websocket.StatusUnsupportedData {
		t.Errorf("after a text message: %v", err)
	}

	// [MQTT-6.0.0-3]: who offers other subprotocols does not speak MQTT.
	c, _, err = h.dialWeb(t, "ws", &websocket.DialOptions{Subprotocols: []string{"graphql-ws"}})
	require.NoError(t, err)
	if _, _, err := c.Read(t.Context()); websocket.CloseStatus(err) != websocket.StatusPolicyViolation {
		t.Errorf("another subprotocol: %v", err)
	}
	eventually(t, "refusals counted", func() bool { return h.refused(reasonWebSocket) == 2 })
	for _, remedy := range []string{"allowed_origins", "subprotocol"} {
		if !strings.Contains(log.String(), remedy) {
			t.Errorf("the log does not name %s: %s", remedy, &log)
		}
	}
}

// A client that offers no subprotocol at all can only mean MQTT.
func TestWebSocketWithoutSubprotocol(t *testing.T) {
	h := open(t, Config{Kind: KindWS}, nil)
	c, _, err := h.dialWeb(t, "ws", nil)
	require.NoError(t, err)
	h.info(t)
	echo(t, websocket.NetConn(t.Context(), c, websocket.MessageBinary), "\xC0\x00")
}

// The default path may be left out, as MQTT.js does. Whoever asks for another one is
// told the right one, and so is the log.
func TestWebSocketPath(t *testing.T) {
	for _, tt := range []struct {
		path, asked string
		status      int
	}{
		{"", "/mqtt", http.StatusSwitchingProtocols},
		{"", "/", http.StatusSwitchingProtocols},
		{"", "/mqtt/", http.StatusSwitchingProtocols},
		{"", "/?token=x", http.StatusSwitchingProtocols},
		{"", "/ws", http.StatusNotFound},
		{"/mqtt", "/", http.StatusSwitchingProtocols}, // init writes it out
		{"/broker/", "/broker/", http.StatusSwitchingProtocols},
		{"/broker", "/mqtt", http.StatusNotFound},
		{"/broker", "/", http.StatusNotFound},
		{"/*", "/ws/v1", http.StatusSwitchingProtocols},
		{"/", "/", http.StatusSwitchingProtocols},
	} {
		t.Run(tt.path+" "+tt.asked, func(t *testing.T) {
			var log bytes.Buffer
			h := open(t, Config{Kind: KindWS, Path: tt.path}, func(_ *harness, d *Deps) { d.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
			c := h.dial(t)
			_, _ = io.WriteString(c, "GET "+tt.asked+" HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
				"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n")
			r, err := http.ReadResponse(bufio.NewReader(c), nil)
			require.NoError(t, err)
			if r.StatusCode != tt.status {
				t.Fatalf("status %d, want %d", r.StatusCode, tt.status)
			}
			if r.StatusCode == http.StatusSwitchingProtocols {
				return
			}
			right := cmp.Or(tt.path, "/mqtt")
			if body, err := io.ReadAll(r.Body); err != nil || !strings.Contains(string(body), right) {
				t.Errorf("the answer %q does not name %s: %v", body, right, err)
			}
			eventually(t, "it is refused", func() bool { return h.refused(reasonWebSocket) == 1 })
			if s := log.String(); !strings.Contains(s, right) || !strings.Contains(s, tt.asked) {
				t.Errorf("the log does not name %s and %s: %s", right, tt.asked, s)
			}
		})
	}
}

// Close of a WebSocket returns at once and ends its reader, even if the client
// does not take part.
func TestWebSocketCloseDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took := make(chan time.Duration, 1)
		h := open(t, Config{Kind: KindWS}, func(h *harness, d *Deps) {
			inMemory(h, d)
			h.serve = func(_ context.Context, c net.Conn, info Info) {
				h.infos <- info
				start := time.Now()
				_ = c.Close()
				took <- time.Since(start)
				_, _ = c.Read(make([]byte, 1))
			}
		})
		c := h.dial(t)
		_, _ = io.WriteString(c, "GET /mqtt HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
			"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n")
		h.info(t)
		if d := <-took; d > 500*time.Millisecond {
			t.Errorf("Close took %v", d)
		}
		expectClosed(t, c)
		eventually(t, "gone", func() bool { return h.metric("mqcluster_listener_connections", "") == 0 })
	})
}

// A client that is cut off within a large message is not read to the end of it.
func TestWebSocketCutWithinMessage(t *testing.T) {
	conns := make(chan *webSocketConn, 1)
	h := open(t, Config{Kind: KindWS}, func(h *harness, _ *Deps) {
		h.serve = func(_ context.Context, c net.Conn, _ Info) {
			w := c.(*webSocketConn)
			if _, err := io.ReadFull(w, make([]byte, 1)); err != nil {
				t.Error(err)
			}
			_ = w.Close()
			w.closing.Wait()
			conns <- w
		}
	})
	c, _, err := h.dialWeb(t, KindWS, nil)
	require.NoError(t, err)
	const size = 8 << 20
	go func() { _ = c.Write(t.Context(), websocket.MessageBinary, make([]byte, size)) }()
	if w := <-conns; w.from.discarded > 2*maxDiscardBytes {
		t.Errorf("%d bytes of the message were read after the end", w.from.discarded)
	}
}

// Whoever ends a WebSocket for a newer one sees whether all that came was read: the socket
// below, and whether the reader waits.
func TestWebSocketTellsWhatIsUnread(t *testing.T) {
	server, client := settings(t)
	for _, scheme := range []string{KindWS, KindWSS} {
		t.Run(scheme, func(t *testing.T) {
			conns := make(chan *webSocketConn, 1)
			h := open(t, Config{Kind: scheme}, func(h *harness, d *Deps) {
				withTLS(server)(h, d)
				h.serve = func(_ context.Context, c net.Conn, _ Info) {
					w := c.(*webSocketConn)
					one := make([]byte, 1)
					if _, err := io.ReadFull(w, one); err != nil || w.Waits() {
						t.Errorf("after one byte of two: it waits: %t, %v", w.Waits(), err)
					}
					conns <- w
					_, _ = io.Copy(io.Discard, w)
				}
			})
			tr := &http.Transport{TLSClientConfig: client}
			defer tr.CloseIdleConnections()
			c, _, err := h.dialWeb(t, scheme, &websocket.DialOptions{HTTPClient: &http.Client{Transport: tr}})
			require.NoError(t, err)
			require.NoError(t, c.Write(t.Context(), websocket.MessageBinary, []byte("\xC0\x00")))
			w := <-conns
			if _, ok := w.NetConn().(syscall.Conn); !ok {
				t.Errorf("below is %T, and no socket", w.NetConn())
			}
			eventually(t, "it waits", w.Waits)
		})
	}
}
