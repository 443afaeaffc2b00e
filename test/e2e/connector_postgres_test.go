//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestConnectorPostgresOnce: each message is one row, or one refused message with its reason,
// although node, link and database fail while rows are written.
func TestConnectorPostgresOnce(t *testing.T) {
	t.Parallel()
	faults := harness.Sized([]string{"node", "database"}, []string{"node", "database", "node", "node", "database", "node", "database", "node"})
	each := harness.Sized(10_000, 25_000)
	total := each * len(faults)
	c := harness.NewCluster(t, harness.Options{})
	d := startPostgres(t, c)
	w := newWire(t, d.address)
	// Partitioned by time, a table has Timescale's rule for keys.
	d.psql(`CREATE TABLE readings (time timestamptz NOT NULL, source bigint, at bigint, device text, n integer, UNIQUE (source, at, time)) PARTITION BY RANGE (time);
		CREATE TABLE ever PARTITION OF readings DEFAULT`)
	c.SetConnector("history", "from: [plant/#]\n%s  columns: {device: topic.2, n: payload.n}", d.section(w.address, "readings"))
	for round, fault := range faults {
		w.down.Store(true)
		harness.ConnectPublisher(t, c.Nodes[0].Plain).PubMany(round*each, (round+1)*each, func(i int) (string, string) {
			if i%4000 == 77 {
				return "plant/bad", fmt.Sprintf(`{"n":"no %d"}`, i)
			}
			return fmt.Sprint("plant/d", i%10), fmt.Sprintf(`{"n":%d}`, i)
		})
		w.cutAfter.Store(200_000)
		w.down.Store(false)
		owner := c.Node(c.AwaitConnector("history", func(s harness.ConnectorState) bool { return s.Node != "" }).Node)
		harness.Await(t, 2*harness.Patience, func() bool { return w.cutAfter.Load() < -300_000 }, func() string { return "no rows flow" })
		if fault == "node" {
			owner.Kill()
		} else {
			d.crash()
			d.start()
		}
		t.Logf("the %s failed at %s of %d rows", fault, d.psql("SELECT count(*) FROM readings"), (round+1)*each)
		if c.AwaitDrained("history"); fault == "node" {
			owner.Start()
			c.WaitWhole()
		}
	}
	bad := total / 4000
	d.wants("SELECT count(*), count(DISTINCT n), count(*) FILTER (WHERE device <> 'd' || n % 10) FROM readings", fmt.Sprintf("%d|%[1]d|0", total-bad))
	d.wants("SELECT count(*) FROM (SELECT n, lag(n) OVER (ORDER BY at) AS before FROM readings) r WHERE n < before", "0")
	refused := c.RefusedMessages("history")
	for i, m := range refused {
		if want := fmt.Sprintf(`invalid input syntax for type integer: "no %d"`, i*4000+77); !strings.Contains(m.Reason, want) {
			t.Fatalf("refused message %d: %s, want %s", i, m.Reason, want)
		}
	}
	if t.Logf("%d rows, %d refused", total-bad, len(refused)); len(refused) != bad {
		t.Errorf("want %d refused", bad)
	}
}

// TestConnectorPostgresRows: what a row holds, of any text and of QoS 0.
func TestConnectorPostgresRows(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	d, n := startPostgres(t, c), c.Nodes[0]
	d.psql("CREATE TABLE loose (time timestamptz, source bigint, at bigint)")
	for table, want := range map[string]string{"loose": `ALTER TABLE "loose" ADD UNIQUE`, "fresh": "will be created"} {
		out, err := n.TryCLI("", "connector", "set", "--dry-run", c.File("try.yaml", "name: x\nfrom: [a]\n"+d.section(d.address, table)))
		if !strings.Contains(fmt.Sprint(out, err), want) {
			t.Errorf("a trial with table %s: %s %v", table, out, err)
		}
	}
	d.wants("SELECT to_regclass('fresh') IS NULL", "t")
	c.SetConnector("history", "from: [plant/#]\nqos0: [plant/kept/#]\n%s  columns: {device: topic.2, t: payload.a.0 real, 'odd\"; name': payload.s*, j: payload.s* jsonb}", d.section(d.address, "public.messages"))
	p := n.Connect(harness.Clean("pub"))
	p.Pub("plant/a\tb\\N", 2, true, `{"a":[21.5],"sx":1,"s*":"ü\n\\.\n'); --"}`)
	p.Pub("plant", 1, false, "\x00\xff")
	p.Pub("plant/live", 0, false, "")
	c.AwaitConnector("history", func(s harness.ConnectorState) bool { return s.Unqueued == 1 && s.Backlog == 0 })
	d.wants(`SELECT device, client, qos, retain, t, "odd""; name", j, now() - time BETWEEN '-5s' AND '5min' FROM messages WHERE qos = 2`, "a\tb\\N|pub|2|t|21.5|ü\n\\.\n'); --|\"ü\\n\\\\.\\n'); --\"|t")
	d.wants("SELECT payload, device IS NULL, t IS NULL FROM messages WHERE qos = 1", `\x00ff|t|t`)
	d.wants("SELECT topic FROM messages WHERE at IS NULL", "plant/live")

	d.crash()
	other := harness.ConnectSubscriber(t, n.Plain, "plant/#")
	other.Messages(1, harness.Patience) // the retained one
	for i := range 100 {
		p.Pub("plant/kept/x", 0, false, strconv.Itoa(i))
	}
	if got := other.Messages(100, harness.Patience); got[99].QoS != 0 || string(got[99].Payload) != "99" {
		t.Errorf("another subscriber got %v", got[99])
	}
	n.Kill()
	d.start()
	n.Restart()
	c.AwaitDrained("history")
	d.wants("SELECT count(*), count(DISTINCT payload), max(qos) FROM messages WHERE device = 'kept'", "100|100|0")
}

// TestConnectorPostgresRate tells how fast a backlog is written beside psql's COPY of the same rows.
// The database times both.
func TestConnectorPostgresRate(t *testing.T) {
	if !harness.Long() {
		t.Skip("a benchmark: set E2E_LONG")
	}
	const rows = 200_000
	c := harness.NewCluster(t, harness.Options{})
	d := startPostgres(t, c)
	c.SetConnector("history", "from: [plant/#]\n%s", d.section(d.address, "messages"))
	d.psql("ALTER TABLE messages ADD written timestamptz DEFAULT clock_timestamp()")
	rate := func() float64 {
		d.wants("SELECT count(*) FROM messages", strconv.Itoa(rows))
		r, _ := strconv.ParseFloat(d.psql("SELECT count(*) / extract(epoch FROM max(written) - min(written)) FROM messages"), 64)
		return r
	}
	var ratios []float64
	for range 5 {
		d.psql("TRUNCATE messages")
		d.crash()
		harness.ConnectPublisher(t, c.Nodes[0].Plain).PubMany(0, rows, func(i int) (string, string) { return fmt.Sprint("plant/d", i%100), fmt.Sprintf("%064d", i) })
		d.start()
		for end := time.Now().Add(3 * harness.Patience); c.Nodes[0].Metric("mqcluster_connector_backlog_messages") > 0 && time.Now().Before(end); {
			time.Sleep(500 * time.Millisecond) // asking more often would take a core
		}
		ours := rate()
		const table = `\copy messages (time, source, at, topic, client, qos, retain, payload) `
		d.psql(table + "TO rows")
		d.psql("TRUNCATE messages")
		d.psql(table + "FROM rows")
		theirs := rate()
		t.Logf("%.0f rows/s, psql %.0f", ours, theirs)
		ratios = append(ratios, ours/theirs)
	}
	slices.Sort(ratios)
	t.Logf("ratios %.2f", ratios)
}
