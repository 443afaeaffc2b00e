//go:build linux

package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// What a user does and sees. Every action waits for its element.

// settled is true when a page is shown and nothing on it is loading.
const settled = `document.querySelector('main h1') && !document.querySelector('main .wait:not(.events .wait), main .list[aria-busy]')`

// login opens the dashboard of a node with an API token.
func (b *browser) login(n *node, token string) {
	b.t.Helper()
	b.run("log in", chromedp.Navigate("about:blank"), chromedp.Navigate("https://"+n.web+"/#token="+token))
	b.until("the dashboard", `document.querySelector('.who') && `+settled)
}

// goTo shows the page at "#/"+path, even if it is already shown, and waits until it has loaded.
func (b *browser) goTo(path string) {
	b.t.Helper()
	eval[bool](b, fmt.Sprintf(`new Promise(done => {
		addEventListener('hashchange', () => done(true), { once: true });
		const before = location.href;
		location.hash = %s;
		if (location.href === before) dispatchEvent(new HashChangeEvent('hashchange'));
	})`, js("#/"+path)))
	b.until("the page "+path, settled)
}

// reload loads the current address again, and waits for the page.
func (b *browser) reload() {
	b.t.Helper()
	b.run("reload", chromedp.Reload())
	b.until("the page", settled)
}

// language switches to "en" or "zh" with the button in the header, which reloads the page.
func (b *browser) language(tag string) {
	b.t.Helper()
	is := fmt.Sprintf(`document.documentElement.lang.startsWith(%q)`, tag)
	if !eval[bool](b, is) {
		b.press("#language")
		b.until("the language "+tag, is+` && `+settled)
	}
}

// says is an expression that is true if the text of one of the elements contains the words.
func says(selector, words string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%s)].some(e => (e.innerText ?? e.textContent).includes(%s))`, js(selector), js(words))
}

// see waits until one of the elements shows the words.
func (b *browser) see(selector, words string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%q in %s", words, selector), says(selector, words))
}

// gone waits until no element matches.
func (b *browser) gone(selector string) {
	b.t.Helper()
	b.until("the removal of "+selector, `!document.querySelector(`+js(selector)+`)`)
}

// texts returns the text of each element, once there is at least one.
func (b *browser) texts(selector string) []string {
	b.t.Helper()
	b.until(selector, `document.querySelector(`+js(selector)+`)`)
	return eval[[]string](b, `[...document.querySelectorAll(`+js(selector)+`)].map(e => (e.innerText ?? e.textContent).trim())`)
}

// text returns the text of the first element.
func (b *browser) text(selector string) string {
	b.t.Helper()
	return append(b.texts(selector), "")[0]
}

func rowsIn(selector string) string {
	return `[...document.querySelectorAll('tbody tr')].filter(r => r.closest(` + js(selector) + `))` +
		`.map(r => Object.fromEntries([...r.cells].filter(c => c.dataset.label).map(c => [c.dataset.label, c.innerText.trim()])))`
}

// rows returns the cells, by column name, of the table rows within the elements.
func (b *browser) rows(selector string) []map[string]string {
	b.t.Helper()
	return eval[[]map[string]string](b, rowsIn(selector))
}

// seeRow waits for a table row in which each of the named columns contains its text.
func (b *browser) seeRow(cells map[string]string) {
	b.t.Helper()
	b.until(fmt.Sprintf("the row %q", cells), rowsIn("body")+`.some(r => Object.entries(`+js(cells)+`).every(([k, v]) => r[k]?.includes(v)))`)
}

// clickFound is a function that clicks an element, unless it is missing or disabled.
const clickFound = `(e => e && !e.disabled && !e.hasAttribute('aria-disabled') && (e.click(), true))`

// press clicks the first element that matches.
func (b *browser) press(selector string) {
	b.t.Helper()
	b.until("a click on "+selector, clickFound+`(document.querySelector(`+js(selector)+`))`)
}

// topmost is the open dialog, or else the document.
const topmost = `([...document.querySelectorAll('dialog[open]')].at(-1) ?? document)`

// click clicks the button or link with this text or aria-label. A trailing ellipsis is optional.
// It looks only in the open dialog if there is one, and otherwise prefers the page to the navigation.
func (b *browser) click(label string) {
	b.t.Helper()
	b.until("a click on "+label, fmt.Sprintf(`%s(['main :is(button, a, summary)', 'button, a, summary'].flatMap(s => [...%s.querySelectorAll(s)])
		.find(e => e.checkVisibility() && [e.innerText, e.ariaLabel].some(s => s?.trim().replace(/…$/, '') === %s)))`,
		clickFound, topmost, js(strings.TrimSuffix(label, "…"))))
}

// fill sets the value of a control. A checkbox or radio button is checked by anything but "" and "false".
func (b *browser) fill(selector, value string) {
	b.t.Helper()
	b.until("the control "+selector, fmt.Sprintf(`((e, value) => {
		if (!e || e.options && ![...e.options].some(o => o.value === value)) return false;
		if (e.type === 'checkbox' || e.type === 'radio') e.checked = value !== '' && value !== 'false';
		else e.value = value;
		for (const type of ['input', 'change']) e.dispatchEvent(new Event(type, { bubbles: true }));
		return true;
	})(%s.querySelector(%[2]s) ?? document.querySelector(%[2]s), %s)`, topmost, js(selector), js(value)))
}

// submit fills in the controls of the open dialog by their names, and submits it.
func (b *browser) submit(values map[string]string) {
	b.t.Helper()
	b.until("a dialog", `document.querySelector('dialog[open] form:not([aria-busy])')`)
	for name, value := range values {
		b.fill("dialog[open] [name="+js(name)+"]", value)
	}
	b.until("the submit button", clickFound+`(`+topmost+`.querySelector('[type=submit]'))`)
}

// upload chooses a file in a file input.
func (b *browser) upload(selector, name, content string) {
	b.t.Helper()
	path := filepath.Join(b.t.TempDir(), name)
	setup.Must(b.t, os.WriteFile(path, []byte(content), 0o600))
	b.run("upload "+name, chromedp.SetUploadFiles(chromedp.CSS(selector), []string{path}))
}

// download returns the content of the file that f makes the browser save.
func (b *browser) download(f func()) string {
	b.t.Helper()
	dir := b.t.TempDir()
	_, err := chromedp.CallBrowser(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{
		Behavior: cdpbrowser.SetDownloadBehaviorBehaviorAllow, BrowserContextID: b.profile, DownloadPath: dir,
	})
	setup.Must(b.t, err)
	f()
	var content []byte
	await(b.t, "the download", func() bool {
		files, _ := os.ReadDir(dir)
		if len(files) != 1 || strings.HasPrefix(files[0].Name(), ".") || strings.HasSuffix(files[0].Name(), ".crdownload") {
			return false
		}
		content, _ = os.ReadFile(filepath.Join(dir, files[0].Name()))
		return len(content) > 0
	})
	return string(content)
}
