//go:build linux

package dashboard

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestFoundation checks the frame and the shared components of admin/web/lib.
func TestFoundation(t *testing.T) {
	c := shared(t)
	b := c.openAs(t, "viewer")
	for _, check := range []struct {
		name string
		run  func(*browser)
	}{
		{"navigation", checkNavigation},
		{"server list", func(b *browser) { checkServerList(b, c) }},
		{"local list", checkLocalList},
		{"plot", checkPlot},
		{"csv", checkCSVCells},
		{"helpers", checkHelpers},
		{"rows on a phone", func(b *browser) { checkPhoneRows(b, c) }},
		{"preferences", checkPreferences},
	} {
		t.Run(check.name, func(t *testing.T) {
			b.t, c.t = t, t
			check.run(b)
		})
	}
}

func checkNavigation(b *browser) {
	if got, want := b.texts(".main-tabs a"), []string{"Overview", "Devices", "Topics", "Alarms", "Integrations", "Administration", "Cluster"}; !slices.Equal(got, want) {
		b.t.Errorf("the tabs are %q", got)
	}
	for _, page := range strings.Fields("overview problems topics tail") {
		if b.goTo(page); b.text("main h1") == "Page not found" {
			b.t.Errorf("the link #/%s does not work", page)
		}
	}
	b.goTo("cluster/routes?q=markup")
	// The title begins with the number of critical alarms, and the clients that other tests disconnect can raise one.
	b.until("the page", `location.hash === '#/cluster/routes?q=markup' && /^(\(\d+\) )?Routes – /.test(document.title)`)
	b.run("slash", chromedp.KeyEvent("/"))
	b.until("the focus in the search", `document.activeElement.type === 'search'`)
	b.goTo("cluster")
	b.run("tab", chromedp.KeyEvent(kb.Tab))
	b.until("a visible focus", `document.activeElement !== document.body && getComputedStyle(document.activeElement).outlineStyle !== 'none'`)
	if eval[bool](b, `document.querySelector('main .actions button') !== null`) {
		b.t.Error("a viewer is offered a drain")
	}
	b.goTo("%E0%A4%A")
	b.see("h1", "Page not found")
}

// checkServerList pages through more routes than one request can return.
func checkServerList(b *browser, c *cluster) {
	const routes = 1020
	for client := range routes / 60 {
		d := c.connect(fmt.Sprintf("paging-%d", client), true)
		for i := range 60 {
			setup.Must(b.t, d.subscribe(fmt.Sprintf("=paging/%04d", client*60+i)))
		}
	}
	await(b.t, "the routes", func() bool {
		b.goTo("cluster/routes?q=%3Dpaging")
		return b.text(".total") == "1,020 routes"
	})
	b.click("Next")
	b.see(".pager", "Rows 51–100")
	if rows := b.rows("main"); len(rows) != 50 || rows[0]["Topic filter"] != "=paging/0050" || rows[0]["Nodes"] != "n1" {
		b.t.Errorf("the second page has %v", rows)
	}
	content, hasBOM := strings.CutPrefix(b.download(func() { b.click("Export CSV") }), "\ufeff")
	rows, err := csv.NewReader(strings.NewReader(content)).ReadAll()
	if err != nil || !hasBOM || len(rows) != 1+routes || !slices.Equal(rows[routes], []string{"'=paging/1019", "n1"}) {
		b.t.Errorf("the export has %d rows (BOM %t, %v): %.200q", len(rows), hasBOM, err, content)
	}
	b.click("Previous")
	b.see(".pager", "Rows 1–50")
	b.fill("input[type=search]", "=paging/0777")
	b.until("one route", `document.querySelector('.total').innerText === '1 route' && location.hash.includes('0777')`)
	b.fill("select[name=node]", "n2")
	b.see(".empty", "Nothing matches")
}

func checkLocalList(b *browser) {
	b.goTo("no/such/page")
	eval[bool](b, `import('/lib/list.js').then(({ list }) => {
		const items = [['s-10', 2], ['s-2', null], ['s-1', 30]].map(([name, size]) => ({ name, size }));
		window.sample = list({ query: new URLSearchParams(), signal: new AbortController().signal, setQuery() {} }, {
			label: 'Sample', local: true, search: 'Search', empty: [],
			load: async () => { if (window.broken) throw new Error('no answer'); return { items }; },
			columns: [{ name: 'Name', value: r => r.name }, { name: 'Size', num: true, value: r => r.size }],
		});
		document.querySelector('.page').replaceChildren(sample.element);
		return true;
	})`)
	order := func(want string) {
		b.t.Helper()
		b.until(want, `[...document.querySelectorAll('tbody th')].map(e => e.innerText).join(' ') === `+js(want))
	}
	for _, step := range [][2]string{{"Name", "s-1 s-2 s-10"}, {"Name", "s-10 s-2 s-1"}, {"Size", "s-1 s-10 s-2"}, {"Size", "s-10 s-1 s-2"}, {"Size", "s-10 s-2 s-1"}} {
		b.click(step[0])
		order(step[1])
	}
	b.phone(true)
	b.fill("select.sorting", "1")
	order("s-1 s-2 s-10")
	const sizeShown = `document.querySelector('td[data-label=Size]').checkVisibility()`
	b.until("a collapsed row", "!"+sizeShown)
	b.press("tbody th")
	b.until("an expanded row", sizeShown)
	b.phone(false)

	eval[bool](b, `window.broken = true, sample.reload().then(() => true)`)
	b.see(".list-warning", "no answer")
	order("s-1 s-2 s-10")
	b.fill("input[type=search]", "S-1")
	b.see(".empty.bad", "no answer")
	eval[bool](b, `window.broken = false`)
	b.click("Try again")
	order("s-1 s-10")
}

func checkPlot(b *browser) {
	b.goTo("no/such/page")
	eval[bool](b, `import('/lib/plot.js').then(({ plot }) => {
		const p = plot({ title: 'Sample', series: [{ name: 'v' }] }), start = Date.parse('2026-03-01T16:00:00Z');
		document.querySelector('.page').replaceChildren(p.element);
		p.draw([[0, -12.5], [1, 3], [50, 18], [51, 7]].map(([minute, v]) => ({ t: start + minute * 60000, v: [v] })), { gap: 90000 });
		p.element.querySelector('.canvas').focus();
		return true;
	})`)
	if got := strings.Join(slices.Concat(b.texts(".value-axis span"), b.texts(".time-axis span")), "|"); got != "-20|0|20|Mar 2|00:15|00:30|00:45" {
		b.t.Errorf("the axes are %s", got)
	}
	b.until("a line with a gap", `document.querySelector('.line').getAttribute('d').split('M').length === 3`)
	b.see(".legend", "7")
	b.see(".moment", "Last point: Mar 2, 2026, 00:51:00")
	b.run("arrow left", chromedp.KeyEvent(kb.ArrowLeft))
	b.see(".legend", "18")
	b.see(".moment", "Mar 2, 2026, 00:50:00")
}

func checkHelpers(b *browser) {
	for expression, want := range map[string]string{
		`csv.toCsv([['=1+1', ' @x', '-2', -2, 'a;+b', '\t=x', 'say "hi"', '温度', null]]).slice(1)`:            `'=1+1,"' @x",'-2,-2,"a;'+b","'` + "\t" + `'=x","say ""hi""",温度,` + "\r\n",
		`csv.toCsv([[new Date('2026-03-01T16:00:05Z')]]).slice(1)`:                                           "2026-03-02T00:00:05.000+08:00\r\n",
		`dom.name('a\u202eb\n').textContent`:                                                                 "a⟨U+202E⟩b⟨U+000A⟩",
		`(e => [e.textContent.length, e.title.length].join())(dom.name('x'.repeat(60000)))`:                  "120,60000",
		`dom.h('p', {}, '<b>x</b>').innerHTML`:                                                               "&lt;b&gt;x&lt;/b&gt;",
		`dom.link('javascript:void 0')`:                                                                      "TypeError",
		`dom.link('//127.0.0.2/')`:                                                                           "TypeError",
		`dom.h('p', { onclick: 'void 0' })`:                                                                  "TypeError",
		`[0.004, 2.55, 1234.5, 1234567].map(format.rate).join(' ')`:                                          "0.004 2.6 1,235 1.2M",
		`[format.bytes(1536), format.duration(3725), format.protocol(4)].join()`:                             "1.5 KiB,1 hr 2 min,MQTT 3.1.1",
		`(({ tn }) => tn(1, '{n} a', '{n} as') + tn(1200, '', '{n} {x}', { x: '{n}' }))(i18n.catalogue({}))`: "1 a1,200 {n}",
	} {
		got := eval[string](b, `Promise.all(['csv', 'dom', 'format', 'i18n'].map(m => import('/lib/' + m + '.js')))
			.then(([csv, dom, format, i18n]) => String(`+expression+`)).catch(e => e.name)`)
		if got != want {
			b.t.Errorf("%s is %q, want %q", expression, got, want)
		}
	}
}

func checkPhoneRows(b *browser, c *cluster) {
	manageSeed(c)
	b.phone(true)
	defer b.phone(false)
	for _, page := range strings.Fields("cluster cluster/routes devices admin/users admin/tokens admin/bans admin/certificates admin/audit") {
		b.goTo(page)
		b.until("the rows of "+page, `document.querySelector('tbody tr')`)
		if high := eval[float64](b, `Math.max(...[...document.querySelectorAll('tbody tr')].map(e => e.getBoundingClientRect().height))`); high > 60 {
			b.t.Errorf("on a phone, a row of %s is %.0f pixels high", page, high)
		}
	}
}

func checkPreferences(b *browser) {
	b.goTo("cluster")
	b.press("#theme")
	b.language("zh")
	b.see(".main-tabs", "集群")
	b.seeRow(map[string]string{"节点": "n1", "状态": "就绪"})
	b.until("the theme after the reload", `document.documentElement.dataset.theme === 'dark'`)

	// Without a choice, the browser's languages decide.
	eval[bool](b, `localStorage.clear(), true`)
	b.run("prefer Chinese", preferLanguages("de,zh-CN,en"))
	b.reload()
	b.see("h1", "节点")

	// A wrong login link is refused even in a tab that is logged in.
	eval[string](b, `location.hash = '#token=MQA1.abc.def'`)
	b.see(".door", "API 令牌不存在或已失效")
}
