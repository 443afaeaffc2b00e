//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestListeners has one node with every kind of listener and real clients at
// each.
func TestListeners(t *testing.T) {
	harness.Need(t, "openssl", "mosquitto_pub", "mosquitto_sub")
	t.Parallel()
	at := map[string]string{}
	for _, name := range []string{"tls", "tls13", "own", "require", "cn", "ws", "wss", "limited", "proxy", "plain", "open"} {
		at[name] = harness.FreeAddress(t)
	}
	dir := t.TempDir()
	ownCert, ownKey := opensslServer(t, dir)
	c := harness.NewListening(t, 1, func(n *harness.Node) []string {
		n.TLS, n.Plain = at["tls"], at["plain"]
		var flags []string
		for _, l := range []string{
			"tls,address=" + at["tls"],
			"tls,min_version=1.3,address=" + at["tls13"],
			"tls,cert_file=" + ownCert + ",key_file=" + ownKey + ",address=" + at["own"],
			"tls,require_client_cert=true,address=" + at["require"],
			"tls,require_client_cert=true,identity=cn,address=" + at["cn"],
			"ws,allow_plaintext=true,address=" + at["ws"],
			"wss,address=" + at["wss"],
			"tcp,allow_plaintext=true,max_connections=3,address=" + at["limited"],
			"tcp,allow_plaintext=true,proxy_from=127.0.0.2/32,address=" + at["proxy"],
			"tcp,allow_plaintext=true,address=" + at["plain"],
			"tcp,allow_plaintext=true,allow_anonymous=true,address=" + at["open"],
		} {
			flags = append(flags, "--listener", l)
		}
		return flags
	})
	n := c.Nodes[0]
	const odd = `pa$$word $HOME 'q" %u`
	c.AddUser("odd", odd)
	certFile, keyFile, cert := c.Certificate("odd")
	ca := n.Path("tls", "ca.crt")
	withCert := c.ClientTLS.Clone()
	withCert.Certificates = []tls.Certificate{cert}

	t.Run("mosquitto clients", func(t *testing.T) {
		for _, tt := range []struct {
			name, address string
			args          []string
			fails         bool
		}{
			{"TLS 1.2", at["tls"], []string{"--cafile", ca, "--tls-version", "tlsv1.2", "-u", "odd", "-P", odd}, false},
			{"TLS 1.3", at["tls"], []string{"--cafile", ca, "--tls-version", "tlsv1.3", "-u", "odd", "-P", odd}, false},
			{"TLS 1.3, MQTT 5", at["tls13"], []string{"--cafile", ca, "--tls-version", "tlsv1.3", "-V", "5", "-u", "odd", "-P", odd}, false},
			{"the certificate of openssl", at["own"], []string{"--cafile", ownCert, "-u", "odd", "-P", odd}, false},
			{"the certificate of openssl, not trusted", at["own"], []string{"--cafile", ca, "-u", "odd", "-P", odd}, true},
			{"required certificate", at["require"], []string{"--cafile", ca, "--cert", certFile, "--key", keyFile, "-u", "odd", "-P", odd}, false},
			{"required certificate, none given", at["require"], []string{"--cafile", ca, "-u", "odd", "-P", odd}, true},
			{"identity of the certificate", at["cn"], []string{"--cafile", ca, "--cert", certFile, "--key", keyFile}, false},
			{"identity of the certificate, another user", at["cn"], []string{"--cafile", ca, "--cert", certFile, "--key", keyFile, "-u", harness.User, "-P", harness.Password}, true},
			{"wrong password", at["tls"], []string{"--cafile", ca, "-u", "odd", "-P", "wrong"}, true},
			{"no user", at["tls"], []string{"--cafile", ca}, true},
			{"plain TCP", at["plain"], []string{"-u", "odd", "-P", odd}, false},
			{"plain TCP on the TLS port", at["tls"], []string{"-u", "odd", "-P", odd}, true},
		} {
			t.Run(tt.name, func(t *testing.T) {
				got, err := mosquittoThrough(t, tt.address, tt.args)
				if tt.fails && err == nil {
					t.Errorf("it worked: %q", got)
				}
				if !tt.fails && (err != nil || !strings.Contains(got, "there and back")) {
					t.Errorf("got %q: %v", got, err)
				}
			})
		}
	})
	t.Run("versions", func(t *testing.T) {
		// mosquitto's --tls-version is a lower bound, so that these are ours.
		for _, tt := range []struct {
			address string
			version uint16
			works   bool
		}{{at["tls"], tls.VersionTLS11, false}, {at["tls"], tls.VersionTLS12, true}, {at["tls"], tls.VersionTLS13, true},
			{at["tls13"], tls.VersionTLS12, false}, {at["tls13"], tls.VersionTLS13, true}} {
			config := c.ClientTLS.Clone()
			config.MinVersion, config.MaxVersion = tt.version, tt.version
			_, ack, err := harness.Login{Address: tt.address, TLS: config, User: "odd", Pass: odd}.Connect(t, harness.Clean("version"))
			if works := err == nil && ack.Reason == 0; works != tt.works {
				t.Errorf("%s at %s works: %t; %v %v", tls.VersionName(tt.version), tt.address, works, ack, err)
			}
		}
	})
	t.Run("identity cn is the user", func(t *testing.T) {
		harness.Login{Address: at["cn"], TLS: withCert}.Must(t, harness.Clean("by-certificate"))
		if s := harness.SessionOf(t, n, "by-certificate"); s.User != "odd" {
			t.Errorf("the session is of user %q", s.User)
		}
		_, _, nobody := c.Certificate("nobody")
		config := c.ClientTLS.Clone()
		config.Certificates = []tls.Certificate{nobody}
		if _, ack, err := (harness.Login{Address: at["cn"], TLS: config}).Connect(t, harness.Clean("nobody")); err == nil && ack.Reason < 0x80 {
			t.Error("a certificate of a user that does not exist was accepted")
		}
	})
	t.Run("empty user name", func(t *testing.T) {
		emptyUserName(t, n, at["open"], at["plain"], harness.Login{Address: at["cn"], TLS: withCert})
	})
	t.Run("WebSocket", func(t *testing.T) {
		for _, url := range []string{"ws://" + at["ws"], "ws://" + at["ws"] + "/mqtt", "wss://" + at["wss"] + "/mqtt"} {
			sub, pub := webClient(t, c, url, "web-sub"), webClient(t, c, url, "web-pub")
			sub.Sub(rawmqtt.Sub("web", 1))
			big := strings.Repeat("b", 100_000) // in many frames
			pub.Pub("web", 1, false, big)
			if got := sub.Messages(1, harness.Patience); string(got[0].Payload) != big {
				t.Errorf("%s: %d bytes came", url, len(got[0].Payload))
			}
			sub.Disconnect(0)
			pub.Disconnect(0)
		}
	})
	t.Run("max_connections", func(t *testing.T) {
		l := harness.Login{Address: at["limited"], TLS: nil, User: "odd", Pass: odd}
		var up []*harness.Client
		for i := range 3 {
			up = append(up, l.Must(t, harness.Clean(fmt.Sprintf("limited-%d", i))))
		}
		if _, ack, err := l.Connect(t, harness.Clean("limited-3")); err == nil {
			t.Errorf("a fourth connection got %v", ack)
		}
		for _, c := range up {
			if err := c.Ping(); err != nil {
				t.Errorf("a connection within the limit: %v", err)
			}
		}
		up[0].Disconnect(0)
		harness.Await(t, harness.Patience, func() bool {
			_, ack, err := l.Connect(t, harness.Clean("limited-4"))
			return err == nil && ack.Reason == 0
		},
			func() string { return "no place became free" })
	})
	t.Run("PROXY", func(t *testing.T) {
		connect := rawmqtt.Connect{Version: 5, ClientID: "proxied", CleanStart: true, Username: new("odd"), Password: new(odd)}.Packet()
		for _, tt := range []struct {
			name, from string
			header     []byte
			accepted   bool
		}{
			{"v2 from a listed source", "127.0.0.2", proxyV2("203.0.113.7", 4711), true},
			{"v1 from a listed source", "127.0.0.2", []byte("PROXY TCP4 203.0.113.7 10.0.0.1 4711 1883\r\n"), true},
			{"none from a listed source", "127.0.0.2", nil, false},
			{"v2 from an unlisted source", "127.0.0.3", proxyV2("203.0.113.7", 4711), false},
			{"v1 from an unlisted source", "127.0.0.3", []byte("PROXY TCP4 203.0.113.7 10.0.0.1 4711 1883\r\n"), false},
			{"none from an unlisted source", "127.0.0.3", nil, true},
		} {
			t.Run(tt.name, func(t *testing.T) {
				conn, err := harness.DialFrom(t, tt.from, at["proxy"])
				setup.Must(t, err)
				defer conn.Close()
				raw := rawmqtt.New(conn, 5)
				setup.Must(t, raw.Send(append(append([]byte{}, tt.header...), connect...)))
				ack, err := raw.Await(rawmqtt.CONNACK, 0)
				if accepted := err == nil && ack.Reason == 0; accepted != tt.accepted {
					t.Fatalf("accepted: %t, with %v %v", accepted, ack, err)
				}
				if tt.accepted && tt.header != nil {
					if s := harness.SessionOf(t, n, "proxied"); !strings.HasPrefix(s.Address, "203.0.113.7") {
						t.Errorf("session list gives the address %q", s.Address)
					}
				}
			})
		}
	})
}

// opensslServer makes a certificate of RSA 4096 with IP 127.0.0.1, signed by
// itself.
func opensslServer(t *testing.T, dir string) (cert, key string) {
	t.Helper()
	cert, key = filepath.Join(dir, "own.crt"), filepath.Join(dir, "own.key")
	_, err := harness.Shell(t, time.Minute, "openssl", "req", "-x509", "-newkey", "rsa:4096", "-nodes", "-days", "2", "-subj", "/CN=broker",
		"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert)
	setup.Must(t, err)
	setup.Must(t, os.Chmod(key, 0o600))
	return cert, key
}

// mosquittoThrough sends a retained message with mosquitto_pub and fetches it
// with mosquitto_sub.
func mosquittoThrough(t *testing.T, address string, args []string) (string, error) {
	t.Helper()
	host, port, _ := net.SplitHostPort(address)
	topic := "mosquitto/" + strings.ReplaceAll(t.Name(), "/", "_")
	args = append([]string{"-h", host, "-p", port, "-t", topic, "-q", "1"}, args...)
	if out, err := harness.Shell(t, harness.Patience, "mosquitto_pub", append(args, "-r", "-m", "there and back")...); err != nil {
		return out, err
	}
	return harness.Shell(t, harness.Patience, "mosquitto_sub", append(args, "-C", "1", "-W", "10")...)
}

// webClient connects over WebSocket.
func webClient(t *testing.T, c *harness.Cluster, url, id string) *harness.Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	o := &websocket.DialOptions{Subprotocols: []string{"mqtt"}}
	o.HTTPClient = harness.HTTPClient(t, c.ClientTLS)
	ws, _, err := websocket.Dial(ctx, url, o)
	setup.Must(t, err)
	ws.SetReadLimit(1 << 20)
	raw := rawmqtt.New(websocket.NetConn(t.Context(), ws, websocket.MessageBinary), 5)
	raw.AutoAck = true
	t.Cleanup(func() { raw.Close() })
	ack, err := raw.Connect(rawmqtt.Connect{ClientID: id, CleanStart: true, Username: new(harness.User), Password: new(harness.Password)})
	if err != nil || ack.Reason != 0 {
		t.Fatalf("%s: %v %v", url, ack, err)
	}
	return &harness.Client{Client: raw, T: t}
}

// proxyV2 is a PROXY header, version 2, of a connection from source.
func proxyV2(source string, port uint16) []byte {
	h := append([]byte("\r\n\r\n\x00\r\nQUIT\n"), 0x21, 0x11, 0, 12)
	h = append(h, net.ParseIP(source).To4()...)
	h = append(h, 10, 0, 0, 1)
	h = binary.BigEndian.AppendUint16(h, port)
	return binary.BigEndian.AppendUint16(h, 1883)
}

// TestBalanced puts HAProxy with PROXY v2 and checks of /readyz before three
// nodes: clients work through it, find another node when theirs is killed, and
// are seen by their own addresses.
func TestBalanced(t *testing.T) {
	harness.Need(t, "haproxy")
	t.Parallel()
	c := harness.NewListening(t, 3, func(n *harness.Node) []string {
		return []string{"--listener", "tls,proxy_from=127.0.0.1/32,address=" + n.TLS}
	})
	front := haproxy(t, c, "  option redispatch\n  retries 3\n  balance leastconn\n", "send-proxy-v2", c.ClientTLS, func(n *harness.Node) string { return n.TLS })

	through := harness.Login{Address: front, TLS: c.ClientTLS, User: harness.User, Pass: harness.Password}
	sub := through.Must(t, harness.Persistent("balanced-sub", 3600))
	sub.Sub(rawmqtt.Sub("balanced/#", 1))
	pub := through.Must(t, harness.Clean("balanced-pub"))
	nodes := map[string]bool{}
	for i := range 6 {
		id := fmt.Sprintf("balanced-%d", i)
		other := through.Must(t, harness.Clean(id))
		other.Pub("balanced/"+id, 1, false, id)
		s := harness.SessionOf(t, c.Nodes[0], id)
		nodes[s.Node] = true
		if want := other.Conn.LocalAddr().String(); s.Address != want {
			t.Errorf("session list says that %s is at %q, it is at %s", id, s.Address, want)
		}
	}
	sub.Messages(6, harness.Patience)
	if len(nodes) < 2 {
		t.Errorf("six clients are all on %v", nodes)
	}
	victim := c.Node(harness.SessionOf(t, c.Nodes[0], "balanced-sub").Node)
	victim.Kill()
	if _, err := sub.AwaitClose(harness.Patience); err != nil {
		t.Error(err)
	}
	var again *harness.Client
	took := harness.Await(t, harness.Patience, func() bool {
		client, ack, err := through.Connect(t, harness.Persistent("balanced-sub", 3600))
		again = client
		return err == nil && ack.Reason == 0
	}, func() string { return "the subscriber does not come back through the balancer" })
	if !again.Present {
		t.Error("the session is gone")
	}
	pub.Close()
	harness.Await(t, harness.Patience, func() bool {
		client, ack, err := through.Connect(t, harness.Clean("balanced-pub"))
		pub = client
		return err == nil && ack.Reason == 0
	}, func() string { return "the publisher does not come back through the balancer" })
	pub.Pub("balanced/after", 1, false, "after the kill")
	// What was acknowledged just before the kill may come again.
	for string(again.Messages(1, harness.Patience)[0].Payload) != "after the kill" {
	}
	t.Logf("the subscriber was back %v after its node had been killed", took.Round(time.Millisecond))
	victim.Restart()
}
