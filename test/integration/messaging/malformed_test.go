//go:build linux

package messaging

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestSilentConnections opens connections that say nothing, or not enough, and
// expects that each is closed after limits.connect_timeout.
func TestSilentConnections(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var ws, wss string
		c := harness.NewListening(t, 1, func(n *harness.Node) []string {
			ws, wss = harness.FreeAddress(t), harness.FreeAddress(t)
			return []string{"--listener", "tls,address=" + n.TLS, "--listener", "tcp,allow_plaintext=true,address=" + n.Plain,
				"--listener", "ws,allow_plaintext=true,address=" + ws, "--listener", "wss,address=" + wss, "--limits.connect-timeout", "10s"}
		})
		n := c.Nodes[0]
		connect := rawmqtt.Connect{Version: 5, ClientID: "silent", CleanStart: true}.Packet()
		upgrade := "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n" +
			"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
		var all sync.WaitGroup
		var mu sync.Mutex
		results := map[string]func(*testing.T){}
		for _, tt := range []struct {
			name, address string
			tls           bool
			text          string
			slowly        bool // one byte a second
		}{
			{name: "tcp, nothing", address: n.Plain},
			{name: "tcp, half a CONNECT", address: n.Plain, text: string(connect[:len(connect)/2])},
			{name: "tcp, one byte", address: n.Plain, text: string(connect[:1])},
			{name: "tcp, a CONNECT byte by byte", address: n.Plain, text: string(connect), slowly: true},
			{name: "tls, nothing", address: n.TLS},
			{name: "tls, half a hello", address: n.TLS, text: "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"},
			{name: "tls, hands shaken", address: n.TLS, tls: true},
			{name: "tls, half a CONNECT", address: n.TLS, tls: true, text: string(connect[:len(connect)/2])},
			{name: "ws, nothing", address: ws},
			{name: "ws, half a request", address: ws, text: upgrade[:40]},
			{name: "ws, a request byte by byte", address: ws, text: upgrade, slowly: true},
			{name: "ws, hands shaken", address: ws, text: upgrade},
			{name: "wss, nothing", address: wss},
			{name: "wss, TLS only", address: wss, tls: true},
			{name: "wss, hands shaken", address: wss, tls: true, text: upgrade},
			{name: "health, nothing", address: n.Health},
			{name: "health, half a request", address: n.Health, text: "GET /readyz HT"},
		} {
			// Not parallel subtests: of those only as many run as there are cores.
			all.Go(func() {
				after, err := patienceWith(c, tt.address, tt.tls, tt.slowly, tt.text)
				mu.Lock()
				defer mu.Unlock()
				results[tt.name] = func(t *testing.T) {
					if err != nil {
						t.Fatal(err)
					}
					t.Logf("closed after %v", after.Round(time.Millisecond))
					if after > 12*time.Second {
						t.Errorf("closed after %v, 10 s are the bar", after)
					}
					if after < 3*time.Second {
						t.Errorf("closed after %v: a slow client would have no chance", after)
					}
				}
			})
		}
		all.Wait()
		for name, judge := range results {
			inprocess.Run(t, name, judge)
		}
	})
}

// patienceWith tells how long a node keeps a connection that says only text.
func patienceWith(c *harness.Cluster, address string, secure, slowly bool, text string) (time.Duration, error) {
	start := time.Now()
	conn, err := harness.DialTCP(c.T, address)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if secure {
		config := c.ClientTLS.Clone()
		config.ServerName = "127.0.0.1"
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(c.T.Context()); err != nil {
			return 0, err
		}
		conn = secured
	}
	ctx, cancel := context.WithCancel(c.T.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if slowly {
		wg.Go(func() { trickle(ctx, conn, text) })
	} else if _, err := conn.Write([]byte(text)); err != nil {
		return 0, err
	}
	if err := conn.SetReadDeadline(start.Add(20 * time.Second)); err != nil {
		return 0, err
	}
	_, _ = io.Copy(io.Discard, conn) // the deadline or the end
	return time.Since(start), nil
}

// trickle writes a byte a second.
func trickle(ctx context.Context, conn net.Conn, text string) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for i := range len(text) {
		if _, err := conn.Write([]byte{text[i]}); err != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
