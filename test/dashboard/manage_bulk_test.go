//go:build linux

package dashboard

import (
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/chromedp/chromedp"
)

// manageOpenBulk chooses an action for the selected rows, and waits for its dialog.
func (b *browser) manageOpenBulk(label string) {
	b.t.Helper()
	b.gone("dialog")
	b.until("a click on "+label, clickFound+`([...document.querySelectorAll('.bulk:not([hidden]) button')].find(e => e.innerText === `+js(label)+`))`)
	b.until("the dialog of "+label, `document.querySelector('dialog[open]')`)
}

func manageBulk(c *cluster, b *browser) {
	admin, n := c.api(c.token("admin")), c.nodes[0]
	for i := range 4 {
		admin.want(200, n, "PUT", fmt.Sprint("users/mgb-", i+1), `{"roles":["mgb-old"]}`)
	}
	b.goTo("admin/users?q=mgb-")
	b.press("thead .pick input")
	b.run("deselect with the keyboard", chromedp.Focus(chromedp.CSS(`[aria-label="Select mgb-4"]`)), chromedp.KeyEvent(" "))
	b.see(".bulk", "3 selected")
	b.manageOpenBulk("Disable")
	b.see("dialog h2", "Disable 3 users")
	admin.want(200, c.nodes[1], "DELETE", "users/mgb-2", "")
	b.submit(nil)
	b.see("dialog h2", "Disable: 2 of 3 done")
	if failures := b.texts(".bulk-failures li"); len(failures) != 1 || !strings.HasPrefix(failures[0], "mgb-2\n") {
		b.t.Errorf("the failures are %q", failures)
	}
	b.shot("admin-bulk-failure")
	b.checkAccessible("the result of a bulk action")
	b.click("Close")
	b.manageColumn("Status", "Disabled", "Disabled", "Enabled")
	b.see(".bulk", "1 selected")
	b.click("Clear selection")

	// Each step waits for the message, which is shown only after every user was changed.
	act := func(label, message string, inDialog func()) {
		b.t.Helper()
		b.press("thead .pick input")
		b.manageOpenBulk(label)
		inDialog()
		b.submit(nil)
		b.see(".toast", message)
	}
	act("Add a role", "3 users have the role now", func() { b.manageNewRoles("mgb-new") })
	act("Remove a role", "3 users are without the role now", func() { b.fill("dialog [name=role]", "mgb-old") })
	act("Enable", "3 users are enabled", func() {})
	for _, user := range []string{"mgb-1", "mgb-3", "mgb-4"} {
		if u := admin.want(200, n, "GET", "users/"+user, ""); fmt.Sprint(u["roles"], u["disabled"]) != "[mgb-new] false" {
			b.t.Errorf("the user is %v", u)
		}
	}
	act("Delete", "3 users were deleted", func() {})
	b.see(".empty", "Nothing matches")

	for _, client := range []string{"mgb-a", "mgb-b"} {
		admin.want(200, n, "PUT", "bans/client/"+client, "{}")
	}
	b.goTo("admin/bans?q=mgb-")
	b.press(`[aria-label="Select mgb-b"]`)
	admin.want(200, n, "PUT", "bans/client/mgb-c", "{}")
	b.click("Name or address") // which loads the rows again
	b.manageColumn("Name or address", "mgb-a", "mgb-b", "mgb-c")
	b.press(`[aria-label="Select mgb-c"]`)
	b.manageOpenBulk("Lift")
	b.submit(nil)
	b.see(".toast", "2 bans were lifted")
	b.manageColumn("Name or address", "mgb-a")
	c.connect("mgb-b", true)
}

// manageHoldRequests delays the page's requests until it calls releaseRequests.
const manageHoldRequests = `(real => {
	const { promise, resolve } = Promise.withResolvers();
	window.fetch = (...args) => promise.then(() => real(...args));
	window.releaseRequests = () => { window.fetch = real; resolve(); return true; };
	return true;
})(window.fetch.bind(window))`

// manageRenewAll renews more certificates than a page has.
func manageRenewAll(s manageSite, b *browser) {
	const due = 60
	admin, now := s.api(s.token("admin")), time.Now().In(manageZone)
	lifetime := time.Until(time.Date(now.Year(), now.Month()+1, 15, 12, 0, 0, 0, manageZone))
	for i := range due {
		admin.want(200, s.n, "POST", "cert/issue", fmt.Sprintf(`{"name":"pump-%d","lifetime_ns":%d}`, i+1, lifetime))
	}
	s.cli(s.n, "user", "add", "pump-60", "--no-password")
	b.goTo("admin/certificates?due=next_month")
	b.press("thead .pick input")
	b.see(".bulk", "50 selected")
	b.click("Select all 60 that match")
	b.see(".bulk", "60 selected")

	// A stop must not lose the keys of the requests that were already sent.
	b.manageOpenBulk("Renew")
	eval[bool](b, manageHoldRequests)
	b.submit(nil)
	b.click("Stop")
	first := manageUnzip(b.t, b.download(func() { eval[bool](b, `releaseRequests()`) }))
	b.see("dialog h2", "Renew: 4 of 60 done")
	b.see("dialog", "56 rows were not tried and are still selected")
	b.click("Close")
	b.manageOpenBulk("Renew")
	files := manageUnzip(b.t, b.download(func() { b.submit(nil) }))
	maps.Copy(files, first)
	b.see("dialog h2", "Renew: 56 of 56 done")
	b.shot("admin-renewed")
	b.click("Close")
	b.see(".empty", "Nothing matches")
	if len(files) != 2*due+1 || !s.acceptsCert(files, "pump-60") {
		b.t.Errorf("the archive has %d files, or its certificate is refused", len(files))
	}

	b.goTo("admin/certificates?q=pump-60")
	b.press("thead .pick input")
	b.manageOpenBulk("Revoke")
	b.submit(nil)
	b.see(".toast", "2 certificates were revoked")
	if s.acceptsCert(files, "pump-60") {
		b.t.Error("a revoked certificate is accepted")
	}

	// A colleague removes the user while the dialog is open.
	s.cli(s.n, "user", "add", "pump-59", "--no-password")
	b.goTo("admin/certificates?q=pump-59")
	b.see("tbody", "pump-59")
	b.press("thead .pick input")
	b.manageOpenBulk("Renew")
	s.cli(s.n, "user", "rm", "pump-59")
	b.submit(nil)
	b.see("dialog h2", "Renew: 0 of 2 done")
	b.see("dialog", "has been revoked in the meantime")
	b.click("Close")
}
