//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

type mappingState struct {
	Counts     struct{ Filtered int }
	Unreadable []struct {
		Field, Example string
		Count          int
	}
}

// TestMappingPlantPayloads: ordinary payloads become readings, with postgres.columns and with map,
// and a value that does not is counted.
func TestMappingPlantPayloads(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	d, n := startPostgres(t, c), c.Nodes[0]
	c.SetConnector("columns", "from: [plant/#]\n%s  columns: {t: payload.t real, n: payload.n integer, ts: payload.ts timestamptz}", d.section(d.address, "plain"))
	// The types are the table's alone.
	d.psql(`CREATE TABLE own (time timestamptz, source bigint, at bigint, machine text, "PM2.5" real, "on" boolean, n smallint, UNIQUE (source, at, time))`)
	const file = `from: [line/+]
map:
  when: level(2) != "test"
  each: payload
  fields:
    time: {from: item.ts, format: "%s", zone: Europe/Berlin}
    machine: topic.2
    PM2.5: {from: 'item["PM2.5"]', required: false}
    "on": item.state
    n: {from: 'item.v[0]', required: false}
%s`
	c.SetConnector("map", file, "02.01.2006 15:04:05", d.section(d.address, "own"))
	p := n.Connect(harness.Clean("pub"))
	for _, payload := range []string{
		`{"t":21.5,"ts":1766822400123}`, `{"t":21.5,"ts":1766822400}`, `{"t":21.5,"n":3.0}`, `{"h":NaN,"t":21.5}`, "{\"t\":21.5}\x00", "\xef\xbb\xbf{\"t\":21.5}", `{"t":"21,5"}`,
	} {
		p.Pub("plant/a", 1, false, payload)
	}
	p.Pub("line/test", 1, false, "not even JSON")
	p.Pub("line/m1", 1, false, `[{"ts":"03.04.2026 10:00:00","PM2.5":"9,5","state":"ON","v":[3.0]},{"ts":"03.04.2026 10:00:01","PM2.5":"1,234","state":0,"v":[70000]}]`)
	p.Pub("line/m2", 1, false, `[{"ts":"2026/04/03 10:00:02"}]`)

	c.AwaitDrained("columns")
	d.wants("SELECT count(*), sum(n), extract(epoch FROM max(ts)), extract(epoch FROM min(ts)) FROM plain WHERE t = 21.5", "7|3|1766822400.123000|1766822400.000000")
	c.AwaitConnector("map", func(s harness.ConnectorState) bool { return s.Backlog == 0 && s.Refused == 1 })
	d.wants(`SELECT time AT TIME ZONE 'UTC', machine, "PM2.5", "on", n FROM own ORDER BY time`, "2026-04-03 08:00:00|m1|9.5|t|3\n2026-04-03 08:00:01|m1||f|")
	var s mappingState
	c.Ask(&s, "connector", "show", "map")
	shown := n.CLI("connector", "show", "map")
	for _, want := range []string{`1 of PM2.5, such as "1,234" on line/m1`, `1 of n, such as "70000"`, `1 of time, such as "2026/04/03 10:00:02"`} {
		if !strings.Contains(shown, want) || len(s.Unreadable) != 3 || s.Counts.Filtered != 1 {
			t.Errorf("want %s and one filtered message in\n%s", want, shown)
		}
	}
	if got := n.Metric("mqcluster_connector_unreadable_values_total"); got != 3 {
		t.Errorf("the metric is %v", got)
	}

	c.SetConnector("map", file, "2006/01/02 15:04:05", d.section(d.address, "own"))
	n.CLI("connector", "refused", "map", "--retry")
	d.Await("SELECT time AT TIME ZONE 'UTC' FROM own WHERE machine = 'm2'", "2026-04-03 08:00:02")
}

// TestMappingDryRun: a given or live message takes the real path, and leaves nothing behind.
func TestMappingDryRun(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	d, n := startPostgres(t, c), c.Nodes[0]
	d.psql("CREATE TABLE r (time timestamptz, source bigint, at bigint, t numeric(4,1) CHECK (t < 100), unit text, UNIQUE (source, at, time))")
	bodies := make(chan string, 10)
	hook := harness.StartHTTPServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
	}))
	const head = "name: x\nfrom: [plant/#]\nmap:\n  when: level(2) != 'test'\n  fields: {t: payload.t float, unit: properties.unit}\n"
	table, fresh := c.File("table.yaml", head+d.section(d.address, "r")), c.File("fresh.yaml", head+d.section(d.address, "fresh"))
	down, web := c.File("down.yaml", head+d.section(harness.FreeAddress(t), "r")), c.File("web.yaml", head+"webhook: {url: "+hook.URL+"}")
	spark := c.File("spark.yaml", "name: x\nfrom: [spBv1.0/#]\nmap: {sparkplug: true}\n"+d.section(d.address, "fresh"))
	influx := c.File("influx.yaml", "name: x\nfrom: [spBv1.0/#]\nmap: {sparkplug: true}\nwebhook: {url: "+hook.URL+", format: influx, influx: {measurement: m, tags: [group_id, edge_node, device, metric]}}")
	data := c.File("data.bin", string(sp.Payload(1766822400123, sp.Metric(sp.Alias(1), sp.Double(21.5)))))
	birth := c.File("birth.bin", string(sp.Payload(1, sp.Metric(sp.Name("oven"), sp.Alias(1), sp.Type(10)))))
	for _, tt := range []struct {
		args  string
		works bool
		want  []string
	}{
		{table + ` --topic plant/a --message {"t":"21,46"} --property unit=K`, true, []string{`{"t":21.46,"unit":"K"}`, `"t":21.5,`, "Nothing was changed"}},
		{fresh + ` --topic plant/a --message-file ` + c.File("bom.json", "\xef\xbb\xbf{\"t\":\"1,234\"}\x00"), false, []string{"would be rejected", `t: "1,234"`}},
		{fresh + ` --topic plant/a --message {"t":""}`, true, []string{"1 of t", "will be created"}},
		{table + ` --topic plant/test`, true, []string{"filtered"}},
		{table + ` --topic plant/a --message {"t":500}`, false, []string{`{"t":500,`, "would be rejected", "r_t_check"}},
		{table + ` --topic plant/a --message t=1`, false, []string{"would be rejected", "not JSON"}},
		{down + ` --topic plant/a --message {"t":1}`, false, []string{`{"t":1,`, "would not run"}},
		{table + ` --topic other`, false, []string{"no filter in from matches"}},
		{table + ` --topic plant/+`, false, []string{"invalid message topic"}},
		{table + ` --message 1`, false, []string{"--message needs --topic"}},
		{table + ` --topic plant/a --send`, false, []string{"always written and rolled back"}},
		{table + ` --live --wait 1s`, false, []string{"nothing was published"}},
		{web + ` --topic plant/a --message {"t":1}`, true, []string{"POST " + hook.URL, "without sending a request"}},
		{web + ` --topic plant/a --message {"t":2} --send`, true, []string{"returned 200"}},
		{spark + ` --topic spBv1.0/g/NDATA/n --message-file ` + data, false, []string{"alias 1 is unknown"}},
		{spark + ` --topic spBv1.0/g/NDATA/n --message-file ` + data + " --birth-file " + birth, true, []string{`"metric":"oven","value":21.5`}},
		{influx + ` --topic spBv1.0/g/NDATA/n --message-file ` + data + " --birth-file " + birth, true, []string{"metric=oven value=21.5,quality=192i 1766822400123000000"}},
	} {
		out, err := n.TryCLI("", append([]string{"connector", "set", "--dry-run"}, strings.Fields(tt.args)...)...)
		for _, want := range tt.want {
			if (err == nil) != tt.works || !strings.Contains(fmt.Sprint(out, err), want) {
				t.Errorf("%s: want %s in\n%s%v", tt.args, want, out, err)
			}
		}
	}
	if len(bodies) != 1 || !strings.Contains(<-bodies, `"t":2`) {
		t.Error("the webhook did not get exactly the message that was to be sent")
	}

	live, p := make(chan string, 1), n.Connect(harness.Clean("pub"))
	go func() {
		out, err := n.TryCLI("", "connector", "set", "--dry-run", table, "--live")
		live <- fmt.Sprint(out, err)
	}()
	harness.Await(t, 2*harness.Patience, func() bool {
		p.Pub("plant/test", 1, false, `{"t":1}`)
		p.Pub("plant/oven", 0, false, `{"t":77}`)
		return len(live) > 0
	}, func() string { return "the dry run takes no live message" })
	harness.Says(t, <-live, "plant/oven", `"t":77.0`)
	d.wants("SELECT count(*), to_regclass('fresh') IS NULL FROM r", "0|t")
	if _, err := n.TryCLI("", "connector", "show", "x"); err == nil {
		t.Error("a dry run has set the connector")
	}
}

// TestMappingSparkplugAliases: data is read with the birth before it, although that birth was
// delivered by a node that has died, or dropped from the queue, or followed by another.
func TestMappingSparkplugAliases(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	d := startPostgres(t, c)
	c.SetConnector("spb", "from: [spBv1.0/#]\nmap: {sparkplug: true}\n%s", d.section(d.address, "metrics"))
	const int16Type = 2
	birth := func(name string) string {
		return string(sp.Payload(1, sp.Metric(sp.Name(name), sp.Alias(1), sp.Type(int16Type), sp.Int(0))))
	}
	data := func(value int16) string {
		return string(sp.Payload(1766822400000, sp.Metric(sp.Alias(1), sp.Int(uint32(uint16(value))))))
	}
	publish := func(messages ...string) {
		p := harness.ConnectPublisher(t, c.Running()[0].Plain)
		for i := 0; i < len(messages); i += 2 {
			p.Pub("spBv1.0/plant/"+messages[i]+"/edge/oven", 0, false, messages[i+1])
		}
		p.Pub("spBv1.0/STATE/host", 1, false, "{}") // its PUBACK says that the log has the others
	}
	rows := func(want string) {
		t.Helper()
		c.AwaitDrained("spb")
		d.Await("SELECT string_agg(metric || '=' || value, ' ' ORDER BY at) FROM metrics WHERE value <> 0 AND device = 'oven' AND time = to_timestamp(1766822400)", want)
	}

	// A long run of data without a birth is set aside and holds nothing up.
	for range 15 {
		publish("DDATA", data(9))
	}
	c.AwaitConnector("spb", func(s harness.ConnectorState) bool { return s.Refused == 15 && s.State == "running" })
	publish("DBIRTH", birth("heat"), "DDATA", data(-1))
	rows("heat=-1")

	owner := c.ConnectorNode("spb")
	owner.Kill()
	c.AwaitConnector("spb", func(s harness.ConnectorState) bool { return s.State == "running" && s.Node != owner.ID })
	publish("DDATA", data(-2))
	rows("heat=-1 heat=-2")
	owner.Start()
	c.WaitWhole()

	c.Running()[0].CLI("connector", "pause", "spb")
	c.AwaitConnector("spb", func(s harness.ConnectorState) bool { return s.State == "paused" })
	publish("DBIRTH", birth("fan"))
	c.Running()[0].CLI("session", "purge", "$connect/spb")
	publish("DDATA", data(-3), "DBIRTH", birth("door"), "DDATA", data(-4))
	c.KillAll()
	c.StartAll()
	c.WaitWhole()
	c.Running()[0].CLI("connector", "resume", "spb")
	rows("heat=-1 heat=-2 fan=-3 door=-4")
	c.Running()[0].CLI("verify")
}
