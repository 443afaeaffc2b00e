//go:build linux

package dashboard

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

const openMenu = `.menu:popover-open`

// openMenuOf opens the menu of a row, whose items can then be clicked.
func (b *browser) openMenuOf(name string) {
	b.t.Helper()
	b.gone("dialog")
	b.click("Actions for " + name)
}

// key presses a key, and waits until the element with this label has the focus.
func (b *browser) key(key, focused string) {
	b.t.Helper()
	b.run("a key", chromedp.KeyEvent(key))
	b.until("the focus on "+focused, `document.activeElement.ariaLabel === `+js(focused))
}

func TestDeviceMenuAndLocation(t *testing.T) {
	const location, button = "3号楼走廊, building 3, corridor, behind the fire door", "Actions for env-5"
	c := startNodes(t, 1)
	c.alarmsLose("env", "env", "env-1", "env-2")
	c.cli(c.nodes[0], "user", "describe", "env", location)
	c.cli(c.nodes[0], "user", "add", "spare", "--no-password")
	c.cli(c.nodes[0], "user", "describe", "spare", location)
	c.cli(c.nodes[0], "setting", "set", "alarms.offline_thresholds", "env=1s")
	c.alarmsLogin("env", "env-5")
	b := c.open(t)

	b.goTo("devices")
	b.run("focus", chromedp.Focus(chromedp.CSS(`button[aria-label="`+button+`"]`)))
	b.key(kb.Enter, "Disconnect env-5")
	b.key(kb.ArrowDown, "Ban env-5")
	b.key(kb.ArrowDown, "Disconnect env-5")
	b.key(kb.End, "Ban env-5")
	b.checkAccessible("an open menu")
	b.shot("devices-menu")
	b.key(kb.Escape, button)
	b.gone(openMenu + ", .menu-button[aria-expanded=true]")
	b.key(kb.ArrowUp, "Ban env-5")
	b.run("tab", chromedp.KeyEvent(kb.Tab))
	b.gone(openMenu)

	// A refresh has begun when the menu opens, and its response has a new first row.
	eval[bool](b, `(original => {
		window.fetch = (url, options) => {
			if (!String(url).includes('/devices?')) return original(url, options);
			window.fetch = original;
			return new Promise(release => { window.release = release; }).then(() => original(url, options)).finally(() => { window.answered = true; });
		};
		return true;
	})(fetch.bind(window))`)
	b.until("a refresh", `window.release`)
	b.openMenuOf("env-5")
	setup.Must(t, c.alarmsLogin("env", "env-0").Close())
	eval[bool](b, `release(), true`)
	b.until("the response", `window.answered`)
	eval[bool](b, `new Promise(done => setTimeout(done, 500, true))`)
	b.see(openMenu, "Disconnect")
	b.run("enter", chromedp.KeyEvent(kb.Enter))
	b.see("dialog h2", "Disconnect env-5")
	b.key(kb.Escape, button)
	b.seeRow(map[string]string{"Client ID": "env-0"})
	b.until("the focus after the refresh", `document.activeElement.ariaLabel === `+js(button))

	for _, language := range []string{"en", "zh"} {
		b.language(language)
		b.phone(true)
		for _, state := range []string{"online", "offline", "overdue", "never_connected", ""} {
			b.goTo("devices?state=" + state)
			b.until("the location in the list "+state, fmt.Sprintf(`[...document.querySelectorAll('tbody tr:not(.open) .description')]
				.some(e => e.checkVisibility() && e.innerText === %s && e.scrollHeight <= e.clientHeight + 1)`, js(location)))
			b.checkFits("the list " + state)
			b.shot("devices-location-" + state + "-" + language)
		}
		b.press("tbody tr:last-child .unfold button")
		eval[bool](b, `document.querySelector('tr.open .menu-button').scrollIntoView({ block: 'end' }), true`)
		b.press("tr.open .menu-button")
		b.until("the whole menu", `(items => items.length === 2 && items.every(e => {
			const box = e.getBoundingClientRect();
			return [box.left + 8, box.right - 8].every(x => document.elementFromPoint(x, box.top + box.height / 2) === e);
		}))([...document.querySelectorAll('`+openMenu+` button')])`)
		b.shot("devices-menu-phone-" + language)
	}
}
