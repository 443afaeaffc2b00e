//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestConnectorPostgresBadReadings: an unset clock and a NUL lose no row and are counted, and a row without a
// partition is set aside.
func TestConnectorPostgresBadReadings(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n, d := c.Nodes[0], startPostgres(t, c)
	d.psql(`CREATE TABLE t (time timestamptz, source bigint, at bigint, raw jsonb, payload jsonb, UNIQUE (source, at, time)) PARTITION BY RANGE (time);
		CREATE TABLE recent PARTITION OF t FOR VALUES FROM ('2020-01-01') TO (MAXVALUE)`)
	c.SetConnector("t", "from: [tele/#]\nmap: {fields: {time: {from: payload.Time, zone: Europe/Berlin, required: false}, raw: payload json}}\n%s",
		d.section(d.address, "t"))
	p := harness.ConnectPublisher(t, n.Plain)
	for _, payload := range []string{`{"Time":"2010-01-01T00:00:00"}`, `{"Time":"1970-01-01T10:27:15"}`, `{"Time":37635}`, `{"dateCode":"1\u0000"}`} {
		p.Pub("tele/a", 1, false, payload)
	}
	p.PubMany(0, 10, func(int) (string, string) { return "tele/b", "{}" })
	if s := c.AwaitDrained("t"); s.Refused != 1 {
		t.Errorf("the state is %+v", s)
	}
	d.wants("SELECT count(raw), count(payload), count(*) FILTER (WHERE time > now() - interval '1 day') FROM t", "13|13|13")
	if got := n.Metric(`mqcluster_connector_unreadable_values_total{connector="t"}`); got != 4 {
		t.Errorf("%v values are counted:\n%s", got, n.CLI("connector", "show", "t"))
	}
}
