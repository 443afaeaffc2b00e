//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// upgradePostgres has a connector write each message once through the upgrade. Afterwards its table takes the mapped
// rows of a second connector.
func upgradePostgres(t *testing.T, u *rollingUpgrade) {
	const each = 2000
	d := startPostgres(t, u.Cluster)
	u.SetConnector("rows", "from: [rows/#]\n%s  columns: {n: payload.n integer}", d.section(d.address, "messages"))
	publish := func(n *harness.Node, round int) {
		harness.ConnectPublisher(t, n.Plain).PubMany(round*each, (round+1)*each, func(i int) (string, string) {
			return "rows/a", fmt.Sprintf(`{"n":%d,"v":[1,"2,5"]}`, i)
		})
	}
	for i := range u.Nodes {
		u.await(aboutToStop, i)
		publish(u.Nodes[(i+1)%3], i)
	}
	u.await(nodeUpgraded, 2)
	d.psql("ALTER TABLE messages ADD v real")
	u.SetConnector("values", "from: [rows/#]\nmap: {each: payload.v, fields: {v: item}}\n%s", d.section(d.address, "messages"))
	publish(u.Nodes[0], 3)
	u.AwaitDrained("rows")
	u.AwaitDrained("values")
	d.wants("SELECT count(n), count(DISTINCT n), count(v), sum(v) FROM messages", fmt.Sprintf("%d|%[1]d|%d|%d", 4*each, 2*each, 7*each/2))
}

// upgradeConnectorQueue checks that what the release has queued and rejected is delivered, and that the new commands
// wait until every node knows them.
func upgradeConnectorQueue(t *testing.T, u *rollingUpgrade) {
	h, n := harness.StartQueueHook(t), u.Nodes[0]
	u.SetConnector("hook", "from: [hook/+]\nwebhook: {url: '%s'}", h.URL)
	p := harness.ConnectPublisher(t, n.Plain)
	for _, payload := range []string{"bad", "poison", "old"} {
		p.Pub("hook/x", 1, false, payload)
	}
	u.AwaitConnector("hook", func(s harness.ConnectorState) bool { return s.Refused == 1 })
	widen := []string{"connector", "set", u.File("wider.yaml", fmt.Sprintf("name: hook\nfrom: [hook/#]\nwebhook: {url: '%s'}", h.URL))}
	paced := u.File("rate.yaml", fmt.Sprintf("name: paced\nfrom: [a]\nwebhook: {url: '%s', rate: 1/s}", h.URL))

	u.await(nodeUpgraded, 0)
	n.RefusesCLI([]string{"connector", "pause", "hook"}, "upgrade every node first")
	n.RefusesCLI([]string{"connector", "refused", "hook", "--retry"}, "upgrade every node first")
	n.RefusesCLI(widen, "--force")
	n.RefusesCLI([]string{"connector", "set", paced}, "feature level 20")

	u.await(nodeUpgraded, 2)
	harness.ConnectPublisher(t, n.Plain).Pub("hook/x", 1, false, "new")
	u.WantQueueCounts("hook", harness.QueueCounts{Waiting: 3, Rejected: 1})
	n.RefusesCLI(widen, "--force")
	h.Cured.Store(true)
	n.CLI("connector", "pause", "hook")
	n.CLI("connector", "refused", "hook", "--retry")
	n.CLI("connector", "resume", "hook")
	u.WantQueueCounts("hook", harness.QueueCounts{Delivered: 2})
	h.Wants(t, "poison", "old", "new", "bad")
	n.CLI(widen...)
}

// upgradeIntegrations checks that nodes which refuse such messages from their own clients store and deliver those that
// an upgraded node has accepted.
func upgradeIntegrations(t *testing.T, u *rollingUpgrade) {
	old := u.Nodes[1]
	old.CLI("acl", "set", "user:"+harness.User, "allow both $aws/#")
	upgraded := u.await(nodeUpgraded, 0)
	// This comes first, because a released node looks up topics slowly once the image is next to them on disk.
	homeAssistant(harness.Persistent("ha", 3600), 1)(t, old.Connect, upgraded.Connect)
	firmwareUpdate(t, upgraded.Connect, old.Connect)
	watch := old.Connect(harness.Clean("watch"))
	watch.Sub(rawmqtt.Sub("$aws/#", 1))
	for qos := range byte(2) {
		upgraded.Connect(harness.Clean("pump")).Pub("$aws/x", qos, false, "x")
		watch.Messages(1, harness.Patience)
	}
	upgraded.RefusesCLI([]string{"acl", "set", "*", "allow both $+/#"}, "a rule with $+")
	upgraded.CLI("verify")
}

// upgradeBans expects no automatic ban, because a released node would disconnect the clients at a banned address.
func upgradeBans(t *testing.T, u *rollingUpgrade) {
	u.AddUser("app", harness.SitePassword)
	upgraded := u.await(nodeUpgraded, 0)
	d := harness.SiteDevice{Address: "127.25.1.1", ID: "working", User: "app", Password: harness.SitePassword}
	working := d.Enters(t, u.Nodes[1].Plain, 1)
	plainToTLS(t, d.Address, upgraded.TLS)
	for i := range 50 {
		harness.SiteDevice{Address: "127.25.1.2", ID: fmt.Sprint("stale", i), User: "app", Password: "old"}.IsRefused(t, upgraded.Plain, 1)
	}
	harness.SiteDevice{Address: "127.25.1.2", ID: "good", User: "app", Password: harness.SitePassword}.Enters(t, upgraded.Plain, 1)
	if out := upgraded.CLI("ban", "list"); strings.Contains(out, d.Address) || working.Ping() != nil {
		t.Errorf("the site is banned or disconnected:\n%s", out)
	}
}
