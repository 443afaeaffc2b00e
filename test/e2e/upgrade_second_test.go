//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// upgradePostgres has a connector write each message once through the upgrade. Afterwards its table takes the mapped
// rows of a second connector.
func upgradePostgres(t *testing.T, u *rollingUpgrade) {
	const each = 2000
	d := startPostgres(t, u.Cluster)
	u.setConnector("rows", "from: [rows/#]\n%s  columns: {n: payload.n integer}", d.section(d.address, "messages"))
	publish := func(n *Node, round int) {
		speaker(t, n.Plain).pubMany(round*each, (round+1)*each, func(i int) (string, string) {
			return "rows/a", fmt.Sprintf(`{"n":%d,"v":[1,"2,5"]}`, i)
		})
	}
	for i := range u.Nodes {
		u.await(aboutToStop, i)
		publish(u.Nodes[(i+1)%3], i)
	}
	u.await(nodeUpgraded, 2)
	d.psql("ALTER TABLE messages ADD v real")
	u.setConnector("values", "from: [rows/#]\nmap: {each: payload.v, fields: {v: item}}\n%s", d.section(d.address, "messages"))
	publish(u.Nodes[0], 3)
	u.drained("rows")
	u.drained("values")
	d.wants("SELECT count(n), count(DISTINCT n), count(v), sum(v) FROM messages", fmt.Sprintf("%d|%[1]d|%d|%d", 4*each, 2*each, 7*each/2))
}

// upgradeConnectorQueue checks that what the release has queued and rejected is delivered, and that the new commands
// wait until every node knows them.
func upgradeConnectorQueue(t *testing.T, u *rollingUpgrade) {
	h, n := startQueueHook(t), u.Nodes[0]
	u.setConnector("hook", "from: [hook/+]\nwebhook: {url: '%s'}", h.url)
	p := speaker(t, n.Plain)
	for _, payload := range []string{"bad", "poison", "old"} {
		p.Pub("hook/x", 1, false, payload)
	}
	u.awaitConnector("hook", func(s connectorState) bool { return s.Refused == 1 })
	widen := []string{"connector", "set", u.file("wider.yaml", fmt.Sprintf("name: hook\nfrom: [hook/#]\nwebhook: {url: '%s'}", h.url))}
	paced := u.file("rate.yaml", fmt.Sprintf("name: paced\nfrom: [a]\nwebhook: {url: '%s', rate: 1/s}", h.url))

	u.await(nodeUpgraded, 0)
	n.refusesCLI([]string{"connector", "pause", "hook"}, "upgrade every node first")
	n.refusesCLI([]string{"connector", "refused", "hook", "--retry"}, "upgrade every node first")
	n.refusesCLI(widen, "--force")
	n.refusesCLI([]string{"connector", "set", paced}, "feature level 20")

	u.await(nodeUpgraded, 2)
	speaker(t, n.Plain).Pub("hook/x", 1, false, "new")
	u.wantQueueCounts("hook", queueCounts{Waiting: 3, Rejected: 1})
	n.refusesCLI(widen, "--force")
	h.cured.Store(true)
	n.CLI("connector", "pause", "hook")
	n.CLI("connector", "refused", "hook", "--retry")
	n.CLI("connector", "resume", "hook")
	u.wantQueueCounts("hook", queueCounts{Delivered: 2})
	h.wants(t, "poison", "old", "new", "bad")
	n.CLI(widen...)
}

// upgradeIntegrations checks that nodes which refuse such messages from their own clients store and deliver those that
// an upgraded node has accepted.
func upgradeIntegrations(t *testing.T, u *rollingUpgrade) {
	old := u.Nodes[1]
	old.CLI("acl", "set", "user:"+user, "allow both $aws/#")
	upgraded := u.await(nodeUpgraded, 0)
	// This comes first, because a released node looks up topics slowly once the image is next to them on disk.
	homeAssistant(persistent("ha", 3600), 1)(t, old.Connect, upgraded.Connect)
	firmwareUpdate(t, upgraded.Connect, old.Connect)
	watch := old.Connect(clean("watch"))
	watch.Sub(rawmqtt.Sub("$aws/#", 1))
	for qos := range byte(2) {
		upgraded.Connect(clean("pump")).Pub("$aws/x", qos, false, "x")
		watch.Messages(1, patience)
	}
	upgraded.refusesCLI([]string{"acl", "set", "*", "allow both $+/#"}, "a rule with $+")
	upgraded.CLI("verify")
}

// upgradeBans expects no automatic ban, because a released node would disconnect the clients at a banned address.
func upgradeBans(t *testing.T, u *rollingUpgrade) {
	u.addUser("app", sitePassword)
	upgraded := u.await(nodeUpgraded, 0)
	d := siteDevice{"127.25.1.1", "working", "app", sitePassword}
	working := d.enters(t, u.Nodes[1].Plain, 1)
	plainToTLS(t, d.address, upgraded.TLS)
	for i := range 50 {
		siteDevice{"127.25.1.2", fmt.Sprint("stale", i), "app", "old"}.isRefused(t, upgraded.Plain, 1)
	}
	siteDevice{"127.25.1.2", "good", "app", sitePassword}.enters(t, upgraded.Plain, 1)
	if out := upgraded.CLI("ban", "list"); strings.Contains(out, d.address) || working.Ping() != nil {
		t.Errorf("the site is banned or disconnected:\n%s", out)
	}
}
