//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// bridgePair is a node with the bridge "b" to a Mosquitto, over a link that can be taken down.
type bridgePair struct {
	*harness.Cluster
	far  *realMosquitto
	wire *wire
}

func newBridgePair(t *testing.T, conf string) *bridgePair {
	t.Helper()
	m := startMosquitto(t, "set_tcp_nodelay true\n"+conf)
	return &bridgePair{harness.NewCluster(t, harness.Options{Nodes: 1}), m, newWire(t, m.address)}
}

func (b *bridgePair) set(keys string) {
	b.T.Helper()
	b.SetConnector("b", "mqtt: {address: 'tcp://%s', keep_alive: 4s, %s}", b.wire.address, keys)
}

// outage runs f while the link is down, and returns when the bridge has caught up.
func (b *bridgePair) outage(f func()) {
	b.T.Helper()
	b.AwaitDrained("b")
	b.wire.down.Store(true)
	b.AwaitConnector("b", func(s harness.ConnectorState) bool { return s.State == "waiting" })
	f()
	b.wire.down.Store(false)
	b.AwaitDrained("b")
}

// bridgeValues returns the retained messages of a broker. Its own message marks their end.
func bridgeValues(t *testing.T, address string) map[string]string {
	t.Helper()
	c, values := harness.ConnectPublisher(t, address), map[string]string{}
	defer c.Close()
	c.Sub(rawmqtt.Sub("#", 0))
	_ = c.Publish(rawmqtt.Publish{Topic: "end", Payload: []byte(".")}) // reading tells
	for {
		m := c.Messages(1, harness.Patience)[0]
		if m.Topic == "end" {
			return values
		}
		if m.Retain {
			values[m.Topic] = string(m.Payload)
		}
	}
}

// agree waits until both brokers retain exactly these values.
func (b *bridgePair) agree(t *testing.T, want map[string]string) {
	t.Helper()
	for side, address := range map[string]string{"here": b.Nodes[0].Plain, "there": b.far.address} {
		var got map[string]string
		harness.Await(t, harness.Patience, func() bool { got = bridgeValues(t, address); return maps.Equal(got, want) },
			func() string {
				return fmt.Sprintf("%s are %d values, want %d: %.600s", side, len(got), len(want), fmt.Sprint(got))
			})
	}
}

func bridgeVersions(t *testing.T, test func(t *testing.T, version string)) {
	t.Helper()
	for _, version := range []string{"5", "3.1.1"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			test(t, "version: "+version+", ")
		})
	}
}

// TestConnectorBridgeOutage: retained values that change on either side or on both while the link is
// down are the same afterwards, and no subscriber is sent an outdated one.
func TestConnectorBridgeOutage(t *testing.T) {
	t.Parallel()
	bridgeVersions(t, func(t *testing.T, version string) {
		b := newBridgePair(t, "")
		b.set(version + "topics: [plant/# both 1, log/# in 1, live/# both 0]")
		here, there := harness.ConnectPublisher(t, b.Nodes[0].Plain), harness.ConnectPublisher(t, b.far.address)
		want := map[string]string{}
		for _, topic := range []string{"plant/setpoint", "plant/job", "plant/mode", "plant/both", "plant/zero", "plant/same", "live/ours"} {
			here.Pub(topic, 1, true, "old")
			want[topic] = "old"
		}
		there.Pub("plant/theirs", 1, true, "old")
		there.Pub("live/theirs", 1, true, "old")
		want["plant/theirs"], want["live/theirs"] = "old", "old"
		b.agree(t, want)
		var near *harness.Client
		b.outage(func() {
			here.Pub("plant/zero", 0, true, "new")
			here.Pub("live/ours", 1, true, "new")
			here.Pub("plant/setpoint", 1, true, "new")
			here.Pub("plant/job", 1, true, "")
			here.Pub("plant/both", 1, true, "ours")
			there.PubMany(0, 1000, func(int) (string, string) { return "log/a", "more than a window" })
			there.Pub("plant/both", 1, true, "theirs")
			there.Pub("plant/mode", 1, true, "new")
			there.Pub("plant/theirs", 1, true, "")
			there.Pub("live/theirs", 1, true, "new")
			near = harness.ConnectPublisher(t, b.Nodes[0].Plain)
			near.Sub(rawmqtt.Subscription{Filter: "plant/#", Options: 1 | 32}) // without retained messages
		})
		near.Wants("plant/both=theirs", "plant/mode=new", "plant/theirs=")
		b.agree(t, map[string]string{
			"plant/setpoint": "new", "plant/mode": "new", "plant/both": "ours", "plant/zero": "new", "plant/same": "old", "live/ours": "new", "live/theirs": "new",
		})
		if s := b.AwaitDrained("b"); s.Refused != 0 || s.Problem != "" {
			t.Errorf("%+v", s)
		}
	})
}

// TestConnectorBridgeRestores: a broker that restarts empty gets the retained messages back, also over
// a link that keeps breaking, and with a value among them that it cannot take.
func TestConnectorBridgeRestores(t *testing.T) {
	t.Parallel()
	bridgeVersions(t, func(t *testing.T, version string) {
		b := newBridgePair(t, "max_packet_size 2000\n")
		here, want := harness.ConnectPublisher(t, b.Nodes[0].Plain), map[string]string{"up/zero": "0", "plant/ours": "1", "plant/theirs": "2"}
		here.Pub("up/zero", 0, true, "0")
		for i := range 300 {
			want[fmt.Sprint("up/", i)] = "x"
			here.Pub(fmt.Sprint("up/", i), 1, true, "x")
		}
		b.set(version + "topics: [up/# out 1, plant/# both 2]")
		here.Pub("plant/ours", 2, true, "1")
		harness.ConnectPublisher(t, b.far.address).Pub("plant/theirs", 1, true, "2")
		b.agree(t, want)

		b.outage(func() {
			b.far.stop()
			here.Pub("up/100/large", 0, true, strings.Repeat("x", 3000))
			here.Pub("up/7", 1, true, "")
			delete(want, "up/7")
			b.far.start()
			b.wire.cutAfter.Store(2500)
		})
		if shown := b.Nodes[0].CLI("connector", "show", "b"); !strings.Contains(shown, "lost on the remote broker") || !strings.Contains(shown, "up/100/large is missing") || b.wire.cuts.Load() != 1 {
			t.Errorf("after %d cuts:\n%s", b.wire.cuts.Load(), shown)
		}
		here.Pub("up/100/large", 1, true, "")
		b.agree(t, want)
	})
}

// TestConnectorBridgeOverlap: a message that matches several lines crosses once, in either direction.
func TestConnectorBridgeOverlap(t *testing.T) {
	t.Parallel()
	bridgeVersions(t, func(t *testing.T, version string) {
		b := newBridgePair(t, "allow_duplicate_messages true\n")
		here, there := harness.ConnectPublisher(t, b.Nodes[0].Plain), harness.ConnectPublisher(t, b.far.address)
		here.Pub("up/a/kept", 2, true, "0")
		there.Pub("plant/orders/kept", 2, true, "0")
		near, far := harness.ConnectSubscriber(t, b.Nodes[0].Plain, "#"), harness.ConnectSubscriber(t, b.far.address, "up/#")
		near.Wants("up/a/kept=0")
		b.set(version + "topics: [plant/orders/# in 2, up/a/# out 2, up/# out 2]")
		near.Wants("plant/orders/kept=0")
		far.Wants("up/a/kept=0")
		b.set(version + "topics: [plant/# in 1, plant/orders/# in 2, hall/+/temp in 2, hall/1/+ in 2, up/a/# out 2, up/# out 2]")
		for _, topic := range []string{"hall/2/door", "plant/orders/1", "plant/a", "hall/1/temp", "hall/2/temp", "hall/1/door"} {
			there.Pub(topic, 2, false, "1")
		}
		near.Wants("plant/orders/1=1", "plant/a=1", "hall/1/temp=1", "hall/2/temp=1", "hall/1/door=1")
		here.Pub("up/a/b", 2, false, "2")
		far.Wants("up/a/b=2")
	})
}

// TestConnectorBridgeOlderSave: a broker that comes back with the bridge's session but with older values
// gets the newer ones again, and does not roll this cluster back.
func TestConnectorBridgeOlderSave(t *testing.T) {
	t.Parallel()
	bridgeVersions(t, func(t *testing.T, version string) {
		dir := t.TempDir()
		b := newBridgePair(t, "persistence true\npersistence_location "+dir+"/\n")
		b.set(version + "topics: [up/# out 1, plant/# both 1]")
		here, file := harness.ConnectPublisher(t, b.Nodes[0].Plain), filepath.Join(dir, "mosquitto.db")
		publish := func(values map[string]string) {
			for topic, payload := range values {
				here.Pub(topic, 1, true, payload)
			}
			maps.DeleteFunc(values, func(_, payload string) bool { return payload == "" })
			b.agree(t, values)
		}
		publish(map[string]string{"up/set": "old", "up/gone": "old", "plant/set": "old", "plant/gone": "old"})
		var save []byte
		b.outage(func() {
			b.far.stop()
			save = harness.FileContent(t, file)
			b.far.start()
		})
		want := map[string]string{"up/set": "new", "up/gone": "", "up/added": "new", "plant/set": "new", "plant/gone": "", "plant/added": "new"}
		publish(want)
		b.outage(func() {
			b.far.stop()
			setup.Must(t, os.WriteFile(file, save, 0o600))
			b.far.start()
		})
		b.agree(t, want)
		if shown := b.Nodes[0].CLI("connector", "show", "b"); strings.Contains(shown, "lost on the remote broker") {
			t.Errorf("the save should have had the session:\n%s", shown)
		}
	})
}

// TestConnectorBridgeSkipsValues: changes that an operator sets aside do not bring the old values back.
func TestConnectorBridgeSkipsValues(t *testing.T) {
	t.Parallel()
	b := newBridgePair(t, "")
	b.set("version: 3.1.1, topics: [plant/# both 1]")
	here := harness.ConnectPublisher(t, b.Nodes[0].Plain)
	here.Pub("plant/set", 1, true, "old")
	here.Pub("plant/gone", 1, true, "old")
	b.agree(t, map[string]string{"plant/set": "old", "plant/gone": "old"})
	b.outage(func() {
		here.Pub("plant/set", 1, true, "new")
		here.Pub("plant/gone", 1, true, "")
		b.Nodes[0].CLI("connector", "skip", "b", "--all")
	})
	b.agree(t, map[string]string{"plant/set": "new"})
}
