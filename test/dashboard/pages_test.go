//go:build linux

package dashboard

import (
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// view is a page, or a state of one, that TestPages checks.
type view struct {
	name string
	path string // after "#/"
	// seed creates what the view shows, in the shared cluster.
	seed func(c *cluster)
	// ready is an expression that is true when the page shows its data. It is evaluated before open.
	ready string
	// open leads from the page to the view, for example to a dialog. It also runs in Chinese.
	open func(b *browser)
	// showsMarkup requires that the view shows the constant markup.
	showsMarkup bool
}

var views []view

// register adds views to TestPages. Call it as: var _ = register(view{...}).
func register(v ...view) bool {
	views = append(views, v...)
	return true
}

// show goes to a view and checks that it loads.
func (b *browser) show(v view) {
	b.t.Helper()
	b.goTo(v.path)
	if v.ready != "" {
		b.until("the data of "+v.name, v.ready)
	}
	if v.open != nil {
		v.open(b)
	}
	if failure := eval[string](b, `document.querySelector('main .empty.bad')?.innerText ?? ''`); failure != "" {
		b.t.Errorf("%s: %s", v.name, failure)
	}
}

// TestPages checks every view in light, dark and Chinese, and at 390 pixels.
func TestPages(t *testing.T) {
	c := shared(t)
	english, chinese := c.open(t), c.open(t)
	chinese.language("zh")
	for _, v := range views {
		t.Run(v.name, func(t *testing.T) {
			c.t, english.t, chinese.t = t, t, t
			if v.seed != nil {
				v.seed(c)
			}
			checkView(english, v)
			checkChinese(chinese, v)
		})
	}
}

func checkView(b *browser, v view) {
	b.phone(false)
	b.dark(false)
	b.show(v)
	b.checkTextStaysText(v)
	b.shot(v.name + "-light")
	b.checkAccessible(v.name)
	b.checkFits(v.name)
	b.dark(true)
	b.shot(v.name + "-dark")
	b.checkRules(v.name+", dark", "color-contrast", "link-in-text-block")
	b.dark(false)
	b.phone(true)
	b.checkFits(v.name + ", at 390 pixels")
	b.shot(v.name + "-phone")
}

func checkChinese(b *browser, v view) {
	b.phone(false)
	b.show(v)
	b.checkTextStaysText(v)
	if !eval[bool](b, `/\p{Script=Han}/u.test(`+topmost+`.querySelector('main, form').innerText)`) {
		b.t.Errorf("%s is not in Chinese", v.name)
	}
	b.checkNoEnglish(v.name)
	b.shot(v.name + "-zh")
	b.phone(true)
	b.checkFits(v.name + ", in Chinese at 390 pixels")
	b.shot(v.name + "-zh-phone")
}

// checkNoEnglish reports English phrases in the text and the labels of a Chinese page. Names, code, users' text and
// the quoted answers of other servers are exempt, if they are marked as such.
func (b *browser) checkNoEnglish(name string) {
	b.t.Helper()
	for _, text := range eval[[]string](b, `[...document.querySelectorAll('body *')]
		.filter(e => e.checkVisibility() && !e.closest('.id, .chip, code, pre, samp, q, textarea, [translate=no]'))
		.flatMap(e => [
			...[...e.childNodes].filter(n => n.nodeType === Node.TEXT_NODE).map(n => n.data),
			...['title', 'placeholder', 'aria-label'].map(key => e.getAttribute(key) ?? ''),
		])
		.filter(text => /(?<![\w./-])[A-Za-z]{2,} [a-z]{2,} [a-z]{2,}(?![\w./-]*[_/])/.test(text.replace(/mqcluster( [a-z-]+)+/g, '')))
		.slice(0, 5)`) {
		b.t.Errorf("%s shows English in Chinese: %q", name, text)
	}
}

// checkFits reports a page or a dialog that scrolls sideways.
func (b *browser) checkFits(name string) {
	b.t.Helper()
	if wide := eval[string](b, `(() => {
		const box = document.querySelector('dialog[open]') ?? document.documentElement;
		if (box.scrollWidth <= box.clientWidth + 1) return '';
		const outside = [...box.querySelectorAll('*')].findLast(e => !e.closest('nav') && e.getBoundingClientRect().right > box.clientWidth + 1);
		return box.scrollWidth + ' pixels, perhaps because of ' + outside?.outerHTML.slice(0, 200);
	})()`); wide != "" {
		b.t.Errorf("%s is too wide: %s", name, wide)
	}
}

func (b *browser) checkTextStaysText(v view) {
	b.t.Helper()
	if v.showsMarkup {
		b.until("the markup, as text", says("main, dialog", markup)+` || [...document.querySelectorAll('input, textarea')].some(e => e.value.includes(`+js(markup)+`))`)
	}
	if eval[bool](b, `document.querySelector('marquee, img:not([src])') !== null`) {
		b.t.Errorf("%s has turned text into elements", v.name)
	}
	if found := eval[string](b, `document.body.innerText.match(/[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e]|\bundefined\b|\[object \w+\]/)?.[0] ?? ''`); found != "" {
		b.t.Errorf("%s shows %q", v.name, found)
	}
}

// axeSource is the library that finds what people cannot use with a screen reader, a keyboard or low vision.
const axeSource = "../../tools/dashboard/node_modules/axe-core/axe.min.js"

// checkAccessible reports the serious and critical findings of axe-core on the current page.
func (b *browser) checkAccessible(name string) {
	b.t.Helper()
	b.checkRules(name)
}

// checkRules runs the given rules of axe-core, or all of them.
func (b *browser) checkRules(name string, rules ...string) {
	b.t.Helper()
	if !eval[bool](b, `'axe' in window`) {
		source, err := os.ReadFile(axeSource)
		if err != nil {
			b.t.Fatalf("axe-core is not installed: use make dashboard: %v", err)
		}
		b.run("load axe-core", chromedp.Evaluate[chromedp.Void](string(source)+";0"))
	}
	options := map[string]any{"resultTypes": []string{"violations"}, "preload": false}
	if len(rules) > 0 {
		options["runOnly"] = rules
	}
	// The rows of a table are alike, and most of the time would go into them.
	for _, finding := range eval[[]string](b, `axe.run({ exclude: ['tbody tr:nth-child(n+9)'] }, `+js(options)+`).then(r => r.violations
		.filter(v => v.impact === 'serious' || v.impact === 'critical')
		.flatMap(v => v.nodes.slice(0, 3).map(n => [v.id, n.html, n.failureSummary].join(': '))))`) {
		b.t.Errorf("%s: %s", name, strings.ReplaceAll(finding, "\n", " "))
	}
}
