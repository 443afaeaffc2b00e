//go:build linux

package dashboard

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

var browserZone = time.FixedZone("UTC+8", 8*3600)

// localField returns a time as it is entered in the browser.
func localField(at time.Time) string { return at.In(browserZone).Format("2006-01-02T15:04:05") }

func parseTime(t *testing.T, text any) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, fmt.Sprint(text))
	setup.Must(t, err)
	return at
}

// rewriteResponses passes the successful responses of a route through a JavaScript function, until the page is
// reloaded. It stands in for what a test cannot cause quickly, such as a long outage.
func (b *browser) rewriteResponses(route, function string) {
	b.t.Helper()
	eval[bool](b, `(original => window.fetch = async (address, init) => {
		const response = await original(address, init);
		return response.ok && address.startsWith(`+js(route+"?")+`) ? Response.json((`+function+`)(await response.json(), address)) : response;
	})(window.fetch), true`)
}

// seeRuns waits until a path of a plot has unconnected parts with these numbers of points.
func (b *browser) seeRuns(selector string, points ...int) {
	b.t.Helper()
	b.until(fmt.Sprint("runs of ", points, " points in ", selector),
		`JSON.stringify(document.querySelector(`+js(selector)+`).getAttribute('d').split('M').slice(1).map(run => run.split('L').length)) === `+js(js(points)))
}

// awaitNextSecond waits until the last message of a filter is recorded and its second is over, and returns the
// start of the next one. That is a time which the browser's fields can express.
func (c *cluster) awaitNextSecond(filter string, messages int) time.Time {
	c.t.Helper()
	var items []any
	await(c.t, "the recorded messages", func() bool {
		items = c.api(c.token("operator")).want(200, c.nodes[0], "GET", "messages?limit=1000&filter="+url.QueryEscape(filter), "")["items"].([]any)
		return len(items) == messages
	})
	next := parseTime(c.t, items[messages-1].(map[string]any)["time"]).Truncate(time.Second).Add(time.Second)
	await(c.t, "the next second", func() bool { return time.Since(next) > 100*time.Millisecond })
	return next
}

// The job "a value's curve", with two fields, a range and a gap.
func TestCurveOfTwoFields(t *testing.T) {
	c := shared(t)
	c.cli(c.nodes[0], "history", "set", "kiln", "kiln/#")
	defer c.cli(c.nodes[0], "history", "remove", "kiln", "--yes")
	publish := func(from, to int) {
		for i := from; i < to; i++ {
			c.topicsPublish("kiln/1", fmt.Sprintf(`{"card":89860012345678901234,"celsius":%d,"bar":%d.5}`, 900+i, i), 1, false)
		}
	}
	publish(0, 6)
	middle := c.awaitNextSecond("kiln/1", 6)
	publish(6, 10)

	b := c.open(t)
	b.goTo(topicPath("kiln/1"))
	b.seeExactly(".curve-summary", "10 values, from 900 to 909")
	b.fill("[name=another]", "/bar")
	b.seeAll(".curve-summary p", "celsius 10 values, from 900 to 909", "bar 10 values, from 0.5 to 9.5")
	b.seeAll(".legend [data-series]", "celsius909", "bar9.5")
	b.until("two patterns", `new Set([...document.querySelectorAll('.line:not(.dots)')].map(e => getComputedStyle(e).strokeDasharray)).size === 2`)
	b.fill("[name=separate]", "on")
	b.seeAll(".value-axis span", "900", "905", "910", "0", "5", "10")

	b.fill("[name=period]", "custom")
	b.fill("[name=since]", localField(middle))
	b.fill("[name=until]", localField(middle.Add(-time.Minute)))
	b.click("Show")
	b.see(".query .fail", "ends before it begins")
	b.fill("[name=since]", localField(middle.Add(-time.Hour)))
	b.fill("[name=until]", localField(middle))
	b.click("Show")
	early := []string{"celsius 6 values, from 900 to 905", "bar 6 values, from 0.5 to 5.5"}
	b.seeAll(".curve-summary p", early...)
	b.reload()
	b.seeAll(".curve-summary p", early...)
	if saved := b.download(func() { b.click("Export CSV") }); strings.Count(saved, "\n") != 13 || !strings.HasSuffix(saved, ",5.5,5.5,5.5,1,bar\r\n") {
		t.Errorf("the export is %q", saved)
	}
	b.click("Recorded messages")
	b.until("the messages of the same period", `document.querySelectorAll('tbody tr').length === 6`)

	// The readings become 10 seconds apart, with 40 seconds of silence after the third.
	b.rewriteResponses("/v1/topics/series", `r => ({ ...r, points: r.points.map((p, i) => ({ ...p, t: Date.parse(r.since) + (i < 3 ? i : i + 4) * 10000 })) })`)
	b.goTo(topicPath("kiln/1") + "&field=/celsius&field2=/bar&since=2h&until=" + url.QueryEscape(middle.Format(time.RFC3339)))
	b.seeRuns(".line.series-0", 3, 3)
	b.seeRuns(".line.series-1", 3, 3)

	b.click("Remove bar")
	b.fill("[name=field]", "/card")
	b.seeExactly(".curve-summary", "6 values, from ≈8.986001235E19 to ≈8.986001235E19")
	b.see("pre.payload", "89860012345678901234")
	c.topicsPublish("kiln/card", "89860012345678901234", 1, false)
	b.goTo(topicPath("kiln/card"))
	b.seeExactly("[name=field] :checked", "Choose a field")

	checkOutageDetection(b)
	checkNumbersAndDurations(b)
}

func checkOutageDetection(b *browser) {
	repeat := func(n int, intervals string) string { return strings.Repeat(intervals+",", n) }
	for _, tt := range []struct {
		what, intervals string // in seconds
		step            int
		want            string // the positions of the readings that follow an outage
	}{
		{"an outage", repeat(5, "1") + "41," + repeat(5, "1"), 0, "6"},
		{"two outages among delays", repeat(3, "9,11") + "50,10,30," + repeat(3, "12,8"), 0, "7,9"},
		{"a short delay", repeat(9, "0.3") + "1.5," + repeat(9, "0.3"), 0, ""},
		{"a fast signal", repeat(200, "0.01") + "40," + repeat(200, "0.01"), 0, "201"},
		{"batches", repeat(8, "0,0.001,60"), 0, ""},
		{"a change of rate", repeat(30, "1") + repeat(30, "60"), 0, ""},
		{"changes only", "3,400,1,27,2,3600,90,5,14,700,1,60", 0, ""},
		{"too few readings", "1,1,60", 0, ""},
		{"summaries", repeat(9, "8") + "16," + repeat(9, "8") + "48," + repeat(9, "8"), 8192, "20"},
	} {
		if got := eval[string](b, fmt.Sprintf(`import('/topics/outages.js').then(({ afterOutages }) => {
			let t = 0;
			return [...afterOutages([0, %s].map(seconds => ({ t: t += seconds * 1000, step: %d })))].join();
		})`, tt.intervals, tt.step)); got != tt.want {
			b.t.Errorf("%s: the line breaks at %q, want %q", tt.what, got, tt.want)
		}
	}
}

func checkNumbersAndDurations(b *browser) {
	for expression, want := range map[string]string{
		`[1798361454061123, 0.1 + 0.2, -(2 ** 53)].map(number)`:              "1,798,361,454,061,123|0.3|≈-9.007199255E15",
		`['720h0m0s', '25h0m5s', '0s', '1.5s', 'off'].map(readableDuration)`: "30 days|1 day 1 hr 5 sec|0 sec|1.5s|off",
	} {
		if got := eval[string](b, `import('/lib/format.js').then(({ number, readableDuration }) => `+expression+`.join('|'))`); got != want {
			b.t.Errorf("%s is %q, want %q", expression, got, want)
		}
	}
}

var _ = register(view{
	name: "topics-fields", path: topicPath("furnace/1"), showsMarkup: true,
	seed: func(c *cluster) {
		c.cli(c.nodes[0], "history", "set", "furnace", "furnace/#")
		c.topicsPublish("furnace/1", `{"celsius":900,"bar":1.5,"`+markup+`":1}`, 1, false)
	},
	open: func(b *browser) {
		// Half an hour of summarised readings, with an outage.
		b.rewriteResponses("/v1/topics/series", `(r, address) => ({ ...r, step_ms: 8192, points: [...Array(220).keys()].filter(i => i < 120 || i > 135).map(i => {
			const base = address.includes('bar') ? 1.5 : 900, mean = base * (1 + Math.sin(i / 20 + base) / 20);
			return { t: Date.parse(r.since) + i * 8192, mean, min: Number((mean * 0.99).toPrecision(3)), max: Number((mean * 1.01).toPrecision(3)), count: 8 };
		}) })`)
		b.goTo(topicPath("furnace/1") + "&field=/celsius&field2=/bar&separate=true&since=1h&until=30m")
		b.seeRuns(".line.series-1", 120, 84)
		b.t.Cleanup(b.reload)
	},
})
