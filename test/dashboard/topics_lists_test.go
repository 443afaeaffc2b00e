//go:build linux

package dashboard

import (
	"encoding/csv"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

func TestRecordedMessages(t *testing.T) {
	c := shared(t)
	n := c.nodes[0]
	c.cli(n, "history", "set", "mill", "mill/#")
	defer c.cli(n, "history", "remove", "mill", "--yes")
	c.run(devicePassword+"\n", "user", "add", "miller", "--stdin", "--data-dir", n.Dir)
	d, err := loginDevice(n, "mill-scale", "miller", devicePassword, true)
	setup.Must(t, err)
	t.Cleanup(func() { _ = d.conn.Close() })
	for i := range 52 {
		setup.Must(t, d.publish("mill/weight", fmt.Sprintf("=%d kg", i), false))
	}
	middle := c.awaitNextSecond("mill/#", 52)
	c.topicsPublish("mill/stop", "\x01\xff", 1, false)

	b := c.openAs(t, "operator")
	b.goTo("topics/recorded?filter=" + url.QueryEscape("mill/#"))
	b.seeExactly("tbody .topic-value", "=0 kg")
	b.click("Next")
	b.seeAll("tbody .topic-value", "=50 kg", "=51 kg", "Hex01 ff")
	b.seeRow(map[string]string{"Topic": "mill/weight", "Size": "6 B", "QoS": "0", "Publisher": "mill-scale", "User": "miller"})
	b.seeRow(map[string]string{"Topic": "mill/stop", "Size": "2 B", "QoS": "1", "Publisher": "$api/"})
	b.until("a link to the device", `document.querySelector('tbody a').hash === '#/devices/mill-scale'`)
	b.press("tbody th button")
	b.seeExactly("dialog pre.payload", "=50 kg")
	b.click("Close")

	show := func(since, until time.Time) {
		b.fill("[name=since]", localField(since))
		b.fill("[name=until]", localField(until))
		b.click("Show")
	}
	show(middle, middle.Add(time.Hour))
	b.seeAll("tbody .topic-value", "Hex01 ff")
	b.until("the period in the address", `decodeURIComponent(location.hash).includes(`+js("since="+middle.UTC().Format("2006-01-02T15:04:05.000Z"))+`)`)
	show(middle.Add(-time.Hour), middle)
	rows, err := csv.NewReader(strings.NewReader(b.download(func() { b.click("Export CSV") }))).ReadAll()
	if err != nil || len(rows) != 1+52 || !slices.Equal(rows[52][1:8], []string{"mill/weight", "'=51 kg", "Text", "6", "0", "mill-scale", "miller"}) {
		t.Fatalf("the export is %q: %v", rows, err)
	}
	if at := parseTime(t, rows[52][0]); !strings.HasSuffix(rows[52][0], "+08:00") || !at.Truncate(time.Second).Add(time.Second).Equal(middle) {
		t.Errorf("the last message before %v has the time %s", middle, rows[52][0])
	}

	show(middle, middle)
	b.see(".query .fail", "The period is empty")
	show(middle, middle.Add(-time.Second))
	b.see(".query .fail", "ends before it begins")
	b.until("the error at its field", `document.querySelector('[aria-invalid]').name === 'until' && !document.querySelector('tbody')`)
	show(middle.Add(-3*time.Hour), middle.Add(-2*time.Hour))
	b.see(".empty", "No messages in this period")
	b.see(".empty", middle.Add(-2*time.Hour).In(browserZone).Format("15:04:05"))
	b.fill("#filter", "mill/#/x")
	b.click("Show")
	b.see(".query .fail", "# must be a whole level")
	b.fill("#filter", "windmill/#")
	b.click("Show")
	b.see(".empty", "No history records these topics")

	b.rewriteResponses("/v1/messages", `r => ({ ...r, gap: true, items: r.items.map(m => ({ ...m, gap: true })) })`)
	b.fill("#filter", "mill/stop")
	b.fill("[name=period]", "24h")
	b.seeRow(map[string]string{"Topic": "mill/stop", "Time": "Messages may be missing before this one"})
	b.see(".banner", "missing at the end of this period")
}

func TestRetainedMessages(t *testing.T) {
	c := shared(t)
	for topic, payload := range map[string]string{"silo/1/level": "71.5", "silo/2/level": "12", "silo/2/valve": "open", "silos": "2"} {
		c.topicsPublish(topic, payload, 1, true)
	}
	left := func(want ...string) {
		t.Helper()
		var got []string
		for _, m := range c.api(c.token("viewer")).want(200, c.nodes[1], "GET", "retained?limit=1000", "")["items"].([]any) {
			if topic := m.(map[string]any)["topic"].(string); strings.HasPrefix(topic, "silo") {
				got = append(got, topic)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the retained topics are %q, want %q", got, want)
		}
	}
	path := "topics/retained?filter=" + url.QueryEscape("silo/#")
	b := c.openAs(t, "viewer")
	b.goTo(path)
	b.seeExactly(".total", "3 retained messages, 10 B")
	b.seeRow(map[string]string{"Topic": "silo/1/level", "Payload": "71.5", "Size": "4 B", "QoS": "1"})
	b.until("the age", `/ago|just now/.test(document.querySelector('[data-label=Published]').innerText)`)
	b.click("silo/2/valve")
	b.seeExactly("dialog pre.payload", "open")
	b.seeAll(".subpages a", "Topics", "Retained", "Live tail")
	if eval[bool](b, says("main button", "Clear")) {
		t.Error("a viewer is offered to clear messages")
	}

	b.login(c.nodes[0], c.token("operator"))
	b.goTo(path)
	b.click("Clear silo/2/valve")
	b.see("dialog", "1 retained message (4 B) will be deleted.")
	b.submit(nil)
	b.seeExactly(".total", "2 retained messages, 6 B")
	left("silo/1/level", "silo/2/level", "silos")
	b.click("Clear all that match")
	b.see("dialog", "2 retained messages (6 B) will be deleted.")
	b.submit(nil)
	b.see(".empty", "No retained message matches.")
	left("silos")
}

func seedPress(c *cluster) {
	if strings.Contains(c.cli(c.nodes[0], "history", "list"), "stamping") {
		return
	}
	c.cli(c.nodes[0], "history", "set", "stamping", "stamping/#")
	d := c.topicsClient(c.nodes[0], "stamping-gateway")
	setup.Must(c.t, d.publish("stamping/"+markup, markup, true))
	for i := range 8 {
		payload := fmt.Sprintf(`{"force_kn":%d.5,"strokes":%d,"state":"waiting for the next part","tool":"T-204"}`, 410+i*7%11, 18230+i)
		setup.Must(c.t, d.publish(fmt.Sprintf("stamping/press-%d/cycle", i+1), payload, true))
	}
	c.awaitResponse("retained?filter=stamping/press-8/cycle", "press-8")
}

var _ = register(
	view{name: "topics-recorded", path: "topics/recorded?filter=stamping/%23", seed: seedPress, showsMarkup: true},
	view{name: "topics-recorded-message", path: "topics/recorded?filter=stamping/%23", seed: seedPress, showsMarkup: true, open: func(b *browser) {
		b.press("tbody th button")
		b.see("dialog pre", markup)
	}},
	view{name: "topics-retained", path: "topics/retained?filter=stamping/%23", seed: seedPress, showsMarkup: true},
)
