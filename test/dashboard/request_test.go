//go:build linux

package dashboard

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

var _ = register(view{name: "device-request", path: devicePath(markup, "problems"), showsMarkup: true, open: func(b *browser) {
	b.press("[data-action=request]")
	b.until("the dialog", `document.querySelector('dialog[open]')`)
}})

func TestRequestToADevice(t *testing.T) {
	c := shared(t)
	gate := c.connect("request-gate", false)
	setup.Must(t, gate.subscribe("request/cmd"))
	b := c.openAs(t, "operator")
	b.goTo(devicePath("request-gate", "subscriptions"))
	b.see("tbody", "request/cmd")
	b.press("[data-action=request]")
	b.submit(map[string]string{"payload": `{"id":1}`, "reply_topic": "request/reply", "wait": "1"})
	b.see("dialog", "No reply came in time")
	b.see("dialog", "Passed to 1 connected subscriber")

	b.submit(map[string]string{"wait": "30"})
	await(t, "the reply", func() bool {
		setup.Must(t, gate.publish("request/reply", `{"id":1,"gate":"open"}`, false))
		return eval[bool](b, `document.querySelector('dialog pre') !== null`)
	})
	b.see("dialog", "request-gate replied")
	b.see("dialog pre", `"gate":"open"`)
}
