//go:build linux

package dashboard

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// What a device sends, and what waits for it.

var gaugeSeeded sync.Once

// seedGauge connects gauge-1, which has published retained messages and tried a topic that it may not use.
func seedGauge(c *cluster) {
	gaugeSeeded.Do(func() {
		c.run(devicePassword+"\n", "user", "add", "gauge", "--stdin", "--data-dir", c.nodes[0].Dir)
		c.cli(c.nodes[0], "acl", "set", "user:gauge", "deny publish gauges/secret/#")
		d := c.bringOnline("gauge-1", "gauge", false)
		setup.Must(c.t, errors.Join(
			d.publish("gauges/gauge-1/reading", `{"kwh": 89860012345678901234, "volts": 229.8, "amps": 4.12, "hertz": 49.98}`, true),
			d.publish("gauges/gauge-1/status", "online", true),
			d.publish("gauges/gauge-1/frame", "\x01\x02\xff", true),
			d.publish("gauges/secret/"+markup, "x", false),
			d.publish("gauges/gauge-1/"+markup, markup, true),
		))
		c.awaitResponse("retained?filter=gauges/%23", "marquee")
	})
}

var _ = register(
	view{name: "device-topics", path: "devices/gauge-1", seed: seedGauge, ready: says("tbody", "229.8"), showsMarkup: true},
	view{name: "device-receipt", path: devicePath("hall-valve", "messages"), seed: seedHall, showsMarkup: true, open: func(b *browser) {
		b.press("#receipts td.actions button")
		b.see("dialog[open] pre", markup)
	}},
)

func TestWhatDoesTheDeviceSend(t *testing.T) {
	c := shared(t)
	seedGauge(c)
	d := c.bringOnline("gauge-2", "gauge", true) // on another node than the page's
	defer d.conn.Close()
	setup.Must(t, d.subscribe("gauges/gauge-2/cmd"))
	c.awaitDevice("gauge-2", `"subscriptions":1`)
	b := c.openAs(t, "viewer")
	b.goTo("devices/gauge-2")
	b.see(".empty", "Its next message appears here")
	b.see("#coverage", "requires the operator role")

	c.sendCommand("gauges/gauge-2/cmd", "read")
	setup.Must(t, errors.Join(d.publish("gauges/secret/2", "x", false), d.publish("gauges/gauge-2/volts", "230.1", false)))
	b.seeRow(map[string]string{"Topic": "gauges/gauge-2/volts", "Last value": "230.1", "Size": "5 B", "Source": "Seen live"})
	// The device has sent CONNECT, SUBSCRIBE, two PUBLISH and PUBACK, and got CONNACK, SUBACK and PUBLISH.
	b.see("#traffic", fmt.Sprintf("From the device\n2 messages · %d B\nTo the device\n1 message · %d B\nIncoming dropped\n1\nOutgoing dropped\n0",
		43+25+20+29+4, 4+5+28))
	b.seeDevices("gauges/gauge-2/volts")
	b.click("gauges/gauge-2/volts")
	b.see("pre.payload", "230.1")
}

// The nodes of the shared cluster may be keeping live values, which would hide the other sources.
func TestTopicsOfASleepingDevice(t *testing.T) {
	const others = 21_000 // more than a search reads
	c := startNodes(t, 1)
	n := c.nodes[0]
	c.cli(n, "acl", "set", "*", "allow publish own/%c/#", "allow publish site/#")
	c.api(c.token("admin")).want(200, n, "PUT", "histories/site", `{"filters":["own/#","site/#"],"qos0":true}`)
	sleeper, awake, busy := c.connect("sleeper", true), c.connect("awake", true), c.connect("busy", true)
	setup.Must(t, errors.Join(
		awake.publish("own/awake/level", "7", false),
		sleeper.publish("site/sleeper/level", "1", false),
		sleeper.publish("site/sleeper/level", "2", false),
		sleeper.publish("site/sleeper/battery", "81%", true),
	))
	c.awaitResponse("retained", "battery")
	c.takeOffline("sleeper", sleeper)
	left := time.Now()
	await(t, "the second in which a search begins to pass", func() bool { return time.Since(left) > time.Second })
	for range others {
		setup.Must(t, busy.publish("site/busy", "sleeper", false))
	}
	setup.Must(t, busy.publish("site/done", "x", true))
	c.awaitResponse("retained", "site/done")

	b := c.openAs(t, "operator")
	b.goTo("devices/sleeper")
	b.seeDevices("site/sleeper/battery", "site/sleeper/level")
	b.seeRow(map[string]string{"Topic": "battery", "Last value": "81%", "Source": "Retained message"})
	b.seeRow(map[string]string{"Topic": "level", "Last value": "2", "Source": "History"})
	b.gone("#traffic")
	b.goTo("devices/awake")
	b.seeRow(map[string]string{"Topic": "own/awake/level", "Last value": "7", "Source": "History"})
	b.see("#coverage", "Only the newest part of the histories was searched")

	seen := c.api(c.token("viewer")).want(200, n, "GET", "devices/sleeper/topics", "")
	if items := seen["items"].([]any); len(items) != 1 || items[0].(map[string]any)["source"] != "retained" {
		t.Errorf("a viewer gets %v", seen)
	}
}

func TestExpiredCommandsAreNotQueued(t *testing.T) {
	c := shared(t)
	d := c.bringOnline("expiring-valve", "", false)
	setup.Must(t, d.subscribe("expiring/cmd"))
	c.awaitDevice("expiring-valve", `"subscriptions":1`)
	c.takeOffline("expiring-valve", d)
	c.sendCommand("expiring/cmd", "lasting") // the store cannot remove the later ones before this one
	for range 2 {
		c.api(c.token("admin")).want(200, c.nodes[0], "POST", "publish", `{"topic":"expiring/cmd","text":"brief","qos":1,"expiry_s":1}`)
	}
	c.awaitDevice("expiring-valve", `"expired_messages":2`)
	b := c.open(t)
	b.goTo(devicePath("expiring-valve", "messages"))
	b.see("[data-tile=queued] .note", "2 expired")
	b.see("#queue", "2 messages have expired")
	if rows, figure := b.rows("#queue"), b.text("[data-tile=queued] .figure"); figure != "1" || len(rows) != 1 || rows[0]["Payload"] != "lasting" {
		t.Errorf("%s messages are queued: %q", figure, rows)
	}
}
