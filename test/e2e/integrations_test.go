//go:build linux

package e2e

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// An integration is what a well-known program does with a broker. The publisher connects
// to one node and the subscriber to another.
type integration func(t *testing.T, pub, sub func(rawmqtt.Connect) *harness.Client)

// TestIntegrationsNeedNoTuning runs each on a default cluster, and on Mosquitto as the control.
func TestIntegrationsNeedNoTuning(t *testing.T) {
	t.Parallel()
	c, m := harness.NewCluster(t, harness.Options{}), startMosquitto(t, "")
	c.Nodes[0].CLI("acl", "set", "*", "allow both #", "allow both $aws/#")
	for name, run := range map[string]integration{
		"Home Assistant":             homeAssistant(harness.Clean("ha"), 0),
		"Home Assistant, persistent": homeAssistant(harness.Persistent("ha-persistent", 3600), 1),
		"firmware":                   firmwareUpdate,
		"cameras":                    cameras,
		"AWS topics":                 awsTopics,
	} {
		t.Run(name+" on mosquitto", func(t *testing.T) {
			at := func(o rawmqtt.Connect) *harness.Client {
				raw, ack, err := dialAs(m.address, "", "", o)
				setup.Must(t, err)
				t.Cleanup(func() { raw.Close() })
				return &harness.Client{Client: raw, Present: ack.SessionPresent, T: t}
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
	return func(t *testing.T, pub, sub func(rawmqtt.Connect) *harness.Client) {
		topic := func(i int) string { return fmt.Sprint(o.ClientID, "/zigbee/dev", i) }
		var burst, states []byte
		for i := range entities {
			burst = append(burst, rawmqtt.SubscribePacket(5, uint16(i+1), nil, rawmqtt.Sub(topic(i), qos))...)
			states = append(states, rawmqtt.Publish{Topic: topic(i), Payload: []byte("{}")}.Packet(5)...)
		}
		ha := sub(o)
		go func() { _ = ha.Send(burst) }() // a failure shows as a missing SUBACK
		for i := range entities {
			if p, err := ha.Read(harness.Patience); err != nil || p.Type != rawmqtt.SUBACK || int(p.ID) != i+1 || p.Reasons[0] != qos {
				t.Fatalf("SUBSCRIBE %d is answered by %v, %v", i+1, p, err)
			}
		}
		zigbee := pub(harness.Clean("zigbee"))
		go func() { _ = zigbee.Send(states) }()
		for i, p := range ha.Messages(entities, harness.Patience) {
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
func firmwareUpdate(t *testing.T, pub, sub func(rawmqtt.Connect) *harness.Client) {
	image := firmwareImage()
	gets := func(device *harness.Client, n int) {
		t.Helper()
		for _, p := range device.Messages(n, harness.Patience) {
			if string(p.Payload) != image {
				t.Fatalf("%d bytes on %s are not the image", len(p.Payload), p.Topic)
			}
		}
	}
	away := sub(harness.Persistent("away", 3600))
	away.Sub(rawmqtt.Sub("ota/#", 2))
	away.Disconnect(0)
	online, updater := sub(harness.Clean("online")), pub(harness.Clean("updater"))
	online.Sub(rawmqtt.Sub("ota/#", 2))
	for qos := range byte(3) {
		updater.Pub("ota/image", qos, qos == 1, image)
		gets(online, 1)
	}
	gets(sub(harness.Persistent("away", 3600)), 2)
	late := sub(harness.Clean("late"))
	late.Sub(rawmqtt.Sub("ota/image", 1))
	gets(late, 1)
}

// cameras send more at QoS 0 at one moment than the stream between two nodes holds.
func cameras(t *testing.T, pub, sub func(rawmqtt.Connect) *harness.Client) {
	const count = 10
	recorder, image := sub(harness.Clean("recorder")), []byte(firmwareImage())
	recorder.Sub(rawmqtt.Sub("camera/#", 0))
	var all []*harness.Client
	for i := range count {
		all = append(all, pub(harness.Clean(fmt.Sprint("camera", i))))
	}
	for _, camera := range all {
		go func() { _ = camera.Publish(rawmqtt.Publish{Topic: "camera/image", Payload: image}) }() // a failure shows as a missing image
	}
	recorder.Messages(count, harness.Patience)
}

// awsTopics is a device that was written for AWS IoT.
func awsTopics(t *testing.T, pub, sub func(rawmqtt.Connect) *harness.Client) {
	const shadow = "$aws/things/pump/shadow/update"
	away := sub(harness.Persistent("shadows", 3600))
	away.Sub(rawmqtt.Sub("$aws/things/+/shadow/#", 1))
	away.Disconnect(0)
	watch, all := sub(harness.Clean("watch")), sub(harness.Clean("all"))
	watch.Sub(rawmqtt.Sub(shadow, 1))
	all.Sub(rawmqtt.Sub("+/things/#", 1))
	o := harness.Clean("pump")
	o.Will = &rawmqtt.Will{Topic: shadow, Payload: []byte("will"), QoS: 1}
	pump := pub(o)
	pump.Pub(shadow, 0, false, "zero")
	pump.Pub(shadow, 1, true, "kept")
	pump.Pub("plain/things/pump", 1, false, "plain")
	pump.Close()
	live := watch.Messages(3, harness.Patience)
	watch.Sub(rawmqtt.Sub("$aws/#", 1))
	got := []string{
		harness.Payloads(live), harness.Payloads(watch.Messages(1, harness.Patience)), harness.Payloads(all.Messages(1, harness.Patience)),
		harness.Payloads(sub(harness.Persistent("shadows", 3600)).Messages(2, harness.Patience)),
	}
	if diff := cmp.Diff([]string{"zero kept will", "kept", "plain", "kept will"}, got); diff != "" {
		t.Errorf("live, retained, by wildcard and queued:\n%s", diff)
	}
}

// TestLargestPacketsOnASmallNode: many clients send packets of the default size as fast as they
// can, to a session that is away and to the retained messages.
func TestLargestPacketsOnASmallNode(t *testing.T) {
	t.Parallel()
	const limit = 192 << 20 // what a node takes of a container with 256 MiB
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.memory", fmt.Sprint(limit)}}).Nodes[0]
	away := n.Connect(harness.Persistent("away", 3600))
	away.Sub(rawmqtt.Sub("big/#", 1))
	away.Disconnect(0)
	memory := (&greedyNode{Node: n}).watchMemory()
	payload := []byte(firmwareImage()[:limit/64-100])
	const cameras = 24
	var all []*harness.Client
	for i := range cameras {
		all = append(all, n.Connect(harness.Clean(fmt.Sprint("camera", i))))
	}
	for i, p := range all {
		go func() {
			_ = p.Publish(rawmqtt.Publish{Topic: fmt.Sprint("big/", i), QoS: 1, ID: 1, Retain: true, Payload: payload})
		}()
	}
	for i, p := range all {
		if ack, err := p.Read(harness.Patience); err != nil || ack.Type != rawmqtt.PUBACK || ack.Reason >= 0x80 {
			t.Fatalf("camera %d: %v %v", i, ack, err)
		}
	}
	// The node refuses new clients whenever its memory is short, which happens more than once
	// while it stores the messages and takes a snapshot. That has to end.
	admitted := func(connect rawmqtt.Connect) (client *harness.Client) {
		var err error
		var ack *rawmqtt.Packet
		harness.Await(t, harness.Patience, func() bool {
			client, ack, err = n.TryConnect(connect)
			return err == nil && ack.Reason == 0
		}, func() string { return fmt.Sprintf("the node refuses %s: %v %v", connect.ClientID, ack, err) })
		return client
	}
	late := admitted(harness.Clean("late"))
	admitted(harness.Persistent("away", 3600)).Messages(cameras, harness.Patience)
	late.Sub(rawmqtt.Sub("big/#", 0))
	late.Messages(cameras, harness.Patience)
	peak := memory.stop()
	if t.Log(peak); peak.anon >= limit/3*4 {
		t.Errorf("the node took %v", peak)
	}
}
