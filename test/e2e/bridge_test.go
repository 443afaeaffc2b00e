//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestBridge has Debian's mosquitto at the edge, with what its manual shows and no more:
// each message arrives once on the other side, in both directions, and what was retained
// is; also after the node that the bridge was connected to is killed.
func TestBridge(t *testing.T) {
	harness.Need(t, "mosquitto")
	t.Parallel()
	for _, tt := range []struct {
		name   string
		nodes  int
		secure bool   // by TLS, as the user
		more   string // lines of the section
	}{
		{"one node", 1, false, ""},
		{"three nodes", 3, false, ""},
		{"MQTT 3.1", 1, true, "bridge_protocol_version mqttv31\n"},
		{"MQTT 5", 1, true, "bridge_protocol_version mqttv50\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := harness.NewCluster(t, harness.Options{Nodes: tt.nodes})
			c.Nodes[0].CLI("acl", "set", "*", "allow both #", "allow subscribe $SYS/#")
			b := newBridged(t, c, tt.secure, tt.more)
			b.up()
			b.exchange("before", everyKind)
			c.Nodes[0].Kill()
			if tt.nodes == 1 {
				c.Nodes[0].Start()
				c.Nodes[0].WaitReady(harness.Patience)
				b.connect() // whoever watches there was cut, too
			} else {
				b.exchange("meanwhile", []kind{{1, false}, {2, false}}) // it waits for the bridge
				b.down()
			}
			b.up()
			b.exchange("after", everyKind)
		})
	}
}

// bridged is a cluster and a mosquitto with a bridge to it, and a client at each that
// gets everything.
type bridged struct {
	t           *testing.T
	c           *harness.Cluster
	edge        *realMosquitto
	near, far   *harness.Client // at the edge, at the cluster
	watch       *harness.Client // of the bridge's state
	state       string
	connections int
}

func newBridged(t *testing.T, c *harness.Cluster, secure bool, more string) *bridged {
	t.Helper()
	host, err := os.Hostname()
	setup.Must(t, err)
	b := &bridged{t: t, c: c, edge: &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}, state: "$SYS/broker/connection/" + host + ".hq/state"}
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.Plain)
	}
	if secure {
		addresses = c.Addresses()
		more += fmt.Sprintf("bridge_cafile %s\nremote_username %s\nremote_password %s\n", c.Nodes[0].Path("tls", "ca.crt"), harness.User, harness.Password)
	}
	_, port, err := net.SplitHostPort(b.edge.address)
	setup.Must(t, err)
	// Beside what more says only restart_timeout is not a default: it is half a minute.
	b.edge.write(filepath.Join(b.edge.dir, "m.conf"), fmt.Sprintf(`listener %s 127.0.0.1
allow_anonymous true
user root
connection hq
address %s
topic # both 2
restart_timeout 1
%s`, port, strings.Join(addresses, " "), more))
	b.connect()
	b.edge.start()
	t.Cleanup(b.edge.stop)
	b.near = b.listen(b.edge.address, "#")
	return b
}

// connect connects the clients at the cluster.
func (b *bridged) connect() {
	n := b.c.Running()[len(b.c.Running())-1]
	b.far = b.listen(n.Plain, "#")
	b.watch = b.listen(n.Plain, "$SYS/broker/connection/#")
}

func (b *bridged) listen(address, filter string) *harness.Client {
	b.t.Helper()
	b.connections++
	c := harness.Login{Address: address}.Must(b.t, harness.Clean(fmt.Sprint("client-", b.connections)))
	c.Sub(rawmqtt.Subscription{Filter: filter, Options: 2 | harness.AsPublished})
	return c
}

// up waits until the bridge is connected and has subscribed. Mosquitto publishes its state before it
// subscribes, so the proof is a message from the edge, which follows the SUBSCRIBE on the same connection.
func (b *bridged) up() {
	b.t.Helper()
	b.says("1")
	probe := fmt.Sprint("probe/", b.connections)
	b.listen(b.edge.address, "none").Pub(probe, 2, false, "x")
	for topic := ""; topic != probe; {
		topic = b.far.Messages(1, harness.Patience)[0].Topic
	}
}

// down waits for the bridge's will.
func (b *bridged) down() { b.t.Helper(); b.says("0") }

func (b *bridged) says(want string) {
	b.t.Helper()
	for {
		m := b.watch.Messages(1, 2*harness.Patience)[0]
		if m.Topic != b.state || !m.Retain {
			b.t.Errorf("the bridge says %v, want it on %s", m, b.state)
		}
		if string(m.Payload) == want {
			return
		}
	}
}

type kind struct {
	qos    byte
	retain bool
}

var everyKind = []kind{{0, false}, {0, true}, {1, false}, {1, true}, {2, false}, {2, true}}

// exchange publishes messages of the kinds on both sides, and counts what arrives on both.
func (b *bridged) exchange(round string, kinds []kind) {
	b.t.Helper()
	want, retained := map[string]int{}, 0
	sides := map[string]string{"edge": b.edge.address, "cluster": b.c.Running()[0].Plain}
	for side, address := range sides {
		p := b.listen(address, "none")
		for _, k := range kinds {
			topic := fmt.Sprintf("%s/%s/%d/%v", round, side, k.qos, k.retain)
			p.Pub(topic, k.qos, k.retain, "x")
			want[fmt.Sprintf("%s %d %v", topic, k.qos, k.retain)] = 1
			if k.retain {
				retained++
			}
		}
	}
	got := map[string]map[string]int{"edge": {}, "cluster": {}}
	defer func() {
		if b.t.Failed() {
			b.t.Logf("%s: the edge received %v", round, got["edge"])
			b.t.Logf("%s: the cluster received %v", round, got["cluster"])
		}
	}()
	collect := func(n int, done func(m *rawmqtt.Packet) bool) {
		for side, c := range map[string]*harness.Client{"edge": b.near, "cluster": b.far} {
			for left := n; left > 0; {
				m := c.Messages(1, harness.Patience)[0]
				if strings.HasPrefix(m.Topic, round+"/") { // and not what was retained before
					got[side][fmt.Sprintf("%s %d %v", m.Topic, m.QoS, m.Retain)]++
				}
				if done(m) {
					left--
				}
			}
		}
	}
	collect(len(want), func(m *rawmqtt.Packet) bool { return strings.HasPrefix(m.Topic, round+"/") })
	// An echo would be on its way by now, and come before what is published now.
	for i := range 2 {
		mark := fmt.Sprint("mark/", round, i)
		for _, address := range sides {
			b.listen(address, "none").Pub(mark, 2, false, "x")
		}
		collect(len(sides), func(m *rawmqtt.Packet) bool { return m.Topic == mark })
	}
	for side := range sides {
		if d := cmp.Diff(want, got[side]); d != "" {
			b.t.Errorf("%s, at the %s (-want +got):\n%s", round, side, d)
		}
	}
	for side, address := range sides {
		for _, m := range b.listen(address, round+"/#").Messages(retained, harness.Patience) {
			if !m.Retain || !strings.HasSuffix(m.Topic, "/true") {
				b.t.Errorf("%s, at the %s: %v is retained", round, side, m)
			}
		}
	}
}
