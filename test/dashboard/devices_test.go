//go:build linux

package dashboard

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// seeDevices waits until the list has exactly these rows, in this order.
func (b *browser) seeDevices(ids ...string) {
	b.t.Helper()
	b.until(fmt.Sprintf("the rows %q", ids), `JSON.stringify([...document.querySelectorAll('main tbody th')].map(e => e.innerText)) === JSON.stringify(`+js(ids)+`)`)
}

// seeFirstDevice waits until the list begins with a client ID.
func (b *browser) seeFirstDevice(id string) {
	b.t.Helper()
	b.until(id+" in the first row", `document.querySelector('main tbody th')?.innerText === `+js(id))
}

func TestWhoIsOfflineNow(t *testing.T) {
	c := shared(t)
	seedHall(c)
	b := c.openAs(t, "viewer")
	b.goTo("devices")
	b.fill("[name=role]", "hall-sensor")
	b.click("Offline (3)")
	b.seeDevices("hall-2", "hall-10", "hall-11")
	b.seeRow(map[string]string{"Client ID": "hall-10", "User": "hall", "Address": "127.0.0.1:", "Last disconnect": "Closed without DISCONNECT"})
	b.gone("td.actions")

	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(b.download(func() { b.click("Export CSV") }), "\ufeff"))).ReadAll()
	setup.Must(t, err)
	var exported []string
	for _, row := range rows {
		exported = append(exported, row[0]+" "+strings.TrimSuffix(row[slices.Index(rows[0], "State")], " (last known)")) // as during an election
	}
	if want := []string{"Client ID State", "hall-2 Offline", "hall-10 Offline", "hall-11 Offline"}; !slices.Equal(exported, want) {
		t.Errorf("the export has %q, want %q", exported, want)
	}

	b.fill("[name=offline_for]", "1d")
	b.see(".empty", "Nothing matches")
	b.click("Online (9)")
	b.seeRow(map[string]string{"Client ID": "hall-12", "Node": "n2", "Protocol": "MQTT 3.1.1"})
	b.click("Flapping (1)")
	b.seeDevices("hall-5")
	b.seeRow(map[string]string{"State": "Flapping", "Reconnects/h": "5"})
	b.click("Never connected (1)")
	b.seeDevices("hall-spare")
	b.seeRow(map[string]string{"Problems": "Search for this user"})
	b.goTo("devices?state=queued&q=hall&sort=queue")
	b.seeDevices("hall-valve")
	b.seeRow(map[string]string{"State": "Offline", "Queued": "1", "Subscriptions": "1"})
}

func TestWhenWasTheSensorOffline(t *testing.T) {
	c := shared(t)
	for range 2 {
		c.takeOffline("sensor-12", c.bringOnline("sensor-12", "", true))
	}
	var times []string // newest first, in the browser's time zone
	for _, e := range c.api(c.token("admin")).want(200, c.nodes[0], "GET", "devices/sensor-12/events", "")["items"].([]any) {
		at, err := time.Parse(time.RFC3339, e.(map[string]any)["at"].(string))
		setup.Must(t, err)
		times = append(times, at.In(time.FixedZone("", 8*3600)).Format("Jan 2, 2006, 15:04:05"))
	}
	if len(times) != 4 {
		t.Fatalf("the timeline has events at %q", times)
	}
	b := c.openAs(t, "viewer")
	b.goTo("devices?q=sensor-12")
	b.click("sensor-12")
	b.click("Timeline")
	b.see("[data-tile=state]", "Offline")
	b.see("[data-tile=state]", "since "+times[0])
	b.seeRow(map[string]string{"Time": times[0], "Event": "Disconnected", "Details": "Closed without DISCONNECT", "Offline for": "Still offline"})
	b.seeRow(map[string]string{"Time": times[2], "Event": "Disconnected", "Offline for": "until " + times[1]})
	b.seeRow(map[string]string{"Time": times[3], "Event": "Connected", "Details": "as anonymous on node n2"})

	defer c.bringOnline("sensor-12", "", true).conn.Close()
	b.see("[data-tile=state]", "Online")
	b.seeRow(map[string]string{"Time": times[0], "Event": "Disconnected", "Offline for": "until "})
}

func TestDidTheValveGetIt(t *testing.T) {
	c := shared(t)
	c.commandValve("valve17", `{"position": 89860012345678901234}`)
	b := c.openAs(t, "operator")
	b.goTo(devicePath("valve17", "messages"))
	rows := b.rows("#receipts")
	if len(rows) != 2 || rows[0]["Result"] != "Waiting" || rows[1]["Result"] != "Received" {
		t.Fatalf("the receipts are %q", rows)
	}
	b.seeRow(map[string]string{"Topic": "valves/valve17/cmd", "Result": "Received", "Details": "Acknowledged by the client"})
	b.seeRow(map[string]string{"Result": "Waiting", "Details": "Closed without DISCONNECT"})
	b.seeRow(map[string]string{"Topic": "valves/valve17/cmd", "Payload": `{"position": 89860012345678901234}`, "QoS": "1"})
	b.gone("[data-action=ban]")

	b.press("#receipts tbody tr:nth-child(2) td.actions button")
	b.see("dialog", "Acknowledged by the client")
	b.see("dialog dd", "$api/token duty")
	if got := b.text("dialog pre"); got != "open" {
		t.Errorf("the acknowledged command is %q", got)
	}
	b.click("Close")

	b.click("Purge queue")
	b.submit(nil)
	b.see(".toast", "1 message was discarded")
	b.see("#queue", "No messages are queued")
	b.seeRow(map[string]string{"Result": "Not received", "Details": "Purged by an operator"})

	b.fill("[name=topic]", "unrecorded/valve17")
	b.see("#receipts", "turn receipts on for the command topics under Histories")
	b.click("Subscriptions")
	b.seeRow(map[string]string{"Topic filter": "valves/valve17/cmd", "QoS": "1"})
	b.click("End session")
	b.submit(nil)
	b.see(".empty", "No subscriptions")
	b.see("[data-tile=queued]", "no session")
}

func TestDevicesForAChineseColleague(t *testing.T) {
	c := shared(t)
	seedHall(c)
	c.takeOffline("三号车间-温度计", c.bringOnline("三号车间-温度计", "", true))
	b := c.openAs(t, "viewer")
	b.language("zh")
	b.goTo("devices?state=offline")
	b.fill("[name=q]", "车间")
	b.seeDevices("三号车间-温度计")
	b.seeRow(map[string]string{"用户": "匿名", "上次断开": "未发送 DISCONNECT 即关闭"})
	b.click("三号车间-温度计")
	b.click("时间线")
	b.seeRow(map[string]string{"时间": "年", "事件": "已断开", "离线时长": "仍然离线"})
	b.goTo(devicePath("hall-valve", "messages"))
	b.seeRow(map[string]string{"结果": "已收到", "详情": "客户端已确认"})
	b.seeRow(map[string]string{"结果": "等待中", "详情": "排队等待客户端连接"})
	b.see("#queue", "需要运维人员角色")
	b.click("查看消息")
	b.see("dialog dd", "$api/token duty")
	b.see("dialog .banner", "查看已记录的消息内容需要运维人员角色")
	b.goTo("problems?q=hall-intruder")
	b.seeRow(map[string]string{"问题": "密码错误", "处理建议": "更正设备上的密码，或为该用户设置新密码"})
}

func TestFindAndSortDevices(t *testing.T) {
	c := shared(t)
	const many = 60 // more than a page
	for i := 1; i <= many; i++ {
		// Only its node knows the subscriptions of a clean session.
		if d := c.connect(fmt.Sprint("find-", i), true); i == 57 {
			setup.Must(t, d.subscribe("find/#"))
		}
	}
	c.awaitDevice("find-57", `"subscriptions":1`)
	b := c.open(t)
	b.goTo("devices?state=online&q=find-")
	b.see(".total", "60 devices")
	b.seeFirstDevice("find-1")
	b.click("Next")
	b.seeFirstDevice("find-51")
	b.click("Client ID")
	b.seeFirstDevice("find-1")
	b.click("Client ID")
	b.see("[aria-sort=descending]", "Client ID")
	b.seeFirstDevice("find-60")
	b.click("Subscriptions")
	b.seeFirstDevice("find-57")
	b.reload()
	b.seeFirstDevice("find-57")
	b.click("Subscriptions")
	b.click("Subscriptions")
	b.gone("[aria-sort]")
	b.seeFirstDevice("find-1")

	b.phone(true)
	if high := eval[float64](b, `Math.max(...[...document.querySelectorAll('tbody tr')].map(e => e.getBoundingClientRect().height))`); high > 60 {
		t.Errorf("on a phone, a row is %.0f pixels high", high)
	}
	address := `document.querySelector('tbody td[data-label=Address]').checkVisibility()`
	b.until("a closed row", "!"+address)
	b.press("tbody .unfold button")
	b.until("an open row", address)
	b.press("tbody .unfold button")
	b.until("a closed row", "!"+address)
	b.press("tbody td.beneath")
	b.until("a row that a tap has opened", address)
	b.fill(".sorting", "-client")
	b.seeFirstDevice("find-60")
	b.phone(false)

	b.run("search by keyboard", chromedp.KeyEvent("/"), chromedp.Evaluate[chromedp.Void](`document.activeElement.select()`), chromedp.KeyEvent("ind-58"))
	b.seeDevices("find-58")
	b.click("Live events")
	b.see(".card", "Watching all nodes")
	// The node asks the others for their events only after the stream has begun.
	await(t, "the first event", func() bool {
		c.connect("probe-of-events", true)
		return eval[bool](b, says(".events", "probe-of-events"))
	})
	b.openMenuOf("find-58")
	b.click("Disconnect find-58")
	b.submit(nil)
	b.see(".toast", "find-58 was disconnected from n1")
	b.see(".empty", "Nothing matches")
	b.until("the event", `[...document.querySelectorAll('.events li')].some(e => /find-58[^]*Disconnected by an operator/.test(e.innerText))`)

	b.goTo("devices?state=online&q=find-59")
	b.openMenuOf("find-59")
	b.manageOpen("Ban find-59")
	b.goTo("devices?state=online&q=find-60")
	b.gone("dialog")
	b.openMenuOf("find-60")
	b.manageOpen("Ban find-60")
	b.submit(map[string]string{"reason": "it shouts"})
	b.see(".empty", "Nothing matches")
	if _, err := connect(c.nodes[1].Clients, "find-60", true); err == nil {
		t.Error("a banned client was accepted")
	}
	b.goTo("problems?q=find-60")
	b.seeRow(map[string]string{"Problem": "Banned", "Client ID": "find-60", "Node": "n2", "What to do": "lift the ban"})
	b.click("Open the bans")
	b.see("tbody", "find-60")
	c.cli(c.nodes[0], "ban", "remove", "client", "find-60")
}

func TestDevicePermissionsAndTrace(t *testing.T) {
	c := shared(t)
	seedHall(c)
	d := c.bringOnline("traced-1", "hall", true)
	b := c.open(t)
	b.goTo(devicePath("traced-1", "access"))
	b.see("#account", "hall-sensor")
	rules := b.rows("#rules")
	if len(rules) != 3 || rules[0]["Topics"] != "hall/traced-1/#\nhall/%c/#" || rules[1]["Decision"] != "Deny" || rules[2]["Rule of"] != "*" {
		t.Errorf("the rules are %q", rules)
	}
	b.see("#certificates", "Valid")

	b.click("Live trace")
	b.click("Start trace")
	b.see("#trace-status", "n1, n2, and n3")
	setup.Must(t, d.publish("hall/traced-1/"+markup, "21.5", false))
	b.seeRow(map[string]string{"Step": "Accepted", "Topic": "hall/traced-1/" + markup, "Node": "n2"})
	setup.Must(t, d.publish("hall/secret/x", "21.5", false))
	b.seeRow(map[string]string{"Step": "Dropped", "Topic": "hall/secret/x", "Details": "Denied by an ACL rule"})
	b.shot("device-tracing")
	b.click("Stop trace")
	b.see("#trace-status", "Stopped.")
	b.click("Problems")
	b.seeRow(map[string]string{"Problem": "Not authorised to publish", "What to do": "Topic: hall/secret/x"})

	b.click("Ban")
	b.submit(map[string]string{"reason": "it shouts"})
	b.see(".banner", "The client ID is banned. Reason: it shouts.")
	b.see("[data-tile=seen]", "Banned")
	if _, err := connect(c.nodes[0].Clients, "traced-1", true); err == nil {
		t.Error("a banned client was accepted")
	}
	b.click("Forget")
	b.submit(nil)
	b.see(".banner", "no session and no device record")
	b.goTo("problems?q=traced-1&kind=ban")
	b.seeRow(map[string]string{"Problem": "Banned", "Client ID": "traced-1", "Address": "127.0.0.1", "What to do": "lift the ban on its client ID"})
	c.cli(c.nodes[0], "ban", "remove", "client", "traced-1")
}

func TestDevicesWithOddIDs(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	for _, id := range []string{".", "..", "/", "-", "odd/ ?a=1#%2F"} {
		c.connect(id, true)
		b.goTo(devicePath(id, "timeline"))
		b.see("[data-tile=state]", "Online")
		b.seeRow(map[string]string{"Event": "Connected", "Details": "on node n1"})
		if got := b.text("h1"); got != id {
			t.Errorf("the page of %q is titled %q", id, got)
		}
	}

	long := "unusual" + strings.Repeat("long", 15_000) // too long for a device record
	for _, id := range []string{long + "1", long + "2", "unusual\u202egnp.exe", "unusual\x1b[2J\u009b"} {
		d := c.connect(id, true)
		setup.Must(t, d.subscribe("unusual/"+id))
		setup.Must(t, d.publish("unusual/"+id, id, true))
	}
	checkOddNamesElsewhere(b, c, long)
	b.goTo("devices?state=online&q=unusual")
	b.checkTextStaysText(view{name: "odd IDs"})
	b.checkFits("odd IDs")
	b.see("tbody", "⟨U+202E⟩")
	if shown := b.texts("tbody th"); len(slices.Compact(shown)) != 4 || len(slices.MaxFunc(shown, func(a, b string) int { return len(a) - len(b) })) > 200 {
		t.Errorf("the list shows %.300q", shown)
	}
	if n := eval[int](b, fmt.Sprintf(`[...document.querySelectorAll('tbody th [title]')].filter(e => e.title.length === %d).length`, len(long)+1)); n != 2 {
		t.Errorf("%d long IDs are complete in their titles", n)
	}
	b.press("tbody th a:has([title])")
	b.see(".banner", "This client has no device record")
	b.click("Timeline")
	b.seeRow(map[string]string{"Event": "Connected"})
	b.shot("device-long-id")
	if high := eval[int](b, `document.documentElement.scrollHeight`); high > 1500 {
		t.Errorf("the page of a long ID is %d pixels high", high)
	}
	b.click("Disconnect")
	b.submit(nil)
	b.see(".toast", "was disconnected from n1")
}

// checkOddNamesElsewhere looks at the other pages that show names which clients have chosen.
func checkOddNamesElsewhere(b *browser, c *cluster, long string) {
	for _, id := range []string{long + "3", "unusual\u202ebanned"} {
		c.cli(c.nodes[0], "ban", "add", "client", id, "--reason", "\u202e"+long[:240])
		if _, err := connect(c.nodes[0].Clients, id, true); err == nil {
			b.t.Error("a banned client was accepted")
		}
	}
	for _, page := range strings.Fields("problems cluster/routes admin/bans admin/audit topics") {
		await(b.t, "the odd names in "+page, func() bool {
			b.goTo(page + "?q=unusual")
			return eval[bool](b, says("tbody, .topic-name", "⟨U+")) // a long name ends a page of topics early
		})
		b.checkTextStaysText(view{name: page})
		b.checkFits(page)
		if high := eval[int](b, `document.documentElement.scrollHeight`); high > 1800 {
			b.t.Errorf("with odd names, %s is %d pixels high", page, high)
		}
	}
}

func TestProblemsPage(t *testing.T) {
	c := shared(t)
	seedHall(c)
	b := c.openAs(t, "viewer")
	b.goTo("problems?kind=login")
	b.fill("[name=q]", "hall-intruder")
	b.see(".total", "1 problem")
	b.seeRow(map[string]string{
		"Problem": "Wrong password", "Client ID": "hall-intruder", "User": "hall", "Address": "127.0.0.1", "Count": "1", "Node": "n1",
		"What to do": "Correct the password on the device, or give the user a new one",
	})
	if !eval[bool](b, `import('/lib/dom.js').then(({ h }) => h('td', { class: 'words' }, 'advice '.repeat(80)).textContent.length === 560)`) {
		t.Error("long advice is cut")
	}
	b.phone(true)
	if high := eval[float64](b, `document.querySelector('tbody tr').getBoundingClientRect().height`); high > 60 {
		t.Errorf("on a phone, a row is %.0f pixels high", high)
	}
	b.click("hall-intruder")
	b.see(".banner", "no session and no device record")
	b.click("Show its problems")
	b.see(".tabs :focus", "Problems")
	b.seeRow(map[string]string{"Problem": "Wrong password"})
}
