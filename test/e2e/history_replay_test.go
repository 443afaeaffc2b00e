//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestHistoryReplayIntoASink has a sink with since write each message once, although its node is
// killed twice while it reads the history.
func TestHistoryReplayIntoASink(t *testing.T) {
	t.Parallel()
	past, later := harness.Sized(20_000, 200_000), 1000
	c := harness.NewCluster(t, harness.Options{})
	d := startPostgres(t, c)
	w := newWire(t, d.address)
	c.Nodes[0].CLI("history", "set", "plant", "plant/#", "--max-bytes", harness.Sized("4MiB", "32MiB"))
	publish := func(from, to int) {
		harness.ConnectPublisher(t, c.Running()[0].Plain).PubMany(from, to, func(i int) (string, string) { return fmt.Sprint("plant/d", i%10), fmt.Sprintf(`{"n":%d}`, i) })
	}
	publish(0, past)
	created := d.psql("SELECT now()")
	// The wire is cut in the middle of the second batch, and stays down until the node is killed.
	w.cutAfter.Store(750_000)
	w.downAfterCut.Store(true)
	c.Nodes[0].CLI("connector", "set", c.File("archive.yaml", "name: archive\nfrom: [plant/+, office/#]\nsince: 1h\n"+d.section(w.address, "readings")+"  columns: {n: payload.n integer}"))
	var s struct {
		Node     string
		Backfill struct {
			State          string
			Messages, Gaps int
		}
	}
	for kill := range 2 {
		harness.Await(t, 3*harness.Patience, func() bool {
			c.Ask(&s, "connector", "show", "archive")
			return w.down.Load() && s.Node != ""
		}, func() string { return fmt.Sprintf("the sink is %+v", s) })
		if s.Backfill.State != "running" {
			t.Fatalf("at kill %d the sink is %+v", kill, s)
		}
		publish(past+kill*later, past+(kill+1)*later)
		owner := c.Node(s.Node)
		owner.Kill()
		t.Logf("killed %s at %d recorded messages", owner.ID, s.Backfill.Messages)
		w.downAfterCut.Store(kill == 0)
		w.cutAfter.Store(750_000)
		w.down.Store(false)
		owner.Start()
		c.WaitWhole()
		s.Node = ""
	}
	c.AwaitDrained("archive")
	if c.Ask(&s, "connector", "show", "archive"); s.Backfill.State != "done" || s.Backfill.Messages != past || s.Backfill.Gaps != 0 {
		t.Errorf("in the end the sink is %+v", s)
	}
	d.wants("SELECT count(*), count(DISTINCT n), count(*) FILTER (WHERE topic <> 'plant/d' || n % 10) FROM readings", fmt.Sprintf("%d|%[1]d|0", past+2*later))
	d.wants("SELECT count(*) FROM (SELECT n, lag(n) OVER (ORDER BY at) AS before FROM readings) r WHERE n < before", "0")
	d.wants(fmt.Sprintf("SELECT count(*) FROM readings WHERE n < %d AND time < '%s'::timestamptz + '2s'", past, created), strconv.Itoa(past))
}
