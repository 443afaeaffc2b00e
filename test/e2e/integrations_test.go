//go:build linux

package e2e

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// An integration is what a well-known program does with a broker. The publisher connects
// to one node and the subscriber to another.
type integration func(t *testing.T, pub, sub func(rawmqtt.Connect) *Client)

// TestIntegrationsNeedNoTuning runs each on a default cluster, and on Mosquitto as the control.
func TestIntegrationsNeedNoTuning(t *testing.T) {
	t.Parallel()
	c, m := NewCluster(t, Options{}), startMosquitto(t, "")
	c.Nodes[0].CLI("acl", "set", "*", "allow both #", "allow both $aws/#")
	for name, run := range map[string]integration{
		"Home Assistant":             homeAssistant(clean("ha"), 0),
		"Home Assistant, persistent": homeAssistant(persistent("ha-persistent", 3600), 1),
		"firmware":                   firmwareUpdate,
		"cameras":                    cameras,
		"AWS topics":                 awsTopics,
	} {
		t.Run(name+" on mosquitto", func(t *testing.T) {
			at := func(o rawmqtt.Connect) *Client {
				raw, ack, err := dialAs(m.address, "", "", o)
				setup.Must(t, err)
				t.Cleanup(func() { raw.Close() })
				return &Client{Client: raw, Present: ack.SessionPresent, t: t}
			}
			run(t, at, at)
		})
		t.Run(name, func(t *testing.T) {
			c.In(t)
			run(t, c.Nodes[0].Connect, c.Nodes[1].Connect)
		})
	}
}

// homeAssistant subscribes to the state of each entity with a packet of its own, without waiting.
func homeAssistant(o rawmqtt.Connect, qos byte) integration {
	const entities = 10_000
	return func(t *testing.T, pub, sub func(rawmqtt.Connect) *Client) {
		topic := func(i int) string { return fmt.Sprint(o.ClientID, "/zigbee/dev", i) }
		var burst, states []byte
		for i := range entities {
			burst = append(burst, rawmqtt.SubscribePacket(5, uint16(i+1), nil, rawmqtt.Sub(topic(i), qos))...)
			states = append(states, rawmqtt.Publish{Topic: topic(i), Payload: []byte("{}")}.Packet(5)...)
		}
		ha := sub(o)
		go func() { _ = ha.Send(burst) }() // a failure shows as a missing SUBACK
		for i := range entities {
			if p, err := ha.Read(patience); err != nil || p.Type != rawmqtt.SUBACK || int(p.ID) != i+1 || p.Reasons[0] != qos {
				t.Fatalf("SUBSCRIBE %d is answered by %v, %v", i+1, p, err)
			}
		}
		zigbee := pub(clean("zigbee"))
		go func() { _ = zigbee.Send(states) }()
		for i, p := range ha.Messages(entities, patience) {
			if p.Topic != topic(i) {
				t.Fatalf("message %d is of %s", i, p.Topic)
			}
		}
	}
}

func firmwareImage() string {
	image := make([]byte, 4<<20)
	_, _ = rand.Read(image)
	return string(image)
}

// firmwareUpdate sends an image at each QoS to a connected device and to one that is away, and retains
// it for one that subscribes later.
func firmwareUpdate(t *testing.T, pub, sub func(rawmqtt.Connect) *Client) {
	image := firmwareImage()
	gets := func(device *Client, n int) {
		t.Helper()
		for _, p := range device.Messages(n, patience) {
			if string(p.Payload) != image {
				t.Fatalf("%d bytes on %s are not the image", len(p.Payload), p.Topic)
			}
		}
	}
	away := sub(persistent("away", 3600))
	away.Sub(rawmqtt.Sub("ota/#", 2))
	away.Disconnect(0)
	online, updater := sub(clean("online")), pub(clean("updater"))
	online.Sub(rawmqtt.Sub("ota/#", 2))
	for qos := range byte(3) {
		updater.Pub("ota/image", qos, qos == 1, image)
		gets(online, 1)
	}
	gets(sub(persistent("away", 3600)), 2)
	late := sub(clean("late"))
	late.Sub(rawmqtt.Sub("ota/image", 1))
	gets(late, 1)
}

// cameras send more at QoS 0 at one moment than the stream between two nodes holds.
func cameras(t *testing.T, pub, sub func(rawmqtt.Connect) *Client) {
	const count = 10
	recorder, image := sub(clean("recorder")), []byte(firmwareImage())
	recorder.Sub(rawmqtt.Sub("camera/#", 0))
	var all []*Client
	for i := range count {
		all = append(all, pub(clean(fmt.Sprint("camera", i))))
	}
	for _, camera := range all {
		go func() { _ = camera.Publish(rawmqtt.Publish{Topic: "camera/image", Payload: image}) }() // a failure shows as a missing image
	}
	recorder.Messages(count, patience)
}

// awsTopics is a device that was written for AWS IoT.
func awsTopics(t *testing.T, pub, sub func(rawmqtt.Connect) *Client) {
	const shadow = "$aws/things/pump/shadow/update"
	away := sub(persistent("shadows", 3600))
	away.Sub(rawmqtt.Sub("$aws/things/+/shadow/#", 1))
	away.Disconnect(0)
	watch, all := sub(clean("watch")), sub(clean("all"))
	watch.Sub(rawmqtt.Sub(shadow, 1))
	all.Sub(rawmqtt.Sub("+/things/#", 1))
	o := clean("pump")
	o.Will = &rawmqtt.Will{Topic: shadow, Payload: []byte("will"), QoS: 1}
	pump := pub(o)
	pump.Pub(shadow, 0, false, "zero")
	pump.Pub(shadow, 1, true, "kept")
	pump.Pub("plain/things/pump", 1, false, "plain")
	pump.Close()
	live := watch.Messages(3, patience)
	watch.Sub(rawmqtt.Sub("$aws/#", 1))
	got := []string{
		payloads(live), payloads(watch.Messages(1, patience)), payloads(all.Messages(1, patience)),
		payloads(sub(persistent("shadows", 3600)).Messages(2, patience)),
	}
	if diff := cmp.Diff([]string{"zero kept will", "kept", "plain", "kept will"}, got); diff != "" {
		t.Errorf("live, retained, by wildcard and queued:\n%s", diff)
	}
}

func TestDollarTopicsAreBackedUp(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1}).Nodes[0]
		n.CLI("acl", "set", "*", "allow both $+/#")
		away := n.Connect(persistent("shadows", 3600))
		away.Sub(rawmqtt.Sub("$aws/#", 1))
		away.Disconnect(0)
		n.Connect(clean("pump")).Pub("$aws/pump", 1, true, "by MQTT")
		n.CLI("retained", "set", "$aws/valve", "by API")
		v := newVault(t)
		path, _ := v.take(n, "dollar.mqb")
		n = v.restore(path).Nodes[0]
		if diff := cmp.Diff(map[string]string{"$aws/pump": "by MQTT", "$aws/valve": "by API"}, retained(t, n, "$aws/#")); diff != "" {
			t.Error(diff)
		}
		if got := n.Connect(persistent("shadows", 3600)).Messages(1, patience); payloads(got) != "by MQTT" {
			t.Errorf("the session has %v", got)
		}
	})
}

// TestLargestPacketsOnASmallNode: many clients send packets of the default size as fast as they
// can, to a session that is away and to the retained messages.
func TestLargestPacketsOnASmallNode(t *testing.T) {
	t.Parallel()
	const limit = 192 << 20 // what a node takes of a container with 256 MiB
	n := NewCluster(t, Options{Nodes: 1, Flags: []string{"--limits.memory", fmt.Sprint(limit)}}).Nodes[0]
	away := n.Connect(persistent("away", 3600))
	away.Sub(rawmqtt.Sub("big/#", 1))
	away.Disconnect(0)
	memory := (&greedyNode{Node: n}).watchMemory()
	payload := []byte(firmwareImage()[:limit/64-100])
	const cameras = 24
	var all []*Client
	for i := range cameras {
		all = append(all, n.Connect(clean(fmt.Sprint("camera", i))))
	}
	for i, p := range all {
		go func() {
			_ = p.Publish(rawmqtt.Publish{Topic: fmt.Sprint("big/", i), QoS: 1, ID: 1, Retain: true, Payload: payload})
		}()
	}
	for i, p := range all {
		if ack, err := p.Read(patience); err != nil || ack.Type != rawmqtt.PUBACK || ack.Reason >= 0x80 {
			t.Fatalf("camera %d: %v %v", i, ack, err)
		}
	}
	// The node refuses new clients whenever its memory is short, which happens more than once
	// while it stores the messages and takes a snapshot. That has to end.
	admitted := func(connect rawmqtt.Connect) (client *Client) {
		var err error
		var ack *rawmqtt.Packet
		await(t, patience, func() bool {
			client, ack, err = n.TryConnect(connect)
			return err == nil && ack.Reason == 0
		}, func() string { return fmt.Sprintf("the node refuses %s: %v %v", connect.ClientID, ack, err) })
		return client
	}
	late := admitted(clean("late"))
	admitted(persistent("away", 3600)).Messages(cameras, patience)
	late.Sub(rawmqtt.Sub("big/#", 0))
	late.Messages(cameras, patience)
	peak := memory.stop()
	if t.Log(peak); peak.anon >= limit/3*4 {
		t.Errorf("the node took %v", peak)
	}
}

func TestUserLimitsNameWhatTheyRemove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := NewCluster(t, Options{Nodes: 1, Flags: []string{"--limits.max-subscriptions", "1"}}).Nodes[0]
		n.CLI("user", "limits", user, "--connections", "9", "--inflight", "5", "--topic-levels", "7")
		out, err := commandBoth(t, "user", "limits", user, "--subscriptions", "2", "--topic-levels", "0", "--data-dir", n.Dir)
		if err != nil || !strings.Contains(out, "have been removed: --connections 9 --inflight 5. ") {
			t.Errorf("%v: %s", err, out)
		}
		n.Connect(clean("ha")).Sub(rawmqtt.Sub("a", 0), rawmqtt.Sub("b", 0))
	})
}
