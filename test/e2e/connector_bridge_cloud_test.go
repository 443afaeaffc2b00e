//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/daemon"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// bridgeServer calls serve for each connection until the test ends, and returns its address.
func bridgeServer(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l := inprocess.Listen(t)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { defer conn.Close(); serve(conn) }()
		}
	}()
	return l.Addr().String()
}

func (c *Cluster) tryBridge(keys string) (string, error) {
	return c.Nodes[0].TryCLI("", "connector", "set", c.file("try.yaml", "name: b\nmqtt: {"+keys+"}"), "--dry-run")
}

// TestConnectorBridgeTransports: messages cross a WebSocket, TLS with ALPN, and a proxy with a password.
func TestConnectorBridgeTransports(t *testing.T) {
	t.Parallel()
	c, ws, wss := NewCluster(t, Options{Nodes: 1}), freeAddress(t), freeAddress(t)
	cert, key, ca := c.serverCertificate()
	m := startMosquitto(t, fmt.Sprintf("%sprotocol websockets\nsocket_domain ipv4\n%sprotocol websockets\nsocket_domain ipv4\ncertfile %s\nkeyfile %s\n", listenerLine(ws), listenerLine(wss), cert, key))
	speaker(t, m.address) // Mosquitto answers once all its listeners are open
	proxyLog := c.file("proxy.log", "")
	proxy := daemon.Start(t, "tinyproxy", fmt.Sprintf("Listen HOST\nPort PORT\nTimeout 600\nBasicAuth plant sesame\nLogFile %q\n", proxyLog), "-d", "-c")
	pair, err := tls.LoadX509KeyPair(cert, key)
	setup.Must(t, err)
	// Like port 443 of AWS IoT, this one speaks MQTT only to a client that names the protocol.
	alpn := bridgeServer(t, func(conn net.Conn) {
		near := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"x-amzn-mqtt-ca"}, MinVersion: tls.VersionTLS12})
		if near.Handshake() != nil || near.ConnectionState().NegotiatedProtocol == "" {
			return
		}
		if far, err := dialTCP(t, m.address); err == nil {
			go new(wire).carry(near, far)
			new(wire).carry(far, near)
		}
	})
	c.file("right", "sesame\n")
	c.file("wrong", "barley\n")
	via := fmt.Sprintf("ca_file: %s, proxy: 'http://plant@%s', proxy_password_file: ", ca, proxy)
	for keys, want := range map[string]string{
		"address: 'wss://" + wss + "', " + via + "wrong": "proxy_password_file",
		"address: 'wss://" + wss + "'":                   "ca_file",
		"address: 'ws://" + m.address + "'":              "did not accept a WebSocket",
		"address: 'tls://" + alpn + "', ca_file: " + ca:  "",
	} {
		if _, err := c.tryBridge(keys + ", topics: [a]"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", keys, err, want)
		}
	}
	here, there, large := speaker(t, c.Nodes[0].Plain), speaker(t, m.address), strings.Repeat("x", 200_000)
	near, far := listen(t, c.Nodes[0].Plain, "down/#"), listen(t, m.address, "up/#")
	for _, keys := range []string{
		"address: 'ws://" + ws + "', version: 3.1.1",
		"address: 'wss://" + wss + "/mqtt', " + via + "right",
		"address: 'tls://" + alpn + "', alpn: x-amzn-mqtt-ca, " + via + "right",
	} {
		t.Log(keys)
		c.setConnector("b", "mqtt: {%s, topics: [up/# out 2, down/# in 2]}", keys)
		here.Pub("up/a", 2, false, large)
		far.wants("up/a=" + large)
		there.Pub("down/a", 2, false, large)
		near.wants("down/a=" + large)
		c.drained("b")
	}
	if log, _ := os.ReadFile(proxyLog); !strings.Contains(string(log), "CONNECT "+wss) || !strings.Contains(string(log), "CONNECT "+alpn) {
		t.Errorf("the proxy was not used:\n%s", log)
	}
}

// TestConnectorBridgeEventGrid uses a stand-in with two documented limits of Azure Event Grid: a CONNECT
// with user properties fails, and a retained message ends the connection.
func TestConnectorBridgeEventGrid(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var got, refusals sync.Map
		grid := bridgeServer(t, func(conn net.Conn) {
			for c := rawmqtt.New(conn, 5); ; {
				p, err := c.Read(time.Minute)
				switch {
				case err != nil || p.Retain:
					return
				case p.Type == rawmqtt.CONNECT:
					if _, has := rawmqtt.Find(p.Connect.Properties, rawmqtt.UserProperty); has {
						refusals.Store(p.Connect.ClientID, true)
						_ = c.Send(rawmqtt.ConnackPacket(5, false, 0x83))
						return
					}
					_ = c.Send(rawmqtt.ConnackPacket(c.Version, false, 0, rawmqtt.Int(rawmqtt.MaximumQoS, 1), rawmqtt.Int(rawmqtt.RetainAvailable, 0)))
				case p.Type == rawmqtt.PINGREQ:
					_ = c.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
				case p.Type == rawmqtt.PUBLISH:
					got.Store(p.Topic, true)
					_ = c.Ack(p)
				}
			}
		})
		c := NewCluster(t, Options{Nodes: 1})
		for name, keys := range map[string]string{"default": "", "plain": "connect_properties: false, ", "old": "version: 3.1.1, try_private: false, retain: false, "} {
			c.setConnector(name, "mqtt: {address: 'tcp://%s', client_id: %s, %stopics: [%[2]s/# out 1]}", grid, name, keys)
			speaker(t, c.Nodes[0].Plain).Pub(name+"/1", 1, true, "21.5")
			await(t, patience, func() bool { _, ok := got.Load(name + "/1"); return ok }, func() string { return name + ": nothing arrives" })
			if _, refused := refusals.Load(name); refused != (name == "default") || c.drained(name).Refused != 0 {
				t.Errorf("%s: a CONNECT was refused: %v; %+v", name, refused, c.drained(name))
			}
		}
	})
}

// TestConnectorBridgeTrialByID: where logins go by client id, the dry run uses the bridge's.
func TestConnectorBridgeTrialByID(t *testing.T) {
	t.Parallel()
	b := newBridgePair(t, "clientid_prefixes edge-\n")
	if out, err := b.tryBridge("address: 'tcp://" + b.far.address + "', client_id: edge-1, topics: [a/# both 2]"); err != nil || !strings.Contains(out, "as edge-1") {
		t.Errorf("an allowed id: %s %v", out, err)
	}
	if _, ack, err := (login{address: b.far.address}).connect(t, persistent("edge-1", 60)); err != nil || ack.SessionPresent {
		t.Errorf("the dry run left a session: %v %v", ack, err)
	}
	if _, err := b.tryBridge("address: 'tcp://" + b.far.address + "', client_id: other, topics: [a/# both 2]"); err == nil {
		t.Error("an id that is not allowed passes")
	}
}

// TestConnectorBridgeWithoutQoS2: NATS 2.9 hangs up on QoS 2. The messages wait until the line is corrected.
func TestConnectorBridgeWithoutQoS2(t *testing.T) {
	t.Parallel()
	address := daemon.Start(t, "nats-server", "server_name: n\nlisten: 'SPARE'\njetstream {store_dir: 'DIR'}\nmqtt {listen: 'ADDRESS'}\n", "-c")
	if version, _ := shell(t, patience, "nats-server", "-v"); !strings.Contains(version, "v2.9.") {
		t.Skipf("%s supports QoS 2", version)
	}
	c := NewCluster(t, Options{Nodes: 1})
	keys := "address: 'tcp://" + address + "', version: 3.1.1, try_private: false, topics: "
	if _, err := c.tryBridge(keys + "[a/# both 2]"); err == nil || !strings.Contains(err.Error(), "use QoS 1") {
		t.Errorf("the dry run: %v", err)
	}
	far := login{address: address}.must(t, rawmqtt.Connect{Version: 4, ClientID: "reader", CleanStart: true})
	far.Sub(rawmqtt.Sub("a/#", 0))
	c.Nodes[0].CLI("connector", "set", c.file("b.yaml", "name: b\nmqtt: {"+keys+"[a/# both 2]}"))
	speaker(t, c.Nodes[0].Plain).Pub("a/1", 2, false, "kept")
	c.awaitConnector("b", func(s connectorState) bool {
		return s.State == "waiting" && strings.Contains(s.Problem, "use QoS 1") && s.Backlog == 1 && s.Refused == 0
	})
	c.setConnector("b", "mqtt: {%s[a/# both 1]}", keys)
	far.wants("a/1=kept")
}

// TestConnectorBridgeStuck: a message that is never acknowledged is named, and can be set aside and retried.
func TestConnectorBridgeStuck(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var corrected atomic.Bool
		deaf := bridgeServer(t, func(conn net.Conn) {
			c := rawmqtt.New(conn, 5)
			for p, err := c.Read(time.Minute); err == nil; p, err = c.Read(time.Minute) {
				switch {
				case p.Type == rawmqtt.CONNECT:
					_ = c.Send(rawmqtt.ConnackPacket(5, true, 0))
				case p.Type == rawmqtt.PINGREQ:
					_ = c.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
				case p.Topic != "a/ignored" || corrected.Load():
					_ = c.Ack(p)
				}
			}
		})
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		c.setConnector("b", "mqtt: {address: 'tcp://%s', window: 1, topics: [a/# out 1]}", deaf)
		p := speaker(t, n.Plain)
		p.Pub("a/ignored", 1, false, "1")
		p.Pub("a/behind", 1, false, "2")
		if long() { // it takes 15 s; package bridge tests it on a fake clock
			c.awaitConnector("b", func(s connectorState) bool { return s.State == "waiting" && strings.Contains(s.Problem, "a/ignored") })
		}
		n.CLI("connector", "skip", "b")
		c.wantQueueCounts("b", queueCounts{Delivered: 1, Rejected: 1})
		corrected.Store(true)
		n.CLI("connector", "refused", "b", "--retry")
		c.wantQueueCounts("b", queueCounts{Delivered: 2})
		c.drained("b")
	})
}
