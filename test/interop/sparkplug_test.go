//go:build linux

package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

// Each subtest in this file is named for an assertion about MQTT servers in chapter 10 of Sparkplug 3.0.
// This is our own reading of them, and not the Eclipse Foundation's compatibility kit.

const (
	certificates   = "$sparkplug/certificates/"
	nodeBirthTopic = "spBv1.0/plant/NBIRTH/edge"
	ovenBirthTopic = "spBv1.0/plant/DBIRTH/edge/oven"
	hostStateTopic = "spBv1.0/STATE/host"
	// birthsAndData is how many messages the edge node publishes when it connects, and for each rebirth.
	birthsAndData = 52
)

// TestSparkplugCompliant has Mosquitto as its control. Debian's build has no Sparkplug Aware plugin.
func TestSparkplugCompliant(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"mosquitto", "one"} {
		t.Run(name, func(t *testing.T) { checkSparkplugCompliant(t, start(t, name)) })
	}
}

func TestSparkplugAware(t *testing.T) {
	t.Parallel()
	b := start(t, "three")
	for _, args := range [][]string{{"acl", "set", "*", "allow both #", "allow subscribe $sparkplug/#"}, {"setting", "set", "sparkplug.aware", "on"}} {
		_, err := b.nodes[0].ours.RunCommand(t.Context(), "", args...)
		setup.Must(t, err)
	}
	live := subscribeAt(t, b.nodes[1], "live", nil, certificates+"#")
	var edge *edgeNode
	if !t.Run("tck-id-conformance-mqtt-aware-basic", func(t *testing.T) { edge = checkSparkplugCompliant(t, b) }) {
		return
	}

	// The edge node was born twice at QoS 0, and then sent an NBIRTH at QoS 1.
	sent := edge.sent
	node, oven := sent[2*birthsAndData], sent[birthsAndData+1]
	copies := []string{sent[0], sent[1], sent[birthsAndData], oven, node}
	var received []string
	for range copies {
		received = append(received, describePublish(nextPublish(t, live)))
	}
	for id, positions := range map[string][]int{
		"tck-id-conformance-mqtt-aware-nbirth-mqtt-topic": {0, 2, 4},
		"tck-id-conformance-mqtt-aware-dbirth-mqtt-topic": {1, 3},
	} {
		t.Run(id, func(t *testing.T) {
			for _, i := range positions {
				if received[i] != certificates+copies[i] {
					t.Errorf("got %s, want the copy of %s", received[i], copies[i])
				}
			}
		})
	}
	t.Run("tck-id-conformance-mqtt-aware-nbirth-mqtt-retain", func(t *testing.T) {
		wantPublish(t, subscribeAt(t, b.nodes[2], "late", nil, certificates+nodeBirthTopic), certificates+node, true)
	})
	t.Run("tck-id-conformance-mqtt-aware-dbirth-mqtt-retain", func(t *testing.T) {
		wantPublish(t, subscribeAt(t, b.nodes[2], "late", nil, certificates+ovenBirthTopic), certificates+oven, true)
	})
	t.Run("tck-id-conformance-mqtt-aware-ndeath-timestamp", func(t *testing.T) {
		// Replacing the timestamp is optional, and mqcluster delivers the will unchanged.
		if edge.death != edge.will {
			t.Errorf("the will %s arrived as %s", edge.will, edge.death)
		}
	})
	t.Run("tck-id-conformance-mqtt-aware-store", func(t *testing.T) {
		b.nodes[0].ours.Kill() // It received the births.
		for i, n := range b.nodes[1:] {
			c := subscribeAt(t, n, fmt.Sprint("survivor", i), nil, certificates+"#")
			wantPublish(t, c, certificates+oven, true)
			wantPublish(t, c, certificates+node, true)
		}
	})
}

// checkSparkplugCompliant connects an edge node to the first node of b and a host application to the last. It
// returns the edge node, which has ended.
func checkSparkplugCompliant(t *testing.T, b *broker) *edgeNode {
	last := b.nodes[len(b.nodes)-1]
	will := &rawmqtt.Will{Topic: hostStateTopic, Payload: []byte("offline"), QoS: 1, Retain: true}
	host := subscribeAt(t, last, "host", will, "spBv1.0/plant/NBIRTH/#", "spBv1.0/plant/NDEATH/#", "spBv1.0/plant/+/edge/oven")
	edge := startEdgeNode(t, b.nodes[0])
	publish := func(t *testing.T, p rawmqtt.Publish) {
		t.Helper()
		p.ID = 1
		_, err := host.PublishAcked(p)
		setup.Must(t, err)
	}
	command := func(t *testing.T, name string, qos byte) {
		publish(t, rawmqtt.Publish{Topic: "spBv1.0/plant/NCMD/edge", QoS: qos, Payload: sp.Metric(sp.Name(name), sp.Type(11), sp.Varint(14, 1))})
	}
	state := func(payload string) string { return fmt.Sprintf("%s 1 %x", hostStateTopic, payload) }

	t.Run("tck-id-conformance-mqtt-qos0", func(t *testing.T) {
		edge.wantDelivered(t, host, birthsAndData)
		command(t, "Node Control/Rebirth", 0)
		edge.wantDelivered(t, host, birthsAndData)
	})
	t.Run("tck-id-conformance-mqtt-qos1", func(t *testing.T) {
		command(t, "Birth at QoS 1", 1)
		edge.wantDelivered(t, host, 1)
	})
	t.Run("tck-id-conformance-mqtt-retained", func(t *testing.T) {
		for _, payload := range []string{"online", "replaced"} {
			publish(t, rawmqtt.Publish{Topic: hostStateTopic, QoS: 1, Retain: true, Payload: []byte(payload)})
			wantPublish(t, subscribeAt(t, last, payload, nil, hostStateTopic), state(payload), true)
		}
		// Neither the deleted state nor a birth is retained, so the next message is the first to arrive.
		publish(t, rawmqtt.Publish{Topic: hostStateTopic, QoS: 1, Retain: true})
		c := subscribeAt(t, last, "deleted", nil, "spBv1.0/#")
		publish(t, rawmqtt.Publish{Topic: hostStateTopic, QoS: 1, Payload: []byte("next")})
		wantPublish(t, c, state("next"), false)
	})
	t.Run("tck-id-conformance-mqtt-will-messages", func(t *testing.T) {
		edge.process.Kill()
		if edge.death = describePublish(nextPublish(t, host)); !strings.HasPrefix(edge.death, "spBv1.0/plant/NDEATH/edge 0 ") {
			t.Errorf("got %s, want the NDEATH", edge.death)
		}
		witness := subscribeAt(t, b.nodes[0], "witness", nil, hostStateTopic)
		setup.Must(t, host.Close())
		wantPublish(t, witness, state("offline"), false)
		wantPublish(t, subscribeAt(t, b.nodes[0], "later", nil, hostStateTopic), state("offline"), true)
	})
	return edge
}

// edgeNode is a process that runs npm's sparkplug-client. Its messages have the form of describePublish.
type edgeNode struct {
	process     *process.Process
	log         string
	will, death string   // as it registered it, and as the host received it
	sent        []string // the messages that wantDelivered has checked
}

func startEdgeNode(t *testing.T, n *node) *edgeNode {
	t.Helper()
	e := &edgeNode{log: filepath.Join(t.TempDir(), "edge.log")}
	var err error
	e.process, err = process.Start(e.log, nil, "node", "sparkplug/edge.mjs", "mqtt://"+n.tcp)
	setup.Must(t, err)
	t.Cleanup(e.process.Kill)
	return e
}

// wantDelivered checks that c receives the edge node's next count messages unchanged and in order.
func (e *edgeNode) wantDelivered(t *testing.T, c *rawmqtt.Client, count int) {
	t.Helper()
	var lines []string
	from := 1 + len(e.sent)
	await(t, func() bool {
		text, err := os.ReadFile(e.log)
		lines = strings.Split(string(text), "\n")
		return err == nil && len(lines) > from+count
	}, func() string { return "the edge node printed only\n" + strings.Join(lines, "\n") })
	e.will, e.sent = lines[0], lines[1:from+count]
	for _, want := range lines[from : from+count] {
		wantPublish(t, c, want, false)
	}
}

// subscribeAt connects a client with a clean session, and subscribes at QoS 1. It retries the connection,
// because a cluster that has lost a node accepts none until it has a leader.
func subscribeAt(t *testing.T, n *node, id string, will *rawmqtt.Will, filters ...string) (c *rawmqtt.Client) {
	t.Helper()
	var ack *rawmqtt.Packet
	var err error
	await(t, func() bool {
		if c, err = rawmqtt.Dial(t.Context(), n.tcp, nil, 4); err != nil {
			return false
		}
		conn := c
		t.Cleanup(func() { _ = conn.Close() }) // The test may have closed it.
		ack, err = c.Connect(rawmqtt.Connect{ClientID: id, CleanStart: true, Will: will})
		return err == nil && ack.Reason == 0
	}, func() string { return fmt.Sprintf("%s cannot connect: %v %v", id, ack, err) })
	c.AutoAck = true
	for _, filter := range filters {
		if ack, err = c.Subscribe(1, rawmqtt.Sub(filter, 1)); err != nil || ack.Reasons[0] != 1 {
			t.Fatalf("subscribe to %s: %v %v", filter, ack, err)
		}
	}
	return c
}

func nextPublish(t *testing.T, c *rawmqtt.Client) *rawmqtt.Packet {
	t.Helper()
	p, err := c.Read(patience)
	if err != nil || p.Type != rawmqtt.PUBLISH {
		t.Fatalf("got %v, %v, want a message", p, err)
	}
	return p
}

func describePublish(p *rawmqtt.Packet) string {
	return fmt.Sprintf("%s %d %x", p.Topic, p.QoS, p.Payload)
}

func wantPublish(t *testing.T, c *rawmqtt.Client, want string, retain bool) {
	t.Helper()
	if p := nextPublish(t, c); describePublish(p) != want || p.Retain != retain {
		t.Fatalf("got %s with retain %t, want %s with %t", describePublish(p), p.Retain, want, retain)
	}
}
