//go:build linux

package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// narrowLink is a way to a broker for a device with the segments and the window of a small
// TCP stack.
type narrowLink struct {
	address string
	tls     *tls.Config
	web     bool
}

func (l narrowLink) dial(ctx context.Context) (net.Conn, error) {
	d := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) {
			err = errors.Join(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1440),
				syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 16<<10))
		})
		return errors.Join(failed, err)
	}}
	switch {
	case l.web:
		client := &http.Client{Transport: &http.Transport{DialContext: d.DialContext}}
		ws, _, err := websocket.Dial(ctx, "ws://"+l.address+"/mqtt", &websocket.DialOptions{Subprotocols: []string{"mqtt"}, HTTPClient: client})
		if err != nil {
			return nil, err
		}
		return websocket.NetConn(ctx, ws, websocket.MessageBinary), nil
	case l.tls != nil:
		return (&tls.Dialer{NetDialer: &d, Config: l.tls}).DialContext(ctx, "tcp", l.address)
	}
	return d.DialContext(ctx, "tcp", l.address)
}

// subscribe connects a clean session that reads nothing until a test does.
func (l narrowLink) subscribe(t *testing.T, id string, keepAlive uint16, s rawmqtt.Subscription) *harness.Client {
	t.Helper()
	conn, err := l.dial(t.Context())
	setup.Must(t, err)
	c := &harness.Client{Client: rawmqtt.New(conn, 4), T: t}
	c.AutoAck, c.Timeout = true, harness.Patience
	t.Cleanup(func() { c.Close() })
	o := rawmqtt.Connect{Version: 4, ClientID: id, CleanStart: true, KeepAlive: keepAlive, Username: new(harness.User), Password: new(harness.Password)}
	if ack, err := c.Connect(o); err != nil || ack.Reason != 0 {
		t.Fatal(id, ack, err)
	}
	// Only SUBACK is read, and nothing of a retained message behind it.
	suback := make([]byte, 5)
	if err := errors.Join(c.Send(rawmqtt.SubscribePacket(4, 1, nil, s)), conn.SetReadDeadline(time.Now().Add(harness.Patience))); err != nil {
		t.Fatal(id, err)
	}
	if _, err := io.ReadFull(conn, suback); err != nil || suback[0]>>4 != rawmqtt.SUBACK || suback[4] != s.Options {
		t.Fatalf("%s: SUBACK %x, %v", id, suback, err)
	}
	return c
}

// firmware is an image of 4 MB in which a misplaced byte shows.
func firmware() []byte {
	image := make([]byte, 4_000_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(image) // it cannot fail
	return image
}

// download reads the first message of a connection, at 60 kB/s for a while and then at once.
// meanwhile, if not nil, is sent after each of the slow reads.
func download(c *harness.Client, m rawmqtt.Publish, slowFor time.Duration, meanwhile []byte) error {
	const step, pause = 6000, 100 * time.Millisecond
	got := make([]byte, len(m.Packet(c.Version)))
	if err := c.Conn.SetReadDeadline(time.Now().Add(slowFor + 2*harness.Patience)); err != nil {
		return err
	}
	for at, steps := 0, int(slowFor/pause); at < len(got); steps-- {
		to := len(got)
		if steps > 0 {
			to = min(at+step, to)
			time.Sleep(pause)
		}
		n, err := io.ReadFull(c.Conn, got[at:to])
		if at += n; err == nil && meanwhile != nil {
			err = c.Send(meanwhile)
		}
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", at, len(got), err)
		}
	}
	if !bytes.HasSuffix(got, m.Payload) {
		return errors.New("the payload differs")
	}
	return nil
}

// defaultMosquitto has the queue limit that Mosquitto comes with.
func defaultMosquitto(t *testing.T) string {
	t.Helper()
	return startMosquitto(t, "max_queued_messages 1000\n").address
}

// TestSlowImage: a device that needs longer for one message than the stall timeout, or than
// its keep alive, gets all of it and stays connected. Of two that stop reading, only the one
// without a keep alive is disconnected, and problems says so.
func TestSlowImage(t *testing.T) {
	t.Parallel()
	harness.Need(t, "haproxy")
	stall, slowFor := "6s", 9*time.Second
	if harness.Long() {
		stall, slowFor = "30s", time.Minute
	}
	web := harness.FreeAddress(t)
	c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.stall-timeout", stall},
		Listeners: func(*harness.Node) []string { return []string{"ws,allow_plaintext=true,address=" + web} }})
	n, control := c.Nodes[0], defaultMosquitto(t)
	tcp, secure, ws := narrowLink{address: n.Plain}, narrowLink{address: n.TLS, tls: c.ClientTLS}, narrowLink{address: web, web: true}
	proxied := narrowLink{address: haproxy(t, c, "", "", c.ClientTLS, func(n *harness.Node) string { return n.TLS }), tls: c.ClientTLS}
	m := rawmqtt.Publish{Topic: "ota", QoS: 1, ID: 1, Payload: firmware()}
	for _, u := range []*harness.Client{n.Connect(harness.Clean("updater")), harness.Login{Address: control}.Must(t, harness.Clean("updater"))} {
		u.Pub(m.Topic, 1, true, string(m.Payload))
	}
	ota, ping := rawmqtt.Sub(m.Topic, 1), []byte{rawmqtt.PINGREQ << 4, 0}
	sleeper := tcp.subscribe(t, "sleeper", 1200, ota)
	tcp.subscribe(t, "deaf", 0, ota)
	var devices sync.WaitGroup
	defer devices.Wait()
	for _, d := range []struct {
		id        string
		link      narrowLink
		keepAlive uint16
		sends     []byte
	}{
		{"mosquitto", narrowLink{address: control}, 600, nil},
		{"tcp-endless", tcp, 0, nil}, {"tls-endless", secure, 0, nil}, {"ws-endless", ws, 0, nil},
		{"proxy-patient", proxied, 600, nil}, {"proxy-pinging", proxied, 4, ping},
		{"tcp-late", tcp, 4, nil}, {"tls-late", secure, 4, nil}, {"ws-late", ws, 4, nil},
	} {
		device := d.link.subscribe(t, d.id, d.keepAlive, ota)
		devices.Go(func() {
			if err := errors.Join(download(device, m, slowFor, d.sends), device.Ping()); err != nil {
				t.Errorf("%s: %v", d.id, err)
			}
		})
	}
	devices.Wait()
	var told string
	harness.Await(t, harness.Patience, func() bool { told = n.CLI("problems", "-o", "json"); return strings.Contains(told, "stalled") }, func() string { return told })
	harness.Says(t, told, `"deaf"`)
	harness.Says(t, n.Log(), "is not reading its messages")
	if got := n.Metric("mqcluster_broker_stalled_total"); got != 1 {
		t.Errorf("%v clients were disconnected as stalled: %s", got, told)
	}
	if err := errors.Join(download(sleeper, m, 0, nil), sleeper.Ping()); err != nil {
		t.Errorf("the sleeper: %v", err)
	}
}

// TestSlowFleet: clean sessions that are far behind lose nothing. The node's backlog is 64 MiB,
// less than an image for each device.
func TestSlowFleet(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 2, Flags: []string{"--limits.memory", "512MiB"}})
	control := defaultMosquitto(t)
	for _, b := range []struct {
		name     string
		from, to string
	}{{"mqcluster", c.Nodes[0].Plain, c.Nodes[1].Plain}, {"mosquitto", control, control}} {
		updater := harness.Login{Address: b.from, User: harness.User, Pass: harness.Password}
		t.Run(b.name+", chunks", func(t *testing.T) {
			const chunks = 128
			chunk := func(i int) string { return strings.Repeat(fmt.Sprintf("%4d", i), 16<<10) }
			gateway, u := narrowLink{address: b.to}.subscribe(t, "gateway", 600, rawmqtt.Sub("fw/#", 1)), updater.Must(t, harness.Clean("updater"))
			for i := range chunks {
				u.Pub(fmt.Sprint("fw/", i), 1, false, chunk(i))
			}
			for i, p := range gateway.Messages(chunks, harness.Patience) {
				if string(p.Payload) != chunk(i) {
					t.Fatalf("%s came in place of chunk %d", p.Topic, i)
				}
			}
		})
		t.Run(b.name+", one image for 24", func(t *testing.T) {
			var fleet []*harness.Client
			for i := range 24 {
				fleet = append(fleet, narrowLink{address: b.to}.subscribe(t, fmt.Sprint("device-", i), 600, rawmqtt.Sub("ota/#", byte(i%2))))
			}
			u, image := updater.Must(t, harness.Clean("updater")), firmware()
			u.Pub("ota/image", 1, false, string(image))
			u.Pub("ota/signature", 1, false, "signed")
			u.Pub("ota/install", 1, false, "now")
			for i, d := range fleet {
				if err := download(d, rawmqtt.Publish{Topic: "ota/image", QoS: byte(i % 2), ID: 1, Payload: image}, 0, nil); err != nil {
					t.Fatalf("device %d: %v", i, err)
				}
				if got := harness.Payloads(d.Messages(2, harness.Patience)); got != "signed now" {
					t.Errorf("device %d got %q after the image", i, got)
				}
			}
		})
	}
}
