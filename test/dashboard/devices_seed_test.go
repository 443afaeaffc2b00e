//go:build linux

package dashboard

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The devices that the tests of the Devices tab look at.

const devicePassword = "correct horse"

// loginDevice connects a client that acknowledges the QoS 1 messages it receives. An empty user is anonymous.
func loginDevice(n *node, id, user, password string, clean bool) (*device, error) {
	conn, err := dialMQTT(n.Clients, id, user, password, clean)
	if err != nil {
		return nil, err
	}
	d := &device{conn: conn}
	go d.acknowledgeCommands()
	return d, nil
}

// acknowledgeCommands reads until the connection ends.
func (d *device) acknowledgeCommands() {
	for r := bufio.NewReader(d.conn); ; {
		kind, err := r.ReadByte()
		size, sizeErr := binary.ReadUvarint(r)
		body := make([]byte, size)
		if _, bodyErr := io.ReadFull(r, body); errors.Join(err, sizeErr, bodyErr) != nil {
			return
		}
		if kind&0xf6 == 0x32 {
			id := body[2+binary.BigEndian.Uint16(body):][:2]
			d.mu.Lock()
			_, _ = d.conn.Write(packet(0x40, id)) // the next read fails too
			d.mu.Unlock()
		}
	}
}

// bringOnline connects a device to the second node. It stays connected unless the test closes it.
func (c *cluster) bringOnline(id, user string, clean bool) *device {
	c.t.Helper()
	d, err := loginDevice(c.nodes[1], id, user, devicePassword, clean)
	setup.Must(c.t, err)
	c.awaitDevice(id, `"state":"online"`)
	return d
}

// takeOffline closes a device's connection without a DISCONNECT.
func (c *cluster) takeOffline(id string, d *device) {
	c.t.Helper()
	setup.Must(c.t, d.conn.Close())
	c.awaitDevice(id, `"state":"offline"`)
}

// awaitDevice waits until the first node's summary of a device contains some JSON.
func (c *cluster) awaitDevice(id, part string) {
	c.t.Helper()
	c.awaitResponse("devices/-/summary?client="+url.QueryEscape(id), part)
}

func (c *cluster) awaitResponse(path, part string) {
	c.t.Helper()
	api := c.api(c.token("admin"))
	await(c.t, fmt.Sprintf("%s in %.100s", part, path), func() bool {
		_, answer, _ := api.do(c.nodes[0], "GET", path, "")
		return strings.Contains(js(answer), part)
	})
}

func (c *cluster) sendCommand(topic, payload string) {
	c.t.Helper()
	c.api(c.token("admin")).want(200, c.nodes[0], "POST", "publish", js(map[string]any{"topic": topic, "text": payload, "qos": 1}))
}

// commandValve sends one command that the valve acknowledges, and another after it has gone offline.
func (c *cluster) commandValve(id, payload string) {
	c.t.Helper()
	topic := "valves/" + id + "/cmd"
	c.api(c.token("admin")).want(200, c.nodes[0], "PUT", "histories/valve-commands", `{"filters":["valves/+/cmd"],"receipts":true}`)
	valve := c.bringOnline(id, "", false)
	setup.Must(c.t, valve.subscribe(topic))
	c.awaitDevice(id, `"subscriptions":1`)
	c.sendCommand(topic, "open")
	c.awaitResponse("receipts?client="+url.QueryEscape(id), `"answer":"yes"`)
	c.takeOffline(id, valve)
	c.sendCommand(topic, payload)
	c.awaitDevice(id, `"queued_messages":1`)
}

var hallSeeded sync.Once

// seedHall creates the sensors hall-1 to hall-12 of the user hall, which has the role hall-sensor. They
// have clean sessions. Sensors 2, 10 and 11 are offline, and sensor 5 is flapping. The user hall-spare
// has never connected, hall-intruder has tried a wrong password, and hall-valve has a queued command.
func seedHall(c *cluster) {
	hallSeeded.Do(func() {
		n := c.nodes[0]
		for _, user := range []string{"hall", "hall-spare"} {
			c.run(devicePassword+"\n", "user", "add", user, "--stdin", "--role", "hall-sensor", "--data-dir", n.Dir)
		}
		c.cli(n, "acl", "set", "role:hall-sensor", "allow publish hall/%c/#", "deny both hall/secret/#")
		c.cli(n, "cert", "issue", "hall", "--dir", c.t.TempDir())
		for range 5 {
			c.takeOffline("hall-5", c.bringOnline("hall-5", "hall", true))
		}
		for i := 1; i <= 12; i++ {
			id := fmt.Sprint("hall-", i)
			if d := c.bringOnline(id, "hall", true); i == 2 || i == 10 || i == 11 {
				c.takeOffline(id, d)
			}
		}
		for _, id := range []string{"hall-intruder", "hall-" + markup} {
			if _, err := loginDevice(n, id, "hall", "wrong", true); err == nil {
				c.t.Error("a wrong password was accepted")
			}
		}
		c.commandValve("hall-valve", markup)
	})
}

func devicePath(id, tab string) string { return "devices/" + url.PathEscape(id) + "?tab=" + tab }

var _ = register(
	view{name: "devices", path: "devices", seed: seedHall, ready: says("tbody", markup), showsMarkup: true},
	view{name: "devices-online", path: "devices?state=online&q=hall", seed: seedHall, ready: says("tbody", "hall-12"), open: func(b *browser) { b.press("#live-events") }},
	view{name: "devices-offline", path: "devices?state=offline&q=hall", seed: seedHall, ready: says("tbody", "hall-11")},
	view{name: "devices-queued", path: "devices?state=queued", seed: seedHall, ready: says("tbody", "hall-valve")},
	view{name: "device", path: devicePath("hall-5", "timeline"), seed: seedHall, ready: `document.querySelector('.availability')`},
	view{name: "device-messages", path: devicePath("hall-valve", "messages"), seed: seedHall, ready: says("#receipts", "valves/hall-valve/cmd"), showsMarkup: true},
	view{name: "device-subscriptions", path: devicePath(markup, "subscriptions"), ready: says("tbody", "markup/"), showsMarkup: true},
	view{name: "device-access", path: devicePath("hall-1", "access"), seed: seedHall, ready: says("#rules", "hall/hall-1/#")},
	view{name: "device-trace", path: devicePath(markup, "trace"), showsMarkup: true},
	view{name: "device-ban", path: devicePath(markup, "problems"), showsMarkup: true, open: func(b *browser) {
		b.press("[data-action=ban]")
		b.until("the dialog", `document.querySelector('dialog[open]')`)
	}},
	view{name: "problems", path: "problems?q=hall", seed: seedHall, ready: says("tbody", "hall-intruder"), showsMarkup: true},
)
