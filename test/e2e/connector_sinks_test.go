//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestConnectorMoves tells for how long a target gets nothing when the connector's node stops,
// dies or hangs. The bounds hold on a quiet machine, and so count with E2E_LONG only.
func TestConnectorMoves(t *testing.T) {
	if !harness.Long() {
		t.Parallel()
	}
	var last, gap atomic.Int64
	url, got := harness.StartHook(t, func(http.ResponseWriter, *http.Request) bool {
		now := time.Now().UnixNano()
		gap.Store(max(gap.Load(), now-last.Swap(now)))
		time.Sleep(10 * time.Millisecond) // so that the backlog lasts
		return false
	})
	c := harness.NewCluster(t, harness.Options{})
	c.SetConnector("hook", "from: [plant/#]\nwebhook: {url: '%s'}", url)
	harness.ConnectPublisher(t, c.Nodes[0].Plain).PubMany(0, 20_000, harness.TenTopics)
	for i := range harness.Sized(2, 9) {
		fault := []struct {
			name     string
			do, undo func(*harness.Node)
			bound    time.Duration
		}{{"stop", (*harness.Node).Stop, (*harness.Node).Start, 2 * time.Second}, {"freeze", (*harness.Node).Pause, (*harness.Node).Resume, 8 * time.Second}, {"kill -9", (*harness.Node).Kill, (*harness.Node).Start, 8 * time.Second}}[i%3]
		got.Await(got.Count() + 5)
		n := c.ConnectorNode("hook")
		led := n == c.Leader()
		gap.Store(0)
		fault.do(n)
		got.Await(got.Count() + 5)
		took := time.Duration(gap.Load())
		if t.Logf("%s, leader %t: a gap of %v", fault.name, led, ms(took)); harness.Long() && took > fault.bound {
			t.Errorf("want %v at most", fault.bound)
		}
		fault.undo(n)
		c.WaitWhole()
	}
}

// TestConnectorKafka: everything arrives in the order of its topic, by TLS and SCRAM, although Kafka
// drops connections, its leaders move and the node is killed.
func TestConnectorKafka(t *testing.T) {
	t.Parallel()
	const total = 20_000
	c := harness.NewCluster(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	cert, key, ca := c.ServerCertificate()
	_, _, pair := c.LoadCertificate(cert, key)
	k, err := kfake.NewCluster(kfake.SeedTopics(4, "telemetry"), kfake.TLS(&tls.Config{Certificates: []tls.Certificate{pair}}),
		kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "mqcluster", "secret"))
	setup.Must(t, err)
	defer k.Close()
	var requests atomic.Int32
	k.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		n := requests.Add(1)
		return nil, io.ErrClosedPipe, n == 3 || n == 10
	})
	c.File("lake.password", "secret\n")
	c.SetConnector("lake", "from: [plant/+/telemetry]\nkafka:\n  brokers: [%s]\n  ca_file: %s\n  user: mqcluster\n  password_file: lake.password\n  topic: telemetry", strings.Join(k.ListenAddrs(), ", "), ca)
	harness.ConnectPublisher(t, n.Plain).PubMany(0, total/2, harness.TenTopics)
	n.Kill()
	n.Restart()
	k.ShufflePartitionLeaders()
	p := harness.ConnectPublisher(t, n.Plain)
	p.Pub("plant/large/telemetry", 1, false, strings.Repeat("x", 1_020_000))
	p.PubMany(total/2, total, harness.TenTopics)
	if s := c.AwaitDrained("lake"); s.Refused != 1 {
		t.Errorf("%+v, want one refused", s)
	}
	reader, err := kgo.NewClient(kgo.SeedBrokers(k.ListenAddrs()...), kgo.DialTLSConfig(c.ClientTLS), kgo.ConsumeTopics("telemetry"),
		kgo.SASL(scram.Auth{User: "mqcluster", Pass: "secret"}.AsSha512Mechanism()))
	setup.Must(t, err)
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	got := &harness.SequenceCheck{T: t, Next: map[string]int{}}
	for got.Count() < total && ctx.Err() == nil {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got.Take(string(r.Key), r.Value) })
	}
	if t.Logf("%d records, and %d a second time", got.All, got.Again); got.All != total {
		t.Errorf("want %d", total)
	}
}
