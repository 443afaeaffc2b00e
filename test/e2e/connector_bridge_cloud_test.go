//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/daemon"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func tryBridge(c *harness.Cluster, keys string) (string, error) {
	return c.Nodes[0].TryCLI("", "connector", "set", c.File("try.yaml", "name: b\nmqtt: {"+keys+"}"), "--dry-run")
}

// TestConnectorBridgeTransports: messages cross a WebSocket, TLS with ALPN, and a proxy with a password.
func TestConnectorBridgeTransports(t *testing.T) {
	t.Parallel()
	c, ws, wss := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.FreeAddress(t), harness.FreeAddress(t)
	cert, key, ca := c.ServerCertificate()
	m := startMosquitto(t, fmt.Sprintf("%sprotocol websockets\nsocket_domain ipv4\n%sprotocol websockets\nsocket_domain ipv4\ncertfile %s\nkeyfile %s\n", listenerLine(ws), listenerLine(wss), cert, key))
	harness.ConnectPublisher(t, m.address) // Mosquitto answers once all its listeners are open
	proxyLog := c.File("proxy.log", "")
	proxy := daemon.Start(t, "tinyproxy", fmt.Sprintf("Listen HOST\nPort PORT\nTimeout 600\nBasicAuth plant sesame\nLogFile %q\n", proxyLog), "-d", "-c")
	pair, err := tls.LoadX509KeyPair(cert, key)
	setup.Must(t, err)
	// Like port 443 of AWS IoT, this one speaks MQTT only to a client that names the protocol.
	alpn := harness.BridgeServer(t, func(conn net.Conn) {
		near := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"x-amzn-mqtt-ca"}, MinVersion: tls.VersionTLS12})
		if near.Handshake() != nil || near.ConnectionState().NegotiatedProtocol == "" {
			return
		}
		if far, err := harness.DialTCP(t, m.address); err == nil {
			go new(wire).carry(near, far)
			new(wire).carry(far, near)
		}
	})
	c.File("right", "sesame\n")
	c.File("wrong", "barley\n")
	via := fmt.Sprintf("ca_file: %s, proxy: 'http://plant@%s', proxy_password_file: ", ca, proxy)
	for keys, want := range map[string]string{
		"address: 'wss://" + wss + "', " + via + "wrong": "proxy_password_file",
		"address: 'wss://" + wss + "'":                   "ca_file",
		"address: 'ws://" + m.address + "'":              "did not accept a WebSocket",
		"address: 'tls://" + alpn + "', ca_file: " + ca:  "",
	} {
		if _, err := tryBridge(c, keys+", topics: [a]"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", keys, err, want)
		}
	}
	here, there, large := harness.ConnectPublisher(t, c.Nodes[0].Plain), harness.ConnectPublisher(t, m.address), strings.Repeat("x", 200_000)
	near, far := harness.ConnectSubscriber(t, c.Nodes[0].Plain, "down/#"), harness.ConnectSubscriber(t, m.address, "up/#")
	for _, keys := range []string{
		"address: 'ws://" + ws + "', version: 3.1.1",
		"address: 'wss://" + wss + "/mqtt', " + via + "right",
		"address: 'tls://" + alpn + "', alpn: x-amzn-mqtt-ca, " + via + "right",
	} {
		t.Log(keys)
		c.SetConnector("b", "mqtt: {%s, topics: [up/# out 2, down/# in 2]}", keys)
		here.Pub("up/a", 2, false, large)
		far.Wants("up/a=" + large)
		there.Pub("down/a", 2, false, large)
		near.Wants("down/a=" + large)
		c.AwaitDrained("b")
	}
	if log, _ := os.ReadFile(proxyLog); !strings.Contains(string(log), "CONNECT "+wss) || !strings.Contains(string(log), "CONNECT "+alpn) {
		t.Errorf("the proxy was not used:\n%s", log)
	}
}

// TestConnectorBridgeTrialByID: where logins go by client id, the dry run uses the bridge's.
func TestConnectorBridgeTrialByID(t *testing.T) {
	t.Parallel()
	b := newBridgePair(t, "clientid_prefixes edge-\n")
	if out, err := tryBridge(b.Cluster, "address: 'tcp://"+b.far.address+"', client_id: edge-1, topics: [a/# both 2]"); err != nil || !strings.Contains(out, "as edge-1") {
		t.Errorf("an allowed id: %s %v", out, err)
	}
	if _, ack, err := (harness.Login{Address: b.far.address}).Connect(t, harness.Persistent("edge-1", 60)); err != nil || ack.SessionPresent {
		t.Errorf("the dry run left a session: %v %v", ack, err)
	}
	if _, err := tryBridge(b.Cluster, "address: 'tcp://"+b.far.address+"', client_id: other, topics: [a/# both 2]"); err == nil {
		t.Error("an id that is not allowed passes")
	}
}

// TestConnectorBridgeWithoutQoS2: NATS 2.9 hangs up on QoS 2. The messages wait until the line is corrected.
func TestConnectorBridgeWithoutQoS2(t *testing.T) {
	t.Parallel()
	address := daemon.Start(t, "nats-server", "server_name: n\nlisten: 'SPARE'\njetstream {store_dir: 'DIR'}\nmqtt {listen: 'ADDRESS'}\n", "-c")
	if version, _ := harness.Shell(t, harness.Patience, "nats-server", "-v"); !strings.Contains(version, "v2.9.") {
		t.Skipf("%s supports QoS 2", version)
	}
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	keys := "address: 'tcp://" + address + "', version: 3.1.1, try_private: false, topics: "
	if _, err := tryBridge(c, keys+"[a/# both 2]"); err == nil || !strings.Contains(err.Error(), "use QoS 1") {
		t.Errorf("the dry run: %v", err)
	}
	far := harness.Login{Address: address}.Must(t, rawmqtt.Connect{Version: 4, ClientID: "reader", CleanStart: true})
	far.Sub(rawmqtt.Sub("a/#", 0))
	c.Nodes[0].CLI("connector", "set", c.File("b.yaml", "name: b\nmqtt: {"+keys+"[a/# both 2]}"))
	harness.ConnectPublisher(t, c.Nodes[0].Plain).Pub("a/1", 2, false, "kept")
	c.AwaitConnector("b", func(s harness.ConnectorState) bool {
		return s.State == "waiting" && strings.Contains(s.Problem, "use QoS 1") && s.Backlog == 1 && s.Refused == 0
	})
	c.SetConnector("b", "mqtt: {%s[a/# both 1]}", keys)
	far.Wants("a/1=kept")
}
