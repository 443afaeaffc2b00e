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

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// listen connects a client that gets everything of a filter as it was published.
func listen(t *testing.T, address, filter string) *Client {
	t.Helper()
	o := clean(fmt.Sprint("listens-", rand.Uint32()))
	o.KeepAlive = 0
	c := login{address: address}.must(t, o)
	c.Sub(rawmqtt.Subscription{Filter: filter, Options: 2 | asPublished})
	return c
}

// speaker connects a client that subscribes to nothing.
func speaker(t *testing.T, address string) *Client {
	t.Helper()
	o := clean(fmt.Sprint("speaks-", rand.Uint32()))
	o.KeepAlive = 0
	return login{address: address}.must(t, o)
}

// wants reads exactly these messages, written as TOPIC=PAYLOAD, in any order.
func (c *Client) wants(want ...string) {
	c.t.Helper()
	var got []string
	for _, m := range c.Messages(len(want), patience) {
		got = append(got, m.Topic+"="+string(m.Payload))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		c.t.Errorf("got %q, want %q", got, want)
	}
	c.Quiet(300 * time.Millisecond)
}

// pubTwice publishes the numbers from..to at QoS 2, ten at a time.
func (c *Client) pubTwice(topic string, from, to int) {
	c.t.Helper()
	for ; from < to; from += 10 {
		n := min(10, to-from)
		for i := range n {
			_ = c.Publish(rawmqtt.Publish{Topic: topic, QoS: 2, ID: uint16(i + 1), Payload: []byte(strconv.Itoa(from + i))}) // reading tells
		}
		for n > 0 {
			p, err := c.Read(patience)
			switch {
			case err != nil || p.Reason >= 0x80:
				c.t.Fatalf("publish at QoS 2: %v %v", p, err)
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
	kills := whole(1, 10)
	c, m := NewCluster(t, Options{}), startMosquitto(t, "set_tcp_nodelay true\n")
	w := newWire(t, m.address)
	// Mosquitto 2.0.11 publishes a message again if it loses a connection before it has resent the PUBREL.
	w.halfOpen.Store(true)
	c.setConnector("office", "mqtt: {address: 'tcp://%s', topics: [plant/# both 2]}", w.address)
	readers := map[string]func() *Client{
		"plant/out": func() *Client { return login{address: m.address}.must(t, persistent("reader", 3600)) },
		"plant/in":  func() *Client { return c.Nodes[0].Connect(persistent("reader", 3600)) },
	}
	for topic, connect := range readers {
		r := connect()
		r.Sub(rawmqtt.Sub(topic, 2))
		_ = r.Disconnect(0)
	}
	for round := range kills {
		w.hangs.Store(true) // so that there is something under way at each fault
		speaker(t, c.Nodes[0].Plain).pubTwice("plant/out", round*each, (round+1)*each)
		speaker(t, m.address).pubTwice("plant/in", round*each, (round+1)*each)
		c.Nodes[0].CLI("session", "kick", "$connect/office")
		w.hangs.Store(false)
		for range cutsEach {
			before := w.cuts.Load()
			w.cutAfter.Store(1000 + rand.Int64N(20_000))
			await(t, patience, func() bool { return w.cuts.Load() > before }, func() string { return "nothing crosses" })
		}
		s := c.awaitConnector("office", func(s connectorState) bool { return s.State == "running" })
		c.Node(s.Node).Kill()
		t.Logf("node %s was killed with %d messages to deliver", s.Node, s.Backlog)
		c.drained("office")
		c.Node(s.Node).Start()
		c.WaitWhole()
	}
	for topic, connect := range readers {
		r := connect()
		for i, got := range r.Messages(kills*each, 4*patience) {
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
			c, secure := NewCluster(t, Options{Nodes: 1}), freeAddress(t)
			cert, key, ca := c.serverCertificate()
			ownCert, ownKey, _ := c.certificate("cluster")
			passwords := c.file("passwords", "cluster:open sesame\n")
			need(t, "mosquitto_passwd")
			if out, err := shell(t, patience, "mosquitto_passwd", "-U", passwords); err != nil {
				t.Fatal(out, err)
			}
			m := startMosquitto(t, fmt.Sprintf("max_packet_size 2000\npassword_file %s\n%scafile %s\ncertfile %s\nkeyfile %s\nrequire_certificate true\n", passwords, listenerLine(secure), ca, cert, key))
			n := c.Nodes[0]
			section := fmt.Sprintf("mqtt:\n  address: tls://%s\n  version: %s\n  ca_file: %s\n  cert_file: %s\n  key_file: %s\n  user: cluster\n  password_file: pw\n  topics:\n    - plant/# both 2\n", secure, version, ca, ownCert, ownKey)
			c.file("pw", "wrong\n")
			n.refusesCLI([]string{"connector", "set", c.file("try.yaml", "name: office\n"+section), "--dry-run"}, "refused the login")
			c.file("pw", "open sesame\r\n")

			here, there := speaker(t, n.Plain), speaker(t, m.address)
			here.Pub("plant/mode", 1, true, "ours")
			there.Pub("plant/mode", 1, true, "theirs")
			near := listen(t, n.Plain, "#")
			near.wants("plant/mode=ours")
			c.setConnector("office", "%s    - '# out 1 up/ site/'\n    - '# in 1 down/ orders/'\n", section)
			near.wants("plant/mode=theirs")
			far := listen(t, m.address, "#")
			far.wants("plant/mode=theirs")
			for qos := range byte(3) {
				here.Pub("plant/a", qos, qos == 1, "1")
				there.Pub("plant/b", qos, false, "2")
				here.Pub("up/c", qos, false, "3")
				there.Pub("orders/d", qos, false, "4")
				near.wants("plant/a=1", "plant/b=2", "up/c=3", "down/d=4")
				far.wants("plant/a=1", "plant/b=2", "site/c=3", "orders/d=4")
			}
			listen(t, m.address, "plant/a").wants("plant/a=1")

			here.Pub("plant/large", 2, false, strings.Repeat("x", 3000))
			here.Pub("plant/small", 2, false, "5")
			far.wants("plant/small=5")
			if got := c.refused("office"); len(got) != 1 || got[0].Topic != "plant/large" || len(got[0].Payload) != 3000 {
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
			c.drained("office")
			listen(t, m.address, "plant/kept").wants("plant/kept=6")
			if out, _ := shell(t, patience, "grep", "-rl", "open sesame", n.Dir, n.LogFile); out != "" {
				t.Errorf("the password can be read in %s", out)
			}
		})
	}
}

// TestConnectorTakesOverSession: an imported bridge goes on with the session of the Mosquitto's.
// What waits there arrives, and a packet id that was left in use swallows nothing.
func TestConnectorTakesOverSession(t *testing.T) {
	t.Parallel()
	c, m := NewCluster(t, Options{Nodes: 1}), startMosquitto(t, "set_tcp_nodelay true\n")
	old := login{address: m.address}.must(t, persistent("edge.hq", 3600))
	old.Sub(rawmqtt.Sub("down/#", 2))
	old.AutoAck = false
	for id := range uint16(5) {
		_ = old.Publish(rawmqtt.Publish{Topic: "up/a", QoS: 2, ID: id + 1, Payload: []byte("same")})
		_, err := old.Await(rawmqtt.PUBREC, id+1)
		setup.Must(t, err)
	}
	_ = old.Disconnect(0)
	speaker(t, m.address).Pub("down/b", 2, false, "waited")
	n := c.Nodes[0]
	near, far := listen(t, n.Plain, "down/#"), listen(t, m.address, "up/#")
	conf := c.file("mosquitto.conf", "listener 1883\nallow_anonymous true\nconnection hq\naddress "+m.address+"\nremote_clientid edge.hq\ntopic up/# out 2 # a comment\ntopic down/# in 2\n"+
		"connection broken\naddress "+m.address+"\nbridge_cafile "+filepath.Join(m.dir, "none")+"\ntopic #\n")
	says(t, n.CLI("import", "mosquitto", "--config", conf), "1 bridges were imported", "not supported: connection broken: the bridge was not imported: ca_file")
	speaker(t, n.Plain).Pub("up/a", 2, false, "same")
	near.wants("down/b=waited")
	far.wants(slices.Repeat([]string{"up/a=same"}, 6)...)
}

// TestConnectorTwoClusters: with a connector on each side every message is once on each side.
func TestConnectorTwoClusters(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		sides := []*Cluster{NewCluster(t, Options{Nodes: 1}), NewCluster(t, Options{Nodes: 1})}
		for _, how := range []string{"topics: [t/# both 2]", "topics: [t/# out 2]", "topics: [t/# in 2]", "version: 3.1.1, topics: [t/# both 2]"} {
			var want []string
			var readers []*Client
			for i, c := range sides {
				c.setConnector("other", "mqtt: {address: 'tcp://%s', %s}", sides[1-i].Nodes[0].Plain, how)
				readers = append(readers, listen(t, c.Nodes[0].Plain, "t/#"))
			}
			for i, c := range sides {
				p := speaker(t, c.Nodes[0].Plain)
				for k := range 90 {
					p.Pub(fmt.Sprint("t/", i), byte(k%3), false, strconv.Itoa(k/2))
					want = append(want, fmt.Sprint("t/", i, "=", k/2))
				}
			}
			t.Log(how)
			for i, r := range readers {
				r.wants(want...)
				sides[i].drained("other")
				_ = r.Disconnect(0)
			}
		}
	})
}
