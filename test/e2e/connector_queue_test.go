//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func awaitQueueRejecting(c *harness.Cluster, name string) {
	c.T.Helper()
	c.AwaitConnector(name, func(s harness.ConnectorState) bool {
		return s.State == "waiting" && strings.HasPrefix(s.Problem, "every message is rejected")
	})
}

// TestConnectorQueueEdits: neither an edit nor a table that rejects every row
// loses a message, and a retried one keeps its time, position and client.
func TestConnectorQueueEdits(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	d, n := startPostgres(t, c), c.Nodes[0]
	d.psql(`CREATE TABLE h (time timestamptz, source bigint, at bigint, client text, payload bytea CONSTRAINT odd CHECK (payload <> '77'), UNIQUE (source, at, time)) PARTITION BY RANGE (time)`)
	c.SetConnector("h", "from: [plant/+/temp]\n%s", d.section(d.address, "h"))
	d.crash()
	p, other := n.Connect(harness.Clean("device")), harness.ConnectSubscriber(t, n.Plain, "plant/b")
	p.PubMany(0, 200, harness.QueueNumbers("plant/a/temp"))
	c.EditQueueConnector("h", "from: [plant/#]\n%s", d.section(d.address, "h"))
	p.PubMany(200, 300, harness.QueueNumbers("plant/a/temp"))
	d.start()
	c.EditQueueConnector("h", "from: [plant/b, plant/+]\n%s", d.section(d.address, "h"))
	c.AwaitConnector("h", func(s harness.ConnectorState) bool {
		return s.State == "waiting" && strings.Contains(s.Problem, "no partition")
	})
	d.psql("CREATE TABLE h1 PARTITION OF h (CONSTRAINT wrong CHECK (client = 'nobody')) FOR VALUES FROM (MINVALUE) TO (MAXVALUE)")
	awaitQueueRejecting(c, "h")
	harness.Says(t, n.CLI("status"), "every message is rejected", "wrong", "300 messages are queued", "connector skip h")
	if n.Metric("mqcluster_connector_rejecting") != 1 {
		t.Error("the metric does not say it")
	}
	c.WantQueueCounts("h", harness.QueueCounts{Waiting: 300})
	d.psql("ALTER TABLE h1 DROP CONSTRAINT wrong")
	c.WantQueueCounts("h", harness.QueueCounts{Delivered: 299, Rejected: 1})
	c.AwaitDrained("h")

	p.Pub("plant/b", 1, false, "77")
	other.Wants("plant/b=77")
	c.WantQueueCounts("h", harness.QueueCounts{Delivered: 299, Rejected: 2})
	harness.Says(t, n.CLI("connector", "refused", "h", "--retry"), "2 messages")
	c.WantQueueCounts("h", harness.QueueCounts{Delivered: 299, Rejected: 2})
	var refused []struct {
		Time     time.Time
		Position uint64
	}
	c.Ask(&refused, "connector", "refused", "h")
	d.psql("ALTER TABLE h DROP CONSTRAINT odd")
	n.CLI("connector", "refused", "h", "--retry")
	c.WantQueueCounts("h", harness.QueueCounts{Delivered: 301})
	d.wants(fmt.Sprintf("SELECT client FROM h WHERE at = %d AND time = '%s'", refused[0].Position, refused[0].Time.Format(time.RFC3339Nano)), "device")
	d.wants("SELECT count(*) FROM (SELECT payload, row_number() OVER (ORDER BY time, at) - 1 AS n FROM h) r WHERE payload = n::text::bytea", "300")
	p.Pub("plant/b", 1, false, "last")
	other.Wants("plant/b=last")
}

// TestConnectorQueueOfABridge: an edit of the rules and a wrong permission at the other broker lose nothing.
func TestConnectorQueueOfABridge(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n, rights := c.Nodes[0], c.File("rights", "topic read #\n")
	m := startMosquitto(t, "acl_file "+rights+"\n")
	allow := func(lines string) {
		m.write(rights, "topic read #\n"+lines)
		setup.Must(t, m.cmd.Process.Signal(syscall.SIGHUP))
	}
	const file = "mqtt: {address: 'tcp://%s', topics: ['%s']}"
	c.SetConnector("up", file, m.address, "# out 2 plant/ old/")
	n.CLI("connector", "pause", "up")
	far, p := harness.ConnectSubscriber(t, m.address, "#"), harness.ConnectPublisher(t, n.Plain)
	p.PubQueueExpiring("plant/a", "late")
	p.PubMany(0, 299, harness.QueueNumbers("plant/a"))
	p.Pub("plant/a", 2, false, "299")
	c.EditQueueConnector("up", file, m.address, "# out 1 hall/ new/")
	time.Sleep(harness.QueueLifetime)
	n.CLI("connector", "resume", "up")
	awaitQueueRejecting(c, "up")
	c.WantQueueCounts("up", harness.QueueCounts{Waiting: 300, Expired: 1})
	allow("topic write old/#\ntopic write new/good\n")
	c.WantQueueCounts("up", harness.QueueCounts{Delivered: 300, Expired: 1})
	seen := 0
	for seen < 300 {
		if got := far.Messages(1, harness.Patience)[0]; got.Topic == "old/a" && string(got.Payload) == strconv.Itoa(seen) {
			seen++
		}
	}

	c.AwaitDrained("up")
	p.PubMany(0, 40, harness.QueueNumbers("hall/denied"))
	p.Pub("hall/good", 1, false, "x")
	p.Pub("hall/denied", 1, false, "40")
	c.WantQueueCounts("up", harness.QueueCounts{Delivered: 301, Rejected: 41, Expired: 1})
	allow("topic write #\n")
	harness.Await(t, harness.Patience, func() bool {
		n.CLI("connector", "refused", "up", "--retry")
		return c.AwaitDrained("up").Refused == 0
	}, func() string { return "messages stay refused" })
	c.WantQueueCounts("up", harness.QueueCounts{Delivered: 342, Expired: 1})
}
