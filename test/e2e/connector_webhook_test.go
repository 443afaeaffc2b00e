//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/mqcluster/mqcluster/test/support/daemon"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestWebhookKeepsUp: a server with TLS and an API key that takes 50 ms gets each message of 100
// topics once and in order. Statuses that are its own fault reject nothing, and the key stays secret.
func TestWebhookKeepsUp(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const key = "hush-4f1c9a7e"
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		got := &counted{t: t, next: map[string]int{}}
		var status, flying, most atomic.Int32
		s := inprocess.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			most.Store(max(most.Load(), flying.Add(1)))
			defer flying.Add(-1)
			time.Sleep(50 * time.Millisecond) // the server's work
			switch body, err := io.ReadAll(r.Body); {
			case r.Header.Get("X-Api-Key") != key:
				t.Errorf("no key in %v", r.Header)
			case status.Load() != 0:
				w.WriteHeader(int(status.Load()))
			case err == nil:
				got.take(r.Header.Get("Mqtt-Topic"), body)
				w.WriteHeader(http.StatusSeeOther)
			}
		}))
		certFile, keyFile, ca := c.serverCertificate()
		_, _, pair := c.loadCertificate(certFile, keyFile)
		s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
		s.StartTLS()
		defer s.Close()
		c.file("api.key", key+"\n")
		c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s', ca_file: %s, timeout: 1m, header_files: {X-Api-Key: api.key}, parallel: 64, expect: {status: [303]}}", s.URL, ca)

		p, total := speaker(t, n.Plain), whole(2000, 20_000)
		reading := func(i int) (topic, payload string) { return fmt.Sprint("plant/", i%100), strconv.Itoa(i / 100) }
		began := time.Now()
		p.pubMany(0, total, reading)
		got.await(total)
		t.Logf("%.0f messages/s, %d requests at once", float64(total)/time.Since(began).Seconds(), most.Load())

		status.Store(http.StatusConflict)
		p.pubMany(total, total+300, reading)
		for _, code := range []int32{http.StatusConflict, http.StatusUnsupportedMediaType, http.StatusProxyAuthRequired} {
			status.Store(code)
			c.awaitConnector("hook", func(s connectorState) bool { return strings.Contains(s.Problem, fmt.Sprint("returned ", code)) })
		}
		shown := n.CLI("connector", "show", "hook") + n.CLI("connector", "show", "hook", "-o", "json") + n.CLI("status")
		status.Store(0)
		got.await(total + 300)
		if state := c.drained("hook"); state.Refused != 0 || most.Load() < 2 || got.again != 0 {
			t.Errorf("%+v after %d requests at once and %d repeats", state, most.Load(), got.again)
		}

		if strings.Contains(shown, key) {
			t.Errorf("the key is shown:\n%s", shown)
		}
		_ = filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				if content, _ := os.ReadFile(path); strings.Contains(string(content), key) {
					t.Errorf("the key is in %s", path)
				}
			}
			return nil
		})
	})
}

// TestWebhookPoison: with parallel requests, a message that always gets a 503 is the one that skip
// sets aside. Neither the retries nor a topic that outlasts one write make another come twice.
func TestWebhookPoison(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		url, got := startHook(t, func(w http.ResponseWriter, r *http.Request) bool {
			topic := r.Header.Get("Mqtt-Topic")
			if topic == "plant/0/telemetry" {
				time.Sleep(100 * time.Millisecond) // the server's work
			}
			if topic == "plant/poison" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			return topic == "plant/poison"
		})
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s', timeout: 1m, parallel: 4}", url)
		n.CLI("connector", "pause", "hook")
		p := speaker(t, n.Plain)
		p.pubMany(0, 300, tenTopics)
		p.Pub("plant/poison", 1, false, "x")
		p.pubMany(300, 400, tenTopics)
		n.CLI("connector", "resume", "hook")
		got.await(300)
		c.awaitConnector("hook", func(s connectorState) bool { return strings.Contains(s.Problem, "returned 503") && s.Backlog <= 101 })
		got.mu.Lock()
		before := got.again
		got.mu.Unlock()
		n.CLI("connector", "skip", "hook") // which restarts the connector: messages that overtook this one come again
		got.await(400)
		c.drained("hook")
		if r := c.refused("hook"); len(r) != 1 || r[0].Topic != "plant/poison" || before != 0 || got.again > 100 {
			t.Errorf("refused %+v, with %d repeats before the skip and %d in all", r, before, got.again)
		}
	})
}

// TestWebhookAndKafkaGetRows: a dry run shows what would be sent and sends it only when asked, and
// the same files then carry what devices publish.
func TestWebhookAndKafkaGetRows(t *testing.T) {
	t.Parallel()
	influx := daemon.InfluxDB(t)
	daemon.InfluxQL(t, influx, "CREATE DATABASE plant")
	k, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "rows"))
	setup.Must(t, err)
	defer k.Close()
	c := NewCluster(t, Options{Nodes: 1})
	n := c.Nodes[0]
	c.file("key", "hush-key")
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
		try := []string{"connector", "set", c.file("try.yaml", "name: "+sink.name+"\n"+head+sink.section), "--dry-run", "--topic", "plant/h1", "--message", readings(0)}
		if out := n.CLI(try...); !strings.Contains(out, sink.shown) || strings.Contains(out, "hush") || sink.rows() != 0 {
			t.Errorf("%s has %d rows after\n%s", sink.name, sink.rows(), out)
		}
		out := n.CLI(append(try, "--send")...)
		if t.Log(out); strings.Contains(out, "hush") || sink.rows() != 2 {
			t.Errorf("%s has %d rows after --send", sink.name, sink.rows())
		}
		c.setConnector(sink.name, "%s", head+sink.section)
		p := speaker(t, n.Plain)
		p.Pub("plant/off", 1, false, readings(0))
		p.pubMany(1, 201, func(i int) (string, string) { return fmt.Sprint("plant/h", i%5), readings(i) })
		if s := c.drained(sink.name); s.Refused != 0 || sink.rows() != 402 {
			t.Errorf("%s has %d rows: %+v", sink.name, sink.rows(), s)
		}
	}
}
