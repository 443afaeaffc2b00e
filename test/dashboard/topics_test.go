//go:build linux

package dashboard

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func topicRow(topic string) string { return `.topic-row[data-topic=` + js(topic) + `]` }

func topicPath(topic string) string { return "topics?topic=" + url.QueryEscape(topic) }

// topicsClient connects a clean session to a node until the test ends.
func (c *cluster) topicsClient(n *node, id string) *device {
	c.t.Helper()
	d, err := connect(n.Clients, id, true)
	setup.Must(c.t, err)
	c.t.Cleanup(func() { _ = d.conn.Close() })
	return d
}

// topicsPublish publishes through the API of the last node.
func (c *cluster) topicsPublish(topic, payload string, qos int, retain bool) {
	c.t.Helper()
	c.api(c.token("operator")).want(200, c.nodes[len(c.nodes)-1], "POST", "publish", js(map[string]any{"topic": topic, "payload": []byte(payload), "qos": qos, "retain": retain}))
}

// topicsSubscriber returns once a client has subscribed at QoS 1. It acknowledges what it receives.
func (c *cluster) topicsSubscriber(n *node, id string, clean bool, filters ...string) net.Conn {
	c.t.Helper()
	conn, err := net.DialTimeout("tcp", n.Clients, patience)
	setup.Must(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	subscribe := []byte{0, 1}
	for _, f := range filters {
		subscribe = append(append(subscribe, text(f)...), 1)
	}
	_, err = conn.Write(append(packet(0x10, text("MQTT"), []byte{4, map[bool]byte{true: 2}[clean], 0, 0}, text(id)), packet(0x82, subscribe)...))
	setup.Must(c.t, err)
	subscribed := make(chan struct{})
	go func() {
		for in := bufio.NewReader(conn); ; {
			kind, _ := in.ReadByte()
			size, err := binary.ReadUvarint(in)
			body := make([]byte, size)
			if _, failed := io.ReadFull(in, body); err != nil || failed != nil {
				return
			}
			switch kind & 0xf6 {
			case 0x90:
				close(subscribed)
			case 0x32:
				_, _ = conn.Write(packet(0x40, body[2+binary.BigEndian.Uint16(body):][:2]))
			}
		}
	}()
	await(c.t, "the SUBACK of "+id, func() bool {
		select {
		case <-subscribed:
			return true
		default:
			return false
		}
	})
	return conn
}

// seeExactly waits until the first element has this text, with its whitespace.
func (b *browser) seeExactly(selector, want string) {
	b.t.Helper()
	b.until(fmt.Sprintf("exactly %q in %s", want, selector), `document.querySelector(`+js(selector)+`)?.textContent === `+js(want))
}

// seeAll waits until the elements have these texts, in this order.
func (b *browser) seeAll(selector string, want ...string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%q in %s", want, selector), `JSON.stringify([...document.querySelectorAll(`+js(selector)+`)].map(e => e.textContent)) === JSON.stringify(`+js(want)+`)`)
}

// The job "topic tree".
func TestTopicTree(t *testing.T) {
	c := shared(t)
	c.topicsPublish("quarry/state", "closed", 1, true)
	b := c.open(t)
	b.goTo(topicPath("quarry/state"))
	b.seeExactly("pre.payload", "closed")
	b.see(topicRow("quarry/state"), "retained")

	// None of these is retained. The QoS 0 messages stay on the nodes of their publishers.
	second, third := c.topicsClient(c.nodes[1], "quarry-second"), c.topicsClient(c.nodes[2], "quarry-third")
	setup.Must(t, second.publish("quarry/sensor-10", "21.5", false))
	setup.Must(t, third.publish("quarry/sensor-2", "温度 19", false))
	c.topicsPublish("quarry/sensor-1", "one", 1, false)
	c.topicsPublish("quarry/sensor-9", "\x00\x01\xff", 2, false)
	values := `.topic-row[data-topic^="quarry/"] .topic-value`
	b.seeAll(values, "one", "温度 19", "Hex00 01 ff", "21.5", "closed")
	b.seeAll(`.topic-row[data-topic^="quarry/"] .topic-name`, "sensor-1", "sensor-2", "sensor-9", "sensor-10", "state")
	b.until("each message counted once", `document.querySelector(`+js(topicRow("quarry/sensor-1")+" .topic-rate")+`).title.endsWith(': 1')`)

	b.see(topicRow("quarry"), "/s")
	b.press(topicRow("quarry") + " .topic-fold")
	b.gone(values)
	b.press(topicRow("quarry") + " .topic-name")
	b.press(topicRow("quarry/state") + " .topic-name")

	// The newest value wins, whichever node it came from and whichever path it took.
	setup.Must(t, third.publish("quarry/sensor-10", "22", false))
	c.topicsPublish("quarry/sensor-2", "logged", 1, false)
	setup.Must(t, second.publish("quarry/state", "OPEN", false))
	b.seeAll(values, "one", "logged", "Hex00 01 ff", "22", "OPEN")
	b.seeExactly("pre.payload", "OPEN")
	b.click("Show the retained message")
	b.seeExactly("pre.payload", "closed")

	b.press(topicRow("quarry/sensor-10") + " .topic-name")
	b.seeExactly("pre.payload", "22")
	b.seeExactly(".difference del", "21.5")
	const before, after = "{\"iccid\":89860012345678901234,  \"v\":1.10,\n\t\"on\":true}", "{\"iccid\":89860012345678901235,  \"v\":1.10,\n\t\"on\":false}"
	setup.Must(t, third.publish("quarry/sensor-10", before, false))
	b.seeExactly("pre.payload", before)
	setup.Must(t, second.publish("quarry/sensor-10", after, false))
	b.seeExactly("pre.payload", after)
	b.see(".message-details", "quarry-second")
	b.seeAll(".difference del", "89860012345678901234", "true")
	b.seeAll(".difference ins", "89860012345678901235", "false")
	b.fill("[name=indent]", "on")
	b.seeExactly("pre.payload", "{\n  \"iccid\": 89860012345678901235,\n  \"v\": 1.10,\n  \"on\": false\n}")

	setup.Must(t, second.publish("quarry/sensor-10", "\xce\xc2\xb6\xc8=5", false))
	b.seeExactly("pre.payload", "ce c2 b6 c8 3d 35")
	b.fill("[name=format]", "gbk")
	b.seeExactly("pre.payload", "温度=5")
	b.see(topicRow("quarry/sensor-10"), "温度=5")

	for _, step := range [][2]string{{"ArrowUp", "sensor-9"}, {"ArrowLeft", "quarry"}, {"ArrowRight", "sensor-1"}} {
		eval[bool](b, `(document.activeElement.closest('.topic-row') ?? document.querySelector('.topic-row.selected')).querySelector('.topic-name')
			.dispatchEvent(new KeyboardEvent('keydown', { key: `+js(step[0])+`, bubbles: true }))`)
		b.until("the focus on "+step[1], `document.activeElement.textContent === `+js(step[1]))
	}

	b.fill("[name=q]", "ARRY/SENSOR-1")
	b.seeAll(".topic-name", "quarry/sensor-1", "quarry/sensor-10")
	b.fill("[name=q]", "+/sensor-9")
	b.seeAll(".topic-name", "quarry/sensor-9")

	// A branch counts the messages below it, from all nodes and each once.
	setup.Must(t, second.publish("quarry/pit/a", "1", false))
	setup.Must(t, third.publish("quarry/pit/a", "2", false))
	c.topicsPublish("quarry/pit/b/c", "3", 1, false)
	b.goTo(topicPath("quarry/pit/a"))
	b.seeExactly(topicRow("quarry/pit")+" .topic-flags", "3 messages")
	b.seeExactly(topicRow("quarry/pit/b")+" .topic-flags", "1 message")
}

func TestClearRetainedSubtree(t *testing.T) {
	c := shared(t)
	for _, topic := range []string{"old/line", "old/line/10", "old/line/2/x", "old/liner", "$old/kept"} {
		c.topicsPublish(topic, "abc", 0, true)
	}
	b := c.open(t)
	b.goTo(topicPath("old/line"))
	b.click("Clear retained")
	b.see("dialog", "3 retained messages (9 B) will be deleted.")
	b.seeAll("dialog .examples li", "old/line", "old/line/2/x", "old/line/10")
	b.submit(nil)
	b.see(".toast", "3 retained messages were cleared.")
	b.seeAll(`.topic-row[data-topic^="old/"] .topic-name`, "liner")
	if left := c.cli(c.nodes[1], "retained", "list", "old/#"); strings.Count(left, "old/") != 1 || !strings.Contains(left, "old/liner") {
		t.Errorf("these messages are left:\n%s", left)
	}
	b.fill("[name=system]", "on")
	b.see(".topic-name", "$old")
	b.see(".topic-name", "$SYS")
}

// The job "a value's curve", on a node that nobody has looked at while the values were published.
func TestValueCurve(t *testing.T) {
	c := startNodes(t, 1)
	n := c.nodes[0]
	c.cli(n, "acl", "set", "*", "allow both #")
	c.cli(n, "history", "set", "plant", "plant/#", "spBv1.0/#")
	d := c.topicsClient(n, "boiler")
	birth := func(name string) string {
		return string(sp.Payload(1, sp.Metric(sp.Name(name), sp.Alias(7), sp.Type(2), sp.Int(0))))
	}
	data := func(v int16) string { return string(sp.Payload(2, sp.Metric(sp.Alias(7), sp.Int(uint32(uint16(v)))))) }
	const birthTopic, dataTopic = "spBv1.0/east/NBIRTH/plc", "spBv1.0/east/NDATA/plc"
	// After the second birth, the alias stands for another metric.
	for _, m := range [][2]string{{birthTopic, birth("Pressure")}, {dataTopic, data(900)}, {birthTopic, birth("Level")}, {dataTopic, data(-3)}, {dataTopic, data(4)}} {
		setup.Must(t, d.publish(m[0], m[1], false))
	}
	for _, celsius := range []string{"60.5", "-2", "71.25"} {
		setup.Must(t, d.publish("plant/boiler", `{"ts":1798361454061,"water":{"celsius":`+celsius+`},"bar":"1.5"}`, false))
	}
	await(t, "the recorded values", func() bool { return strings.Contains(c.cli(n, "history", "read", "plant/#"), "71.25") })

	// A viewer may not read the history, not through the explorer either.
	viewer := c.api(c.token("viewer"))
	viewer.want(403, n, "GET", "topics/series?topic=plant/boiler", "")
	if tree := viewer.want(200, n, "GET", "topics/tree", ""); js(tree["items"]) != "[]" {
		t.Errorf("a viewer sees %s", js(tree["items"]))
	}
	watching := c.openAs(t, "viewer")
	watching.goTo(topicPath("plant/boiler"))
	watching.see("aside", "No message yet")

	b := c.open(t)
	b.goTo(topicPath("plant/boiler"))
	b.see(topicRow("plant/boiler"), `"celsius":71.25`)
	b.seeAll("[name=field] option", "bar", "ts", "water/celsius")
	b.seeExactly(".curve-summary", "3 values, from -2 to 71.25")
	setup.Must(t, d.publish("plant/boiler", `{"water":{"celsius":80},"bar":2}`, false))
	b.seeExactly(".curve-summary", "4 values, from -2 to 80")
	b.seeExactly(".plot .legend strong", "80")
	watching.seeExactly(".curve-summary", "1 value, from 80 to 80")
	var plotted []string
	for line := range strings.Lines(b.download(func() { b.click("Export CSV") })) {
		plotted = append(plotted, strings.Split(line, ",")[1])
	}
	if want := []string{"Mean", "60.5", "-2", "71.25", "80"}; !slices.Equal(plotted, want) {
		t.Errorf("the export has %q, want %q", plotted, want)
	}
	b.fill("[name=field]", "/bar")
	b.fill("[name=period]", "30d")
	b.until("the history", settled)
	b.seeExactly(".curve-summary", "4 values, from 1.5 to 2")

	b.goTo(topicPath(dataTopic) + "&field=Level")
	b.seeRow(map[string]string{"Metric": "Level", "Type": "Int16", "Value": "4"})
	b.seeExactly(".curve-summary", "2 values, from -3 to 4")
	b.fill("[name=field]", "Pressure")
	b.seeExactly(".curve-summary", "1 value, from 900 to 900")
	setup.Must(t, d.publish(birthTopic, birth("Flow"), false))
	setup.Must(t, d.publish(dataTopic, data(-40), false))
	b.seeRow(map[string]string{"Metric": "Flow", "Value": "-40"})
	setup.Must(t, d.publish("spBv1.0/east/NDATA/stranger", data(12), false))
	b.goTo(topicPath("spBv1.0/east/NDATA/stranger"))
	b.seeRow(map[string]string{"Metric": "Alias 7", "Value": "12"})
	b.see("aside", "No known birth message")

	checkOddJSON(b, c, d)
	checkOutage(b, watching, c)
}

// checkOddJSON plots what small devices send: GBK keys, NaN, and a NUL at the end.
func checkOddJSON(b *browser, c *cluster, d *device) {
	reading := func(i int) {
		setup.Must(b.t, d.publish("plant/meter", fmt.Sprintf("{\"\xb5\xe7\xc1\xf7\":%d,\"\xb2\xfa\xc1\xbf\":%d000,\"t\":NaN}\x00", i, i), false))
	}
	reading(1)
	await(b.t, "the recorded value", func() bool {
		return strings.Contains(c.cli(c.nodes[0], "history", "read", "plant/meter"), "plant/meter")
	})
	b.goTo(topicPath("plant/meter"))
	b.seeAll("[name=field] option", `\xb2\xfa\xc1\xbf`, `\xb5\xe7\xc1\xf7`)
	b.fill("[name=format]", "gbk")
	b.seeAll("[name=field] option", "产量", "电流")
	b.see("pre.payload", `"t":NaN}⟨U+0000⟩`)
	reading(2)
	b.seeExactly(".curve-summary", "2 values, from 1 to 2")
	b.fill("[name=field]", "/~xb2~xfa~xc1~xbf")
	b.seeExactly(".curve-summary", "2 values, from 1,000 to 2,000")
	setup.Must(b.t, d.publish("plant/meter", `{"cut":1`, false))
	b.see(".no-plot", "not valid JSON")
}

// checkOutage restarts the node under a tail and under a plot without a history.
func checkOutage(tail, plot *browser, c *cluster) {
	values := 0
	publishTwo := func() {
		for range 2 {
			values++
			c.topicsPublish("unrecorded", fmt.Sprint(values), 0, false)
			plot.seeExactly("pre.payload", fmt.Sprint(values))
			tail.seeExactly(".tail-list .topic-value", fmt.Sprint(values))
		}
	}
	plot.goTo(topicPath("unrecorded"))
	plot.see("aside", "No message yet")
	tail.goTo("tail?filter=unrecorded")
	tail.see(".total", "0 messages")
	publishTwo()
	c.nodes[0].Kill()
	plot.see("aside", "Reconnecting")
	c.start(c.nodes[0])
	plot.until("the reconnect", "!"+says("aside", "Reconnecting"))
	tail.see(".tail-gap", "Messages may be missing here")
	publishTwo()
	plot.seeExactly(".curve-summary", "4 values, from 1 to 4")
	plot.until("two lines", `document.querySelector('.line').getAttribute('d').split('M').length === 3`)
	tail.see(".tail-list li:nth-child(n+3)", "Messages may be missing here")
}

// topicsOffline leaves a persistent session behind.
func (c *cluster) topicsOffline(id string, filters ...string) {
	c.t.Helper()
	setup.Must(c.t, c.topicsSubscriber(c.nodes[0], id, false, filters...).Close())
	for _, n := range c.nodes {
		await(c.t, id+" to be offline on "+n.Name, func() bool {
			_, s, _ := c.api(c.token("viewer")).do(n, "GET", "sessions/"+url.PathEscape(id), "")
			return s["state"] == "away"
		})
	}
}

// The job "test command".
func TestTestCommand(t *testing.T) {
	c := shared(t)
	c.cli(c.nodes[0], "history", "set", "gate-orders", "gate/confirmed", "--receipts")
	defer c.cli(c.nodes[0], "history", "remove", "gate-orders", "--yes")
	c.topicsSubscriber(c.nodes[1], "gate-10", true, "gate/#", "gate/+")
	c.topicsSubscriber(c.nodes[2], "gate-9", false, "gate/+")
	c.topicsOffline("gate-asleep", "gate/#", "gate/+", "gate-away")
	c.poolDiscardAtEnd("workers")
	c.topicsOffline("gate-worker-1", "$share/workers/gate/open")
	c.topicsOffline("gate-worker-2", "$share/workers/gate/open")

	b := c.open(t)
	b.goTo("publish")
	publish := func(topic, qos, verdict string) {
		t.Helper()
		b.fill("[name=topic]", topic)
		b.fill("[name=payload]", "OPEN")
		b.fill("[name=qos]", qos)
		b.until("the form", `!document.querySelector('form[aria-busy]')`)
		b.press("main [type=submit]")
		b.see(".publish-result .banner", verdict)
	}
	publish("gat/open", "1", "Nobody received this message. No connected client")
	publish("gate-away", "0", "Nobody received this message. A stored session subscribes")
	publish("gate/open", "2", "Passed to 2 connected subscribers. Queued for 2 subscribers.")
	var got []string
	for _, r := range b.rows(".publish-result") {
		got = append(got, strings.Join([]string{r["Subscriber"], r["When published"], r["Node"], r["QoS"], r["Receipt"]}, "|"))
	}
	if want := []string{"gate-9|Connected|n3|1|", "gate-10|Connected|n2|1|", "A member of $share/workers/gate/open|Queued|–|1|", "gate-asleep|Queued|–|1|"}; !slices.Equal(got, want) {
		t.Errorf("the recipients are %q, want %q", got, want)
	}
	b.see(".publish-result", "does not show whether the subscribers acknowledged")

	publish("gate/confirmed", "1", "Queued for 1 offline subscriber.")
	b.seeRow(map[string]string{"Subscriber": "gate-9", "Receipt": "Acknowledged by the client"})
	b.seeRow(map[string]string{"Subscriber": "gate-asleep", "Receipt": "Queued until the client connects"})

	b.goTo(topicPath("gate/open"))
	b.press(".topic-heading button")
	b.submit(map[string]string{
		"encoding": "hex", "payload": "01 FF",
		"response_topic": "gate/reply", "correlation_data": "请求-7", "content_type": "x/y", "expiry": "90", "user_properties": "k=a=b\nk=2",
	})
	b.see("dialog .banner", "Passed to 2 connected subscribers.")
	b.click("Close")
	b.seeExactly("pre.payload", "01 ff")
	properties := []string{"x/y", "gate/reply", "请求-7", "1 min 30 sec", "k: a=bk: 2"}
	b.seeAll(".message-properties dd", properties...)
	b.reload() // now from the last values
	b.seeAll(".message-properties dd", properties...)

	c.api(c.token("viewer")).want(403, c.nodes[0], "POST", "publish/report", `{"topic":"gate/open"}`)
	c.api(c.token("operator")).want(400, c.nodes[0], "POST", "publish/report", `{"topic":"gate/#"}`)
}

func TestLiveTail(t *testing.T) {
	c := shared(t)
	b, d := c.open(t), c.topicsClient(c.nodes[1], "tail-orders")
	b.goTo("tail?filter=" + url.QueryEscape("tailed/+/new"))
	// The other node learns of the filter a moment after the stream has begun.
	await(t, "a message of another node", func() bool {
		setup.Must(t, d.publish("tailed/0/new", "probe", false))
		return eval[bool](b, says(".tail-list", "probe"))
	})
	for i, topic := range []string{"tailed/1/new", "tailed/2/old", "tailed/3/new"} {
		setup.Must(t, d.publish(topic, fmt.Sprint("number ", i), false))
	}
	b.seeAll(".tail-list li:nth-child(-n+2) summary :is(.id, .topic-value)", "tailed/3/new", "number 2", "tailed/1/new", "number 0")
	b.press(".tail-list summary")
	b.see(".tail-body", "From tail-orders")
	c.api(c.token("operator")).want(200, c.nodes[1], "POST", "publish", `{"topic":"tailed/4/new","expiry_s":5,"properties":{"correlation_data":"AP8="}}`)
	b.see(".tail-list", "tailed/4/new")
	b.press(".tail-list summary")
	b.seeAll(".message-properties dd", "00 ff Hex", "5 sec")
	b.click("Pause")
	b.see(".total", "paused")
	b.click("Resume")
	b.see(".tail-list li:first-child", "Messages may be missing here")
}

func seedExplorer(c *cluster) {
	c.cli(c.nodes[0], "history", "set", "works", "works/#", "--receipts")
	d := c.topicsClient(c.nodes[0], "works-gateway")
	for line := 1; line <= 11; line++ {
		setup.Must(c.t, d.publish(fmt.Sprintf("works/line-%d/state", line), "running", true))
	}
	for i := range 12 {
		c.topicsPublish("works/line-2/oven", fmt.Sprintf(`{"celsius":%d.5,"door":"closed",%s:1}`, 180+i*5%7, `"`+markup+`"`), 1, false)
	}
	c.topicsPublish("works/line-2/"+markup, markup, 0, true)
}

var _ = register(
	view{name: "topics", path: topicPath("works/line-2/oven"), seed: seedExplorer, showsMarkup: true, ready: says(".curve-summary", "12") + ` && ` + says(".topic-name", "oven")},
	view{name: "topics-search", path: "topics?q=markup%2F", showsMarkup: true, ready: `document.querySelector('.topic-row')`},
	view{
		name: "topics-sparkplug", path: topicPath("spBv1.0/works/NBIRTH/plc"), showsMarkup: true, ready: `document.querySelector('aside tbody tr')`,
		seed: func(c *cluster) {
			c.topicsPublish("spBv1.0/works/NBIRTH/plc", string(sp.Payload(1798361454061,
				sp.Metric(sp.Name("Oven/Celsius"), sp.Alias(1), sp.Type(10), sp.Double(181.5)), sp.Metric(sp.Name(markup), sp.Alias(2), sp.Type(3), sp.Int(7)))), 0, true)
		},
	},
	view{name: "topics-clear", path: topicPath("markup"), showsMarkup: true, open: func(b *browser) {
		b.press(".topic-heading button:last-child")
		b.see("dialog .examples", markup)
	}},
	view{
		name: "publish", path: "publish?topic=" + url.QueryEscape("works/command"), showsMarkup: true,
		seed: func(c *cluster) {
			c.topicsSubscriber(c.nodes[1], "works-valve-17", true, "works/command")
			c.topicsOffline("works-"+markup, "works/command")
		},
		open: func(b *browser) {
			b.fill("[name=payload]", `{"valve":"open"}`)
			b.press("main [type=submit]")
			b.see(".publish-result tbody", "works-valve-17")
		},
	},
	view{name: "tail", path: "tail?filter=" + url.QueryEscape("tailed/#"), showsMarkup: true, open: func(b *browser) {
		await(b.t, "a tailed message", func() bool {
			eval[bool](b, `fetch('/v1/publish', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(`+
				js(map[string]string{"topic": "tailed/" + markup, "text": markup})+`) }).then(r => r.ok)`)
			return eval[bool](b, says(".tail-list", markup))
		})
		b.press(".tail-list summary")
	}},
)
