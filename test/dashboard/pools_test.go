//go:build linux

package dashboard

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// poolDiscardAtEnd discards what a pool sets aside when its sessions end, because that would raise an alarm in later tests.
func (c *cluster) poolDiscardAtEnd(name string) {
	admin := c.api(c.token("admin"))
	c.t.Cleanup(func() { // With up_to, it is no error if the pool has gone.
		admin.want(200, c.nodes[0], "POST", "shares/"+url.PathEscape(name)+"/discard", `{"up_to":1000000000}`)
	})
}

// poolJoin connects a worker that holds two messages at a time, and acknowledges none. Its session ends with the test.
func (c *cluster) poolJoin(client, filter string) *rawmqtt.Client {
	c.t.Helper()
	worker, err := rawmqtt.Dial(c.t.Context(), c.nodes[0].Clients, nil, 5)
	setup.Must(c.t, err)
	worker.Timeout = patience
	admin := c.api(c.token("admin"))
	c.poolDiscardAtEnd(strings.Split(filter, "/")[1])
	c.t.Cleanup(func() {
		_ = worker.Close()
		admin.want(200, c.nodes[0], "DELETE", "sessions/"+url.PathEscape(client), "")
	})
	properties := []rawmqtt.Property{rawmqtt.Int(rawmqtt.ReceiveMaximum, 2), rawmqtt.Int(rawmqtt.SessionExpiry, 3600)}
	_, err = worker.Connect(rawmqtt.Connect{Version: 5, ClientID: client, CleanStart: true, Properties: properties})
	setup.Must(c.t, err)
	_, err = worker.Subscribe(1, rawmqtt.Sub(filter, 1))
	setup.Must(c.t, err)
	return worker
}

func TestPools(t *testing.T) {
	c := shared(t)
	admin := c.api(c.token("admin"))
	t.Cleanup(func() { admin.want(200, c.nodes[0], "PUT", "shares/pl-billing", `{"strategy":"spread"}`) })
	c.poolJoin("pl-worker-1", "$share/pl-billing/pl/meters/#")
	c.poolJoin("pl-worker-2", "$share/pl-billing/pl/meters/#")
	setup.Must(t, c.poolJoin("pl-worker-3", "$share/pl-archive/pl/other/#").Close())
	for range 7 {
		c.managePublish("pl/meters/1", "x")
	}
	b := c.open(t)
	b.goTo("pools?q=pl-")
	b.seeRow(map[string]string{"Pool": "pl-archive", "Status": "All members offline", "Members online": "0 of 1", "Backlog": "0", "Oldest message": "–"})
	b.goTo("pools?q=pl-bill")
	b.manageColumn("Pool", "pl-billing")
	b.seeRow(map[string]string{"Topic filters": "$share/pl-billing/pl/meters/#", "Strategy": "Spread", "Members online": "2 of 2", "Backlog": "7"})
	b.until("the oldest message", `document.querySelector('tbody time')`)

	b.click("pl-billing")
	b.manageTiles(map[string]string{"members": "2 of 2", "waiting": "3", "held": "4"})
	b.manageColumn("Unacknowledged", "2", "2")
	links := eval[[]string](b, `[...document.querySelectorAll('tbody a')].map(a => a.hash)`)
	if !slices.Equal(links, []string{"#/devices/pl-worker-1", "#/devices/pl-worker-2"}) {
		t.Errorf("the members link to %q", links)
	}

	b.manageOpen("Change strategy")
	admin.want(200, c.nodes[0], "PUT", "shares/pl-billing", `{"strategy":"topic"}`)
	b.submit(map[string]string{"strategy": "first"})
	b.manageRefused(manageConflict)
	b.see(".pairs", "By topic")
	b.manageOpen("Change strategy")
	b.submit(map[string]string{"strategy": "first"})
	b.manageColumn("Status", "Active", "Standby")
	if got := admin.want(200, c.nodes[0], "GET", "shares/pl-billing", "")["strategy"]; got != "first" {
		t.Errorf("the strategy is %v", got)
	}

	operator := c.openAs(t, "operator")
	for _, path := range []string{"pools?q=pl-", "pool?name=pl-billing"} {
		operator.goTo(path)
		operator.see("tbody", "pl-billing")
		if eval[bool](operator, says("main", "Change strategy")) {
			t.Errorf("an operator is offered a change on the page %s", path)
		}
	}
}

// poolFail has a worker crash twice on a job. That then waits for another attempt, because the worker stays offline.
func (c *cluster) poolFail(client, filter, topic, job string) {
	c.t.Helper()
	const unspecifiedError = 0x80 // A normal DISCONNECT is no failure.
	worker := c.poolJoin(client, filter)
	c.managePublish(topic, job)
	for attempt := range 2 {
		var err error
		if attempt > 0 {
			worker, err = rawmqtt.Dial(c.t.Context(), c.nodes[0].Clients, nil, 5)
			setup.Must(c.t, err)
			_, err = worker.Connect(rawmqtt.Connect{Version: 5, ClientID: client, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 3600)}})
			setup.Must(c.t, err)
		}
		worker.Timeout = patience
		_, err = worker.Await(rawmqtt.PUBLISH, 0)
		setup.Must(c.t, errors.Join(err, worker.Send(rawmqtt.DisconnectPacket(5, unspecifiedError))))
		_, err = worker.AwaitClose(patience)
		setup.Must(c.t, errors.Join(err, worker.Close()))
	}
}

func TestPoolRejectedMessages(t *testing.T) {
	c := shared(t)
	c.poolFail("plr-worker-1", "$share/plr/plr/a", "plr/a", "first "+markup)
	c.poolFail("plr-worker-2", "$share/plr/plr/b", "plr/b", "second")
	b := c.openAs(t, "operator")
	b.goTo("pool?name=plr")
	b.see("main", "first "+markup)
	b.see("main", "Failed attempts: 2, the last by plr-worker-2")
	b.press(`button[aria-label^="Discard"][aria-label*="plr/a"]`)
	b.submit(nil)
	b.manageTiles(map[string]string{"waiting": "1"})
	b.click("Retry all")
	b.see("main", "No messages were rejected")
	if g := c.api(c.token("admin")).want(200, c.nodes[0], "GET", "shares/plr", ""); g["waiting"] != 1.0 || g["retrying"] != 0.0 {
		t.Errorf("after one discard and one retry: %v", g)
	}

	viewer := c.openAs(t, "viewer")
	viewer.goTo("pool?name=plr")
	viewer.see("tbody", "plr-worker-1")
	if eval[bool](viewer, says("main", "Rejected messages")) {
		t.Error("a viewer is shown the list, which has payloads")
	}
}

func TestPoolRetryNamesTheFilterWithoutMembers(t *testing.T) {
	c := shared(t)
	c.poolJoin("ple-stays", "$share/ple/ple/a")
	goes := c.poolJoin("ple-goes", "$share/ple/ple/b")
	c.managePublish("ple/b", "left behind")
	setup.Must(t, goes.Close())
	// A clean start ends the subscription, and leaves a session for the cleanup to end.
	again, err := rawmqtt.Dial(t.Context(), c.nodes[0].Clients, nil, 5)
	setup.Must(t, err)
	_, err = again.Connect(rawmqtt.Connect{Version: 5, ClientID: "ple-goes", CleanStart: true, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, 3600)}})
	setup.Must(t, errors.Join(err, again.Close()))
	b := c.openAs(t, "operator")
	b.goTo("pool?name=ple")
	b.see("main", "The last member left before it was done")
	b.see("main", "Retry all")
	b.click("Retry all")
	b.see("body", "Still rejected: 1. A topic filter has no members")
}

func poolFailureSeed(c *cluster) {
	c.poolFail("plf-"+markup, "$share/plf/plf/#", "plf/meters/1", markup)
}

func poolSeed(c *cluster) {
	c.poolJoin("plp-worker-1", "$share/plp-"+markup+"/plp/meters/#")
	c.poolJoin("plp-"+markup, "$share/plp-"+markup+"/plp/meters/#")
	setup.Must(c.t, c.poolJoin("plp-archiver", "$share/plp-archive/plp/#").Close())
	for range 6 {
		c.managePublish("plp/meters/1", "x")
	}
}

var _ = register(
	view{name: "pools", path: "pools?q=plp-", seed: poolSeed, showsMarkup: true},
	view{name: "pool", path: "pool?name=" + url.QueryEscape("plp-"+markup), seed: poolSeed, showsMarkup: true},
	view{name: "pool-rejected", path: "pool?name=plf", seed: poolFailureSeed, showsMarkup: true},
	view{name: "pool-strategy", path: "pools?q=plp-%3C", seed: poolSeed, showsMarkup: true, open: func(b *browser) {
		b.press("td.actions button")
		b.until("the dialog", `document.querySelector('dialog[open]')`)
	}},
)
