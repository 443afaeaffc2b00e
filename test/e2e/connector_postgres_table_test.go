//go:build linux

package e2e

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/pgtest"
)

// TestConnectorPostgresTableFaults: behind PgBouncer, a connector waits while its table is at
// fault, and then writes every message.
func TestConnectorPostgresTableFaults(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	d := startPostgres(t, c)
	d.psql("CREATE TABLE h (time timestamptz, source bigint, at bigint, payload bytea, UNIQUE (source, at, time)) PARTITION BY RANGE (time)")
	c.SetConnector("history", "from: [plant/#]\npostgres: {url: 'postgres://%s@%s/postgres?sslmode=disable', password_file: history.password, table: h}", pgtest.User, d.Bouncer())
	p := harness.ConnectPublisher(t, c.Nodes[0].Plain)
	publish := func() { p.PubMany(0, 100, func(int) (string, string) { return "plant/a", "21.5" }) }
	for _, step := range []struct{ fault, problem, repair string }{
		{"SELECT", "create the partition", "CREATE TABLE ever PARTITION OF h DEFAULT"},
		{"ALTER TABLE h ALTER payload TYPE text USING convert_from(payload, 'UTF8')", "", ""},
		{"ALTER TABLE h RENAME payload TO body", "column body would stay empty", "ALTER TABLE h RENAME body TO payload"},
	} {
		d.psql(step.fault)
		if publish(); step.problem != "" {
			c.AwaitConnector("history", func(s harness.ConnectorState) bool {
				return strings.Contains(s.Problem, step.problem) && s.Backlog == 100
			})
			d.psql(step.repair)
		}
		if s := c.AwaitDrained("history"); s.Refused != 0 {
			t.Fatalf("after %s: %+v", step.fault, s)
		}
	}
	d.wants("SELECT count(*), count(*) FILTER (WHERE payload = '21.5') FROM h", "300|300")
}
