//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// queueModel drives a connector to PostgreSQL and knows what must become of each message. A message
// is a number, and the table rejects those that end in 07 until the end.
type queueModel struct {
	*harness.Cluster
	d      *database
	link   *wire
	random *rand.Rand

	from, limit      string
	next             int
	rows             []int // that the table has in the end
	expired, dropped int
}

func (m *queueModel) cli(args ...string) {
	m.T.Helper()
	m.Running()[0].CLI(append([]string{"connector", args[0], "h"}, args[1:]...)...)
}

func (m *queueModel) set() {
	m.EditQueueConnector("h", "from: [%s]\n%s%s  columns: {n: payload.n}", m.from, m.limit, m.d.section(m.link.address, "readings"))
}

func (m *queueModel) publisher() *harness.Client {
	return harness.ConnectPublisher(m.T, m.Nodes[m.random.IntN(len(m.Nodes))].Plain)
}

func (m *queueModel) publish(n int) {
	m.publisher().PubMany(m.next, m.next+n, func(i int) (string, string) {
		if m.from != "other" {
			m.rows = append(m.rows, i)
		}
		return fmt.Sprintf("plant/%d/temp", i%5), fmt.Sprintf(`{"n":%d}`, i)
	})
	m.next += n
}

func (m *queueModel) accounted() harness.QueueCounts {
	m.T.Helper()
	all := len(m.rows) + m.expired + m.dropped
	return m.AwaitQueueCounts("h", fmt.Sprintf("%d in all, %d expired, %d dropped", all, m.expired, m.dropped), func(q harness.QueueCounts) bool {
		return q.Sum() == all && q.Expired == m.expired && q.Dropped == m.dropped
	})
}

// drain ends an outage and a pause. It pauses first, which also ends the connector's back-off.
func (m *queueModel) drain() {
	m.link.down.Store(false)
	m.cli("pause")
	m.cli("resume")
	m.AwaitQueueCounts("h", "none that waits", func(q harness.QueueCounts) bool { return q.Waiting == 0 })
}

// lose has messages expire and overflow. None is on its way then, so it is known which are lost.
func (m *queueModel) lose() {
	m.drain()
	m.cli("pause")
	m.from, m.limit = "plant/#", "queue: {max_messages: 2000}\n"
	m.set()
	before := len(m.rows)
	m.publish(2100)
	all := len(m.rows) + m.expired + m.dropped
	lost := m.AwaitQueueCounts("h", "a trim", func(q harness.QueueCounts) bool { return q.Sum() == all && q.Waiting <= 2000 }).Dropped - m.dropped
	m.rows, m.dropped, m.limit = slices.Delete(m.rows, before, before+lost), m.dropped+lost, ""
	m.set()
	m.publisher().PubQueueExpiring("plant/0/temp", `{"n":-1}`)
	m.expired++
	time.Sleep(harness.QueueLifetime)
	m.drain()
}

func (m *queueModel) kill() {
	n := m.Nodes[m.random.IntN(len(m.Nodes))]
	var s harness.ConnectorState
	if m.Ask(&s, "connector", "show", "h"); s.Node != "" {
		n = m.Node(s.Node)
	}
	m.publish(300)
	n.Kill()
	n.Start()
	m.WaitWhole()
}

// TestConnectorQueueAccountsForEveryMessage mixes edits, pauses, outages, skips, retries and kills, in an order
// that E2E_SEED repeats. After each step every acknowledged message is in one of the five counts.
// In the end the table has exactly the delivered ones, in the order in which they were published.
func TestConnectorQueueAccountsForEveryMessage(t *testing.T) {
	t.Parallel()
	seed, c := harness.ChaosSeed(t), harness.NewCluster(t, harness.Options{})
	t.Logf("E2E_SEED=%d", seed)
	m := &queueModel{Cluster: c, d: startPostgres(t, c), random: rand.New(rand.NewPCG(seed, 0)), from: "plant/#"}
	m.link = newWire(t, m.d.address)
	m.d.psql("CREATE TABLE readings (time timestamptz, source bigint, at bigint, n integer CONSTRAINT odd CHECK (n % 100 <> 7), UNIQUE (source, at, time))")
	m.set()
	steps := map[string]func(){
		"edit": func() {
			m.from = []string{"plant/#", "plant/+/temp", "plant/+/+, plant/1/#", "other"}[m.random.IntN(4)]
			m.set()
		},
		"pause":  func() { m.cli("pause") },
		"resume": func() { m.cli("resume") },
		"outage": func() { m.link.down.Store(true) },
		"return": func() { m.link.down.Store(false) },
		"cut":    func() { m.link.cutAfter.Store(1 + m.random.Int64N(5000)) },
		"crash":  func() { m.d.crash(); m.d.start() },
		"skip":   func() { m.cli("skip", "--count", strconv.Itoa(1+m.random.IntN(5))) },
		"retry":  func() { m.cli("refused", "--retry") },
		"kill":   m.kill,
		"lose":   m.lose,
	}
	plan := slices.Repeat(strings.Fields("edit edit edit edit pause resume resume outage return return cut crash skip skip retry retry kill kill lose"), harness.Sized(1, 6))
	m.random.Shuffle(len(plan), func(i, j int) { plan[i], plan[j] = plan[j], plan[i] })
	for _, step := range plan {
		m.publish(1 + m.random.IntN(200))
		steps[step]()
		t.Logf("after %s: %+v", step, m.accounted())
	}

	m.link.cutAfter.Store(0)
	m.cli("refused", "--retry")
	m.drain()
	good := slices.DeleteFunc(slices.Clone(m.rows), func(n int) bool { return n%100 == 7 })
	m.wantRows(good, len(m.rows)-len(good))
	m.d.psql("ALTER TABLE readings DROP CONSTRAINT odd")
	m.cli("refused", "--retry")
	m.wantRows(m.rows, 0)
	c.Nodes[0].CLI("verify")
}

func (m *queueModel) wantRows(rows []int, rejected int) {
	m.T.Helper()
	m.WantQueueCounts("h", harness.QueueCounts{Delivered: len(rows), Rejected: rejected, Expired: m.expired, Dropped: m.dropped})
	got := strings.Fields(m.d.psql("SELECT n FROM readings ORDER BY at"))
	for i, n := range rows {
		if i >= len(got) || got[i] != strconv.Itoa(n) {
			m.T.Fatalf("row %d of %d is not message %d", i, len(got), n)
		}
	}
	m.d.wants("SELECT count(*) FROM readings", strconv.Itoa(len(rows)))
}
