//go:build linux

package dashboard

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

var _ = register(
	view{name: "overview", path: "overview", ready: says("[data-tile=tolerance]", "3")},
	view{name: "cluster", path: "cluster", ready: says("tr[data-node=n3]", "n3")},
	view{name: "cluster-drain", path: "cluster", open: func(b *browser) {
		b.press("tr[data-node=n1] .actions button")
		b.see("dialog", "n2")
	}},
	view{name: "cluster-routes", path: "cluster/routes?q=markup", showsMarkup: true},
	view{name: "not-found", path: "no/such/page"},
)

// seeFigure waits until a tile shows exactly this figure.
func (b *browser) seeFigure(tile, figure string) {
	b.t.Helper()
	b.until(tile+" "+figure, fmt.Sprintf(`document.querySelector('[data-tile=%s] .figure')?.innerText === %q`, tile, figure))
}

// seeLegend waits until the legend of a chart shows exactly this value.
func (b *browser) seeLegend(chart, series, value string) {
	b.t.Helper()
	b.until(series+" "+value, fmt.Sprintf(`document.querySelector('[data-chart=%s] [data-series=%q] strong')?.innerText === %q`, chart, series, value))
}

func TestFirstSteps(t *testing.T) {
	c := startNodes(t, 1, "--listener", "tls,name=secure,address=127.0.0.1:0")
	b := c.open(t)
	for _, words := range []string{"mqtt://" + c.nodes[0].Clients, "mqcluster import mosquitto", "There is no backup", "Nobody is notified of alarms"} {
		b.see(".first-steps", words)
	}
	if got, want := b.download(func() { b.click("Download ca.pem") }), c.cli(c.nodes[0], "cert", "ca"); got != want {
		t.Errorf("the CA file is\n%s\nwant\n%s", got, want)
	}
	checkViews(b, view{name: "overview-empty", path: "overview", ready: says(".first-steps", "ca.pem")})
	c.connect("first", true)
	b.until("the end of the first steps", `!document.querySelector('.first-steps').checkVisibility()`)
}

// TestSite follows a small site through a drain, the loss of a node and the loss of the quorum.
func TestSite(t *testing.T) {
	c := startCluster(t)
	c.cli(c.nodes[0], "acl", "set", "*", "allow both #")
	b := c.open(t)
	b.see(".verdict", "No device has connected yet.")
	devices := c.devices(12)
	b.see(".verdict", "All 12 devices are online.")
	b.see(".verdict.ok", "Everything is running normally")
	b.see(".health", "Healthy")

	checkSiteFigures(b, c, devices[0])
	checkDrain(b)
	checkNodeLoss(b, c)
}

func checkSiteFigures(b *browser, c *cluster, publisher *device) {
	t := b.t
	sleeper := c.connect("sleeper", false)
	setup.Must(t, sleeper.subscribe("orders"))
	await(t, "the subscription", func() bool { return strings.Contains(c.cli(c.nodes[0], "session", "show", "sleeper"), "orders") })
	setup.Must(t, sleeper.conn.Close())
	for range 6 {
		c.connect("flapper", true) // each takes over from the one before
	}
	c.cli(c.nodes[0], "user", "add", "unused", "--no-password")
	b.seeFigure("offline", "1")
	for id := range uint16(7) {
		_, err := publisher.conn.Write(packet(0x32, text("orders"), binary.BigEndian.AppendUint16(nil, id+1), []byte("open")))
		setup.Must(t, err)
	}
	// A connector is no client, here or in the charts and on the Cluster page below.
	admin := c.api(c.token("admin"))
	admin.want(200, c.nodes[0], "PUT", "connectors/idle", `{"text":`+js("name: idle\nfrom: [idle]\nwebhook:\n  url: http://"+c.nodes[0].Health+"/livez")+`}`)
	c.awaitResponse("overview", `"connected":14,"sessions"`)
	b.see("[data-tile=online]", "13 clients connected")
	b.seeFigure("online", "13")
	b.seeFigure("connectors", "1 of 1")
	b.seeFigure("flapping", "1")
	b.seeFigure("queued", "7")
	b.seeFigure("tolerance", "3 of 3")
	b.see("[data-tile=tolerance]", "tolerates 1 failure")
	b.see("[data-tile=offline]", "1 user has never connected")
	b.see(".verdict", "1 device is offline. 1 device keeps losing its connection.")
	await(t, "a message rate", func() bool {
		setup.Must(t, publisher.publish("readings", "1", false))
		return eval[bool](b, `Number(document.querySelector('[data-tile=messages] .figure').innerText) > 0`)
	})
	links := eval[[]string](b, `[...document.querySelectorAll('.tile')].map(e => e.hash)`)
	if want := []string{"#/devices?state=online", "#/devices?state=offline", "#/devices?state=flapping", "#/topics", "#/devices?state=queued", "#/admin/connectors", "#/cluster"}; !slices.Equal(links, want) {
		t.Errorf("the tiles link to %q", links)
	}

	b.click("7 days")
	b.until("the range in the address", `location.hash === '#/overview?range=7d'`)
	b.until("a week on the axis", `document.querySelector('.time-axis').innerText.match(/[A-Z][a-z]{2} \d+/g)?.length >= 3`)
	b.click("10 minutes")
	b.seeLegend("clients", "Connected (lowest)", "13")
	b.seeLegend("clients", "Devices offline (highest)", "1")
	b.seeLegend("queued", "Queued (highest)", "7")
}

func checkDrain(b *browser) {
	b.press("[data-tile=tolerance]")
	b.seeFigure("voters", "3 of 3")
	b.seeFigure("sessions", "14")
	b.manageColumn("Clients", "5", "4", "4", "", "", "") // the second table has no such column
	b.seeRow(map[string]string{"Node": "n2", "State": "Ready", "Clients": "4", "Disk free": "iB", "Memory free": "iB"})
	b.click("Drain n2")
	b.see("dialog", "Its 4 clients are disconnected within")
	b.see("dialog", "Clients can reconnect to n1 and n3.")
	b.submit(map[string]string{"rate": "500"})
	b.seeRow(map[string]string{"Node": "n2", "State": "Drained", "Clients": "0"})
	b.click("Return to service: n2")
	b.seeRow(map[string]string{"Node": "n2", "State": "Ready"})
}

// trendTimes returns the times of the chart points that a node has.
func (c *cluster) trendTimes(n *node) (times []string) {
	points, _ := c.api(c.token("admin")).want(200, n, "GET", "trends?range=10m", "")["points"].([]any)
	for _, p := range points {
		times = append(times, p.(map[string]any)["at"].(string))
	}
	return times
}

func checkNodeLoss(b *browser, c *cluster) {
	t, n1, n2, n3 := b.t, c.nodes[0], c.nodes[1], c.nodes[2]
	hasAll := func(n *node, want []string) bool {
		got := c.trendTimes(n)
		return !slices.ContainsFunc(want, func(at string) bool { return !slices.Contains(got, at) })
	}
	before := c.trendTimes(n1)
	n3.Kill()
	b.seeRow(map[string]string{"Node": "n3", "State": "Down"})
	b.goTo("overview?range=10m")
	b.seeFigure("tolerance", "2 of 3")
	b.see("[data-tile=tolerance]", "cannot tolerate a failure")
	b.see(".verdict.critical .current-alarms", "n3")
	b.see(".health", "critical")
	b.shot("overview-node-down")
	if len(before) == 0 || !hasAll(n1, before) {
		t.Errorf("the charts had %q before the node failed, and now have %q", before, c.trendTimes(n1))
	}

	n2.Kill()
	b.see(".verdict", "The cluster has no quorum")
	b.seeFigure("tolerance", "No quorum")
	b.seeFigure("online", "Unknown")
	b.see("[data-tile=online]", "last known: ")
	b.goTo("admin/users")
	b.see(".stale", "may be out of date")
	b.goTo("devices")
	b.see(".stale", "may be out of date")
	b.see(".tabs", "Online (last known: ")
	b.seeRow(map[string]string{"Client ID": "sleeper", "State": "Offline (last known)"})
	b.click("sleeper")
	b.see("[data-tile=state]", "(last known)")
	b.goTo("overview?range=10m")

	// A frozen node closes no connection.
	setup.Must(t, n1.Process().Signal(syscall.SIGSTOP))
	b.see(".stale", "No connection to n1")
	setup.Must(t, n1.Process().Signal(syscall.SIGCONT))
	b.see(".verdict", "The cluster has no quorum")

	// n1 comes back alone, so its charts can only come from its own file.
	n1.Kill()
	b.see(".stale", "No connection to n1")
	b.see(".verdict", "Status unknown")
	setup.Must(t, n1.Start())
	b.see(".verdict", "The cluster has no quorum")
	if !hasAll(n1, before) {
		t.Errorf("the charts had %q before the restart, and now have %q", before, c.trendTimes(n1))
	}

	// n3 has lost its file, as a replacement would.
	setup.Must(t, os.Remove(filepath.Join(n3.Dir, "trends")))
	setup.Must(t, n2.Start())
	c.start(n3)
	b.seeFigure("tolerance", "3 of 3")
	b.gone(".current-alarms")
	await(t, "n3 to copy the charts", func() bool {
		time.Sleep(200 * time.Millisecond) // stay below the API's rate limit
		return hasAll(n3, before)
	})
}

// TestChartGaps checks that the charts show only finished intervals, and draw no line through missing ones.
func TestChartGaps(t *testing.T) {
	c := shared(t)
	var trends map[string]any
	await(t, "a point", func() bool {
		trends = c.api(c.token("viewer")).want(200, c.nodes[0], "GET", "trends?range=10m", "")
		return len(trends["points"].([]any)) > 0
	})
	points := trends["points"].([]any)
	last, now := parseTime(t, points[len(points)-1].(map[string]any)["at"]), parseTime(t, trends["to"])
	if last.Add(10 * time.Second).After(now) {
		t.Errorf("at %v, the chart has the unfinished interval that began at %v", now, last)
	}

	b := c.open(t)
	b.rewriteResponses("/v1/trends", `r => ({ ...r, points: [[0, 120], [10, 130], [50, 110], [60, 128], [200, 126]].map(([second, n]) =>
		({ at: new Date(Date.parse(r.from) + second * 1000), messages_in: n })) })`)
	b.goTo("overview?range=10m")
	b.seeLegend("messages", "In", "126")
	b.seeRuns("[data-chart=messages] .line.series-0", 2, 2)
	b.seeRuns("[data-chart=messages] .dots.series-0", 1)
}

// TestHeader checks that the header names the cluster, agrees with the Overview, and fits.
func TestHeader(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	for _, language := range []struct{ tag, header, verdict string }{
		{"en", "4 alarms, 1 critical", "4 alarms need attention"},
		{"zh", "4 条告警，1 条严重", "4 条告警待处理"},
	} {
		b.phone(false)
		b.language(language.tag)
		eval[bool](b, `import('/lib/state.js').then(({ state }) => {
			let overview = state.overview;
			const alarms = ['critical', 'warning', 'warning', 'warning', 'notice'].map(level => ({ level, text: level }));
			Object.defineProperty(state, 'overview', { get: () => overview && { ...overview, alarms }, set: next => { overview = next; } });
			return true;
		})`)
		b.see(".health", language.header)
		b.see(".verdict", language.verdict)
		for _, width := range []int64{1440, 1341, 1024, 390} {
			b.size(width, 844, width < 700)
			b.seeExactly(".brand .place", "plant-east")
			b.see(".brand .node", "n1")
			b.see(".health", "4")
			if cut := eval[[]string](b, `[...document.querySelectorAll('header.top, .main-tabs, .brand .names > *')]
				.filter(e => e.scrollWidth > e.clientWidth + (e.matches('header') ? 1 : 0)).map(e => e.className)`); len(cut) > 0 {
				t.Errorf("in %s at %d pixels, these do not fit: %q", language.tag, width, cut)
			}
			b.shot(fmt.Sprintf("header-%s-%d", language.tag, width))
		}
	}
}

// A stored record can quote every name, and no record has a symptom.
func TestOverviewShowsAnAlarmFromItsRecord(t *testing.T) {
	const text = `1 device has been offline for more than 1 hour, in the role env ("m1" ["hall (mqcluster rack)"]): check power and network`
	b := shared(t).open(t)
	eval[bool](b, `import('/lib/state.js').then(({ state }) => {
		let overview = state.overview;
		const alarms = [{ level: 'warning', kind: 'devices_offline', title: 'Devices offline: env', count: 1, devices: ['m1'], text: `+js(text+" (mqcluster device forget).")+` }];
		Object.defineProperty(state, 'overview', { get: () => overview && { ...overview, alarms }, set: next => { overview = next; } });
		return true;
	})`)
	b.see(".current-alarms .affected", text+".")
	b.see(`.affected a[href^="#/devices/m1"]`, "Show the device")
}

func TestFirstView(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	if n := b.loaded(b.reload); n == 0 || n > 200<<10 {
		t.Errorf("the first view loaded %d bytes of data", n)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, address := range b.requests {
		if !strings.HasPrefix(address, "https://"+c.nodes[0].web+"/") {
			t.Errorf("a request to another site: %s", address)
		}
	}
}
