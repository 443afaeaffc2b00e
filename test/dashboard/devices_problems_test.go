//go:build linux

package dashboard

import "testing"

var _ = register(
	view{name: "problems-cause", path: "problems?reason=publish_denied", seed: seedGauge, ready: says("tbody", "gauge-1"), showsMarkup: true},
)

func TestProblemsLeadToTheirPages(t *testing.T) {
	c := shared(t)
	seedGauge(c)
	if _, err := loginDevice(c.nodes[0], "gauge-forgetful", "gauge", "", true); err == nil {
		t.Error("an empty password was accepted")
	}
	b := c.openAs(t, "viewer")
	b.goTo("problems?reason=no_password&q=gauge")
	b.see(".banner", "Only this cause is listed: No password")
	b.see(".total", "1 problem")
	b.seeRow(map[string]string{"Problem": "No password", "Client ID": "gauge-forgetful", "User": "gauge"})
	b.click("Open the user")
	b.see("h1", "Users")
	b.seeRow(map[string]string{"User": "gauge"})

	b.goTo("problems?reason=publish_denied&q=gauge-1")
	b.seeRow(map[string]string{"Problem": "Not authorised to publish", "What to do": "Topic: gauges/secret/" + markup})
	b.click("Check its access")
	b.see(".answer", "Denied")
	b.see(".answer", "gauges/secret/#")

	b.goTo("problems?reason=syslog")
	b.see(".empty", "No node has a problem with this cause")
	b.click("Show all problems")
	b.seeRow(map[string]string{"Problem": "No password"})
	if eval[bool](b, says("tbody", "mqcluster ")) {
		t.Error("a problem advises a command")
	}

	// Most causes are hard to provoke, so their links are made from the table.
	for _, fault := range eval[[]string](b, `Promise.all(['remedies', 'problemlinks'].map(file => import('/devices/' + file + '.js')))
		.then(([{ remedies, handshakes }, { problemLinks }]) => [...Object.entries(remedies), ...Object.entries(handshakes)]
			.filter(([, r]) => !r.pages.length || !problemLinks({ client: 'c', user: 'u', address: '192.0.2.1' }, r.pages).every(a => a?.hash))
			.map(([reason]) => reason))`) {
		t.Errorf("%s lacks a link", fault)
	}
}
