//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// pubTwice publishes the numbers from..to at QoS 2, ten at a time.
func pubTwice(c *harness.Client, topic string, from, to int) {
	c.T.Helper()
	for ; from < to; from += 10 {
		n := min(10, to-from)
		for i := range n {
			_ = c.Publish(rawmqtt.Publish{Topic: topic, QoS: 2, ID: uint16(i + 1), Payload: []byte(strconv.Itoa(from + i))}) // reading tells
		}
		for n > 0 {
			p, err := c.Read(harness.Patience)
			switch {
			case err != nil || p.Reason >= 0x80:
				c.T.Fatalf("publish at QoS 2: %v %v", p, err)
			case p.Type == rawmqtt.PUBCOMP:
				n--
			}
		}
	}
}

// TestConnectorBridgeOnce: at QoS 2 every message crosses once and in order, both ways, although the
// link is cut and the connector's node is killed while they are under way.
func TestConnectorBridgeOnce(t *testing.T) {
	t.Parallel()
	const each, cutsEach = 2000, 10
	kills := harness.Sized(1, 10)
	c, m := harness.NewCluster(t, harness.Options{}), startMosquitto(t, "set_tcp_nodelay true\n")
	w := newWire(t, m.address)
	// Mosquitto 2.0.11 publishes a message again if it loses a connection before it has resent the PUBREL.
	w.halfOpen.Store(true)
	c.SetConnector("office", "mqtt: {address: 'tcp://%s', topics: [plant/# both 2]}", w.address)
	readers := map[string]func() *harness.Client{
		"plant/out": func() *harness.Client {
			return harness.Login{Address: m.address}.Must(t, harness.Persistent("reader", 3600))
		},
		"plant/in": func() *harness.Client { return c.Nodes[0].Connect(harness.Persistent("reader", 3600)) },
	}
	for topic, connect := range readers {
		r := connect()
		r.Sub(rawmqtt.Sub(topic, 2))
		_ = r.Disconnect(0)
	}
	for round := range kills {
		w.hangs.Store(true) // so that there is something under way at each fault
		pubTwice(harness.ConnectPublisher(t, c.Nodes[0].Plain), "plant/out", round*each, (round+1)*each)
		pubTwice(harness.ConnectPublisher(t, m.address), "plant/in", round*each, (round+1)*each)
		c.Nodes[0].CLI("session", "kick", "$connect/office")
		w.hangs.Store(false)
		for range cutsEach {
			before := w.cuts.Load()
			w.cutAfter.Store(1000 + rand.Int64N(20_000))
			harness.Await(t, harness.Patience, func() bool { return w.cuts.Load() > before }, func() string { return "nothing crosses" })
		}
		s := c.AwaitConnector("office", func(s harness.ConnectorState) bool { return s.State == "running" })
		c.Node(s.Node).Kill()
		t.Logf("node %s was killed with %d messages to deliver", s.Node, s.Backlog)
		c.AwaitDrained("office")
		c.Node(s.Node).Start()
		c.WaitWhole()
	}
	for topic, connect := range readers {
		r := connect()
		for i, got := range r.Messages(kills*each, 4*harness.Patience) {
			if string(got.Payload) != strconv.Itoa(i) || got.QoS != 2 {
				t.Fatalf("%s: message %d is %v", topic, i, got)
			}
		}
		r.Quiet(time.Second)
	}
	t.Logf("%d messages each way, once and in order, over %d cuts and %d kills", kills*each, w.cuts.Load(), kills)
}

// TestConnectorBridge has the rest of what a bridge to a Mosquitto does, in both versions.
func TestConnectorBridge(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"5", "3.1.1"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			c, secure := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.FreeAddress(t)
			cert, key, ca := c.ServerCertificate()
			ownCert, ownKey, _ := c.Certificate("cluster")
			passwords := c.File("passwords", "cluster:open sesame\n")
			harness.Need(t, "mosquitto_passwd")
			if out, err := harness.Shell(t, harness.Patience, "mosquitto_passwd", "-U", passwords); err != nil {
				t.Fatal(out, err)
			}
			m := startMosquitto(t, fmt.Sprintf("max_packet_size 2000\npassword_file %s\n%scafile %s\ncertfile %s\nkeyfile %s\nrequire_certificate true\n", passwords, listenerLine(secure), ca, cert, key))
			n := c.Nodes[0]
			section := fmt.Sprintf("mqtt:\n  address: tls://%s\n  version: %s\n  ca_file: %s\n  cert_file: %s\n  key_file: %s\n  user: cluster\n  password_file: pw\n  topics:\n    - plant/# both 2\n", secure, version, ca, ownCert, ownKey)
			c.File("pw", "wrong\n")
			n.RefusesCLI([]string{"connector", "set", c.File("try.yaml", "name: office\n"+section), "--dry-run"}, "refused the login")
			c.File("pw", "open sesame\r\n")

			here, there := harness.ConnectPublisher(t, n.Plain), harness.ConnectPublisher(t, m.address)
			here.Pub("plant/mode", 1, true, "ours")
			there.Pub("plant/mode", 1, true, "theirs")
			near := harness.ConnectSubscriber(t, n.Plain, "#")
			near.Wants("plant/mode=ours")
			c.SetConnector("office", "%s    - '# out 1 up/ site/'\n    - '# in 1 down/ orders/'\n", section)
			near.Wants("plant/mode=theirs")
			far := harness.ConnectSubscriber(t, m.address, "#")
			far.Wants("plant/mode=theirs")
			for qos := range byte(3) {
				here.Pub("plant/a", qos, qos == 1, "1")
				there.Pub("plant/b", qos, false, "2")
				here.Pub("up/c", qos, false, "3")
				there.Pub("orders/d", qos, false, "4")
				near.Wants("plant/a=1", "plant/b=2", "up/c=3", "down/d=4")
				far.Wants("plant/a=1", "plant/b=2", "site/c=3", "orders/d=4")
			}
			harness.ConnectSubscriber(t, m.address, "plant/a").Wants("plant/a=1")

			here.Pub("plant/large", 2, false, strings.Repeat("x", 3000))
			here.Pub("plant/small", 2, false, "5")
			far.Wants("plant/small=5")
			if got := c.RefusedMessages("office"); len(got) != 1 || got[0].Topic != "plant/large" || len(got[0].Payload) != 3000 {
				t.Errorf("refused: %.100v", got)
			}

			// Its secrets outlive the CA that sealed them, and its messages a broker that forgets.
			m.stop()
			n.CLI("ca", "rotate")
			n.CLI("ca", "retire", "--force")
			here.Pub("plant/kept", 2, true, "6")
			m.start()
			n.Stop()
			n.Restart()
			c.AwaitDrained("office")
			harness.ConnectSubscriber(t, m.address, "plant/kept").Wants("plant/kept=6")
			if out, _ := harness.Shell(t, harness.Patience, "grep", "-rl", "open sesame", n.Dir, n.LogFile); out != "" {
				t.Errorf("the password can be read in %s", out)
			}
		})
	}
}

// TestConnectorTakesOverSession: an imported bridge goes on with the session of the Mosquitto's.
// What waits there arrives, and a packet id that was left in use swallows nothing.
func TestConnectorTakesOverSession(t *testing.T) {
	t.Parallel()
	c, m := harness.NewCluster(t, harness.Options{Nodes: 1}), startMosquitto(t, "set_tcp_nodelay true\n")
	old := harness.Login{Address: m.address}.Must(t, harness.Persistent("edge.hq", 3600))
	old.Sub(rawmqtt.Sub("down/#", 2))
	old.AutoAck = false
	for id := range uint16(5) {
		_ = old.Publish(rawmqtt.Publish{Topic: "up/a", QoS: 2, ID: id + 1, Payload: []byte("same")})
		_, err := old.Await(rawmqtt.PUBREC, id+1)
		setup.Must(t, err)
	}
	_ = old.Disconnect(0)
	harness.ConnectPublisher(t, m.address).Pub("down/b", 2, false, "waited")
	n := c.Nodes[0]
	near, far := harness.ConnectSubscriber(t, n.Plain, "down/#"), harness.ConnectSubscriber(t, m.address, "up/#")
	conf := c.File("mosquitto.conf", "listener 1883\nallow_anonymous true\nconnection hq\naddress "+m.address+"\nremote_clientid edge.hq\ntopic up/# out 2 # a comment\ntopic down/# in 2\n"+
		"connection broken\naddress "+m.address+"\nbridge_cafile "+filepath.Join(m.dir, "none")+"\ntopic #\n")
	harness.Says(t, n.CLI("import", "mosquitto", "--config", conf), "1 bridges were imported", "not supported: connection broken: the bridge was not imported: ca_file")
	harness.ConnectPublisher(t, n.Plain).Pub("up/a", 2, false, "same")
	near.Wants("down/b=waited")
	far.Wants(slices.Repeat([]string{"up/a=same"}, 6)...)
}
