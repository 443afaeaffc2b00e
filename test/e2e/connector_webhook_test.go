//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/daemon"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestWebhookAndKafkaGetRows: a dry run shows what would be sent and sends it only when asked, and
// the same files then carry what devices publish.
func TestWebhookAndKafkaGetRows(t *testing.T) {
	t.Parallel()
	influx := daemon.InfluxDB(t)
	daemon.InfluxQL(t, influx, "CREATE DATABASE plant")
	k, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "rows"))
	setup.Must(t, err)
	defer k.Close()
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	c.File("key", "hush-key")
	const head = "from: [plant/#]\nmap: {when: 'topic != \"plant/off\"', each: payload, fields: {time: {from: item.ts, unit: s}, hall: topic.2, t: item.t float}}\n"
	readings := func(i int) string {
		return fmt.Sprintf(`[{"ts":%d,"t":"21,5"},{"ts":%d,"t":22}]`, 1766822400+2*i, 1766822401+2*i)
	}
	for _, sink := range []struct {
		name, section, shown string
		rows                 func() int
	}{
		{
			"influx", "webhook: {url: 'http://" + influx + "/write?db=plant&p=hush', timeout: 1m, header_files: {X-Key: key}, format: influx, influx: {tags: [hall]}, batch: 50, parallel: 2}",
			"influx,hall=h1 t=21.5 1766822400000000000", func() int { return len(daemon.InfluxQL(t, influx, "SELECT t FROM influx")) },
		},
		{
			"lake", "kafka: {brokers: ['" + k.ListenAddrs()[0] + "'], plaintext: true, topic: rows, compression: zstd}",
			"mqcluster-row: 1", func() int { return int(k.PartitionInfo("rows", 0).HighWatermark) },
		},
	} {
		try := []string{"connector", "set", c.File("try.yaml", "name: "+sink.name+"\n"+head+sink.section), "--dry-run", "--topic", "plant/h1", "--message", readings(0)}
		if out := n.CLI(try...); !strings.Contains(out, sink.shown) || strings.Contains(out, "hush") || sink.rows() != 0 {
			t.Errorf("%s has %d rows after\n%s", sink.name, sink.rows(), out)
		}
		out := n.CLI(append(try, "--send")...)
		if t.Log(out); strings.Contains(out, "hush") || sink.rows() != 2 {
			t.Errorf("%s has %d rows after --send", sink.name, sink.rows())
		}
		c.SetConnector(sink.name, "%s", head+sink.section)
		p := harness.ConnectPublisher(t, n.Plain)
		p.Pub("plant/off", 1, false, readings(0))
		p.PubMany(1, 201, func(i int) (string, string) { return fmt.Sprint("plant/h", i%5), readings(i) })
		if s := c.AwaitDrained(sink.name); s.Refused != 0 || sink.rows() != 402 {
			t.Errorf("%s has %d rows: %+v", sink.name, sink.rows(), s)
		}
	}
}
