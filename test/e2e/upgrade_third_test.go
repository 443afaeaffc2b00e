//go:build linux

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

const unitsFile = `
settings: {queue.max_age: 7d, queue.max_bytes: 1GB, devices.max_age: 7d, devices.max_bytes: 1MiB}
users:
  a: {limits: {byte_rate: 1MiB, packet_size: 64KiB}}
connectors:
  unused: {from: [unused/#], queue: {max_bytes: 2GB}, webhook: {url: "http://%s", timeout: 0d5s}}
`

// upgradeUnits uses days and sizes in every section of a file. A released node must read what is stored.
func upgradeUnits(t *testing.T, u *rollingUpgrade) {
	n, old := u.await(nodeUpgraded, 0), u.Nodes[1]
	file := u.File("units.yaml", fmt.Sprintf(unitsFile, harness.FreeAddress(t)))
	harness.Says(t, n.CLI("apply", "-f", file, "--timeout", "1d"), "6 added")
	harness.Says(t, n.CLI("apply", "-f", file), "no changes")
	n.CLI("user", "limits", "a", "--byte-rate", "1MiB", "--packet-size", "64KiB")
	n.CLI("setting", "set", "queue.max_age", "1w")
	for ifValue, want := range map[string]int{"7d": http.StatusOK, "168h": http.StatusOK, "6d": http.StatusConflict} {
		if status := setMaxAgeIf(n, ifValue); status != want {
			t.Errorf("if_value %s: status %d, want %d", ifValue, status, want)
		}
	}
	harness.Says(t, n.CLI("apply", "-f", file), "no changes")

	exported := old.CLI("export")
	harness.Says(t, exported, "queue.max_age: 168h", "queue.max_bytes: 1000000000", `devices.max_age: "7d"`,
		"byte_rate: 1048576", "packet_size: 65536", `max_bytes: "2000000000"`, "timeout: 5s")
	for _, text := range []string{exported, n.CLI("export")} {
		for _, node := range []*harness.Node{n, old} {
			out, err := node.TryCLI(text, "apply", "-f", "-")
			u.Must(err)
			harness.Says(t, out, "no changes")
		}
	}
	n.CLI("verify")

	_, err := n.TryCLI("settings: {queue.max_age: 999ms}\nusers: {a: {limits: {packet_size: 17MiB}}}", "apply", "-f", "-")
	harness.Says(t, fmt.Sprint(err), "at least 1s", "out of range")
}

// setMaxAgeIf returns the status of a conditional change, which no command can make.
func setMaxAgeIf(n *harness.Node, ifValue string) int {
	n.T.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.Path("admin.sock"))
	}
	client := http.Client{Timeout: harness.Patience, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	body := fmt.Sprintf(`{"key": "queue.max_age", "value": "7d", "if_value": %q}`, ifValue)
	response, err := client.Post("http://127.0.0.1/v1/setting/set", "application/json", strings.NewReader(body))
	setup.Must(n.T, err)
	defer response.Body.Close()
	return response.StatusCode
}

// upgradePools has one group with all its workers offline. The other has a worker that stays connected, with far more
// jobs than its window, until share groups have windows.
func upgradePools(t *testing.T, u *rollingUpgrade) {
	connect := func(i int, o rawmqtt.Connect) *harness.Client { return u.Nodes[i].Connect(o) }
	offline := &harness.Pool{T: t, Name: "offline", Version: 5, QoS: 1, Persistent: true, Connect: connect, Done: map[string]int{}}
	busy := &harness.Pool{T: t, Name: "busy", Version: 5, QoS: 2, Persistent: true, Connect: connect, Done: map[string]int{}}
	offline.LeaveSessions(2)
	busy.LeaveSessions(2)
	var stays *harness.Client
	for i := range u.Nodes {
		offline.Publish(10)
		busy.Publish(10)
		n := u.await(nodeUpgraded, i)
		if i == 0 {
			stays = busy.Worker(0, 1)
		}
		busy.Step(stays)
		n.CLI("verify")
	}
	// A connection from before the upgrade has the default window until its next progress report is applied.
	var group api.ShareGroup
	harness.Await(t, harness.Patience, func() bool {
		u.Nodes[0].DecodeCLI(&group, "share", "show", "pool")
		return slices.ContainsFunc(group.Filters, func(f api.ShareFilter) bool {
			return slices.ContainsFunc(f.Members, func(m api.ShareMember) bool { return m.Client == "busy-0" && m.Window == 1 })
		})
	}, func() string { return fmt.Sprintf("the worker's window is not 1: %+v", group) })
	offline.Publish(10)
	busy.Publish(10)
	// The new jobs have waited in the group's backlog, so the worker that returns can do all of them.
	returned := busy.Worker(1, 1)
	for range 10 {
		busy.Step(returned)
	}
	busy.Drain(stays, returned)
	offline.Drain(offline.Worker(0, 1), offline.Worker(1, 1))
}

// upgradeGeneratedPasswords expects the slow hash until the last node can verify the fast one.
func upgradeGeneratedPasswords(_ *testing.T, u *rollingUpgrade) {
	first, last := u.Nodes[0], u.Nodes[2]
	released := first.GenerateUser("released")
	first.Program = harness.Program // This is the new command with an old node.
	early := first.GenerateUser("early")
	first.Program = last.Program
	last.LogsIn("early", early, 1)
	u.await(nodeUpgraded, 1)
	last.LogsIn("mixed", first.GenerateUser("mixed"), 1)
	u.await(nodeUpgraded, 2)
	last.LogsIn("released", released, 1)
	last.LogsIn("upgraded", first.GenerateUser("upgraded"), 0)
}

// upgradeSparkplug checks that a released connector goes on writing to its table, and that what older nodes would
// misread is refused until the last of them is upgraded.
func upgradeSparkplug(t *testing.T, u *rollingUpgrade) {
	d, first := startPostgres(t, u.Cluster), u.Nodes[0]
	u.SetConnector("spb", "from: [spBv1.0/#]\nmap: {sparkplug: true}\n%s", d.section(d.address, "metrics"))
	publish := func(value float64) {
		first.Connect(harness.Clean("edge")).Pub("spBv1.0/g/NDATA/n", 1, false, string(sp.Payload(1766822400000,
			sp.Metric(sp.Name("bad"), sp.Double(value), sp.Quality(0)), sp.Metric(sp.Name("brief"), sp.Double(value), sp.Transient()))))
		u.AwaitDrained("spb")
	}
	publish(1)

	u.await(nodeUpgraded, 0)
	tagged := u.File("tagged.yaml", "name: x\nfrom: [spBv1.0/#]\nmap: {sparkplug: true}\n"+
		"webhook: {url: 'http://"+harness.FreeAddress(t)+"', format: influx, influx: {tags: [metric, quality]}}")
	first.RefusesCLI([]string{"setting", "set", "sparkplug.aware", "on"}, "sparkplug.aware", "level")
	first.RefusesCLI([]string{"connector", "set", tagged}, "field quality", "level")

	u.await(nodeUpgraded, 2)
	publish(2)
	const remedy = `ALTER TABLE "metrics" ADD quality bigint`
	harness.Says(t, first.CLI("connector", "show", "spb"), remedy, "1 Sparkplug metrics were left out")
	d.psql(remedy)
	publish(3)
	d.wants("SELECT metric, value, quality FROM metrics ORDER BY at, source", "bad|1|\nbrief|1|\nbad|2|\nbad|3|0")
	first.CLI("setting", "set", "sparkplug.aware", "on")
}

// upgradeRefusals has apply refuse every command that it can refuse without a race between two requests. Nodes of both
// versions must store the same audit records, and codes once the upgrade is complete.
func upgradeRefusals(t *testing.T, u *rollingUpgrade) {
	upgraded, released := u.await(nodeUpgraded, 0), u.Followers()[1]
	upgraded.CLI("user", "add", "ann", "--no-password")
	upgraded.CLI("history", "set", "plant", "plant/#")
	upgraded.CLI("connector", "set", u.File("hook.yaml", "name: hook\nfrom: [none]\nwebhook: {url: 'http://"+harness.FreeAddress(t)+"'}"))
	upgraded.Connect(harness.Clean("pump"))

	type refusal struct {
		code string
		args []string
	}
	refusals := []refusal{
		{"user_exists", []string{"user", "add", "ann", "--no-password"}},
		{"alarm_not_active", []string{"alarm", "ack", "4711"}},
		{"device_online", []string{"device", "forget", "pump"}},
		{"session_not_found", []string{"session", "end", "nobody"}},
		{"connector_session", []string{"session", "end", "$connect/hook"}},
		{"history_overlap", []string{"history", "set", "pumps", "+/pump"}},
		// The node refuses these two itself, and proposes the audit record.
		{"user_not_found", []string{"user", "disable", "bob"}},
		{"rule_no_filter", []string{"acl", "set", "*", "allow both"}},
	}
	check := func(n *harness.Node, coded bool, all ...refusal) {
		t.Helper()
		for _, r := range all {
			out, err := n.TryCLI("", r.args...) // a removal that finds nothing is no error
			var records []struct{ Refused, Code string }
			n.DecodeCLI(&records, "audit", "list", "--actor", "uid", "--limit", "1")
			if len(records) != 1 || len(records[0].Refused) <= len(r.code) || (records[0].Code == r.code) != coded {
				t.Errorf("%v on %s (%s %v) has the audit record %+v", r.args, n.ID, out, err, records)
			}
		}
		if v, agrees := upgraded.Verify(); !agrees {
			t.Fatalf("the nodes differ: %+v", v)
		}
	}
	check(upgraded, false, refusals...)
	check(released, false, refusals...)
	for i := range 15 {
		upgraded.CLI("history", "set", fmt.Sprint("h", i), fmt.Sprint("h/", i))
	}
	tooMany := refusal{"history_limit", []string{"history", "set", "more", "more"}}
	check(upgraded, false, tooMany)
	upgraded.CLI("history", "rm", "h0")

	u.await(nodeUpgraded, 2)
	upgraded.Connect(harness.Clean("pump"))
	check(upgraded, true, refusals...)
	upgraded.CLI("history", "set", "h0", "h/0")
	check(upgraded, true, tooMany)
}

// upgradeTenants checks that tenants wait for the last node, and then keep a released node from joining.
func upgradeTenants(t *testing.T, u *rollingUpgrade) {
	n, last := u.await(nodeUpgraded, 1), u.Nodes[2]
	n.RefusesCLI([]string{"tenant", "set", "acme"}, last.ID, "upgrade")
	n.RefusesCLI([]string{"apply", "-f", u.File("acme.yaml", "tenants: {acme: {}}")}, last.ID, "upgrade")
	if _, err := last.AdminOf("acme").AddUser(t.Context(), api.UserAdd{Name: "acme.early"}); err == nil {
		t.Error("the old node accepted a tenant's user")
	}
	if text := n.CLI("export"); strings.Contains(text, "acme") {
		t.Errorf("the refused commands left something:\n%s", text)
	}
	n.CLI("verify")

	u.await(nodeUpgraded, 2)
	n.AddTenants("acme")
	last.DeviceOf("acme").Must(t, harness.Clean("d1")).Pub("a", 1, true, "7")
	harness.Says(t, fmt.Sprint(u.Join(u.Add(), n.Token(1))), "too old for this cluster")
	if status, err := n.Status(); err != nil || len(status.Members) != 3 {
		t.Errorf("after an old node tried to join, the members are %+v, %v", status.Members, err)
	}
}

// upgradeCARotation checks that the old CA stays first, and that the commands warn, if a released node takes part in a
// rotation or the operator opts out of cross-signing.
func upgradeCARotation(t *testing.T, u *rollingUpgrade) {
	upgraded, n := u.await(nodeUpgraded, 0), u.Nodes[2]
	check := func(out string) {
		t.Helper()
		harness.Says(t, out, "not cross-signed")
		_, cas := n.Bundle()
		setup.Must(t, served(t, n.TLS, nil).CheckSignatureFrom(cas[0]))
	}
	check(upgraded.CLI("ca", "rotate"))
	harness.Says(t, upgraded.CLI("ca", "rotate", "--no-cross-sign"), "already in progress") // The old leader accepts the request.

	u.await(nodeUpgraded, 2)
	check(n.CLI("ca", "status"))
	n.CLI("ca", "retire")
	check(n.CLI("ca", "rotate", "--no-cross-sign"))
	n.CLI("ca", "retire")
	if out := n.CLI("ca", "rotate"); strings.Contains(out, "not cross-signed") {
		t.Errorf("after the upgrade: %s", out)
	}
}
