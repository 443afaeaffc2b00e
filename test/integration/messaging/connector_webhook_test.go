//go:build linux

package messaging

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

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestWebhookKeepsUp: a server with TLS and an API key that takes 50 ms gets each message of 100
// topics once and in order. Statuses that are its own fault reject nothing, and the key stays secret.
func TestWebhookKeepsUp(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const key = "hush-4f1c9a7e"
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		got := &harness.SequenceCheck{T: t, Next: map[string]int{}}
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
				got.Take(r.Header.Get("Mqtt-Topic"), body)
				w.WriteHeader(http.StatusSeeOther)
			}
		}))
		certFile, keyFile, ca := c.ServerCertificate()
		_, _, pair := c.LoadCertificate(certFile, keyFile)
		s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
		s.StartTLS()
		defer s.Close()
		c.File("api.key", key+"\n")
		c.SetConnector("hook", "from: [plant/#]\nwebhook: {url: '%s', ca_file: %s, timeout: 1m, header_files: {X-Api-Key: api.key}, parallel: 64, expect: {status: [303]}}", s.URL, ca)

		p, total := harness.ConnectPublisher(t, n.Plain), harness.Sized(2000, 20_000)
		reading := func(i int) (topic, payload string) { return fmt.Sprint("plant/", i%100), strconv.Itoa(i / 100) }
		began := time.Now()
		p.PubMany(0, total, reading)
		got.Await(total)
		t.Logf("%.0f messages/s, %d requests at once", float64(total)/time.Since(began).Seconds(), most.Load())

		status.Store(http.StatusConflict)
		p.PubMany(total, total+300, reading)
		for _, code := range []int32{http.StatusConflict, http.StatusUnsupportedMediaType, http.StatusProxyAuthRequired} {
			status.Store(code)
			c.AwaitConnector("hook", func(s harness.ConnectorState) bool { return strings.Contains(s.Problem, fmt.Sprint("returned ", code)) })
		}
		shown := n.CLI("connector", "show", "hook") + n.CLI("connector", "show", "hook", "-o", "json") + n.CLI("status")
		status.Store(0)
		got.Await(total + 300)
		if state := c.AwaitDrained("hook"); state.Refused != 0 || most.Load() < 2 || got.Again != 0 {
			t.Errorf("%+v after %d requests at once and %d repeats", state, most.Load(), got.Again)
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
		url, got := harness.StartHook(t, func(w http.ResponseWriter, r *http.Request) bool {
			topic := r.Header.Get("Mqtt-Topic")
			if topic == "plant/0/telemetry" {
				time.Sleep(100 * time.Millisecond) // the server's work
			}
			if topic == "plant/poison" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			return topic == "plant/poison"
		})
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		c.SetConnector("hook", "from: [plant/#]\nwebhook: {url: '%s', timeout: 1m, parallel: 4}", url)
		n.CLI("connector", "pause", "hook")
		p := harness.ConnectPublisher(t, n.Plain)
		p.PubMany(0, 300, harness.TenTopics)
		p.Pub("plant/poison", 1, false, "x")
		p.PubMany(300, 400, harness.TenTopics)
		n.CLI("connector", "resume", "hook")
		got.Await(300)
		c.AwaitConnector("hook", func(s harness.ConnectorState) bool {
			return strings.Contains(s.Problem, "returned 503") && s.Backlog <= 101
		})
		got.Mu.Lock()
		before := got.Again
		got.Mu.Unlock()
		n.CLI("connector", "skip", "hook") // which restarts the connector: messages that overtook this one come again
		got.Await(400)
		c.AwaitDrained("hook")
		if r := c.RefusedMessages("hook"); len(r) != 1 || r[0].Topic != "plant/poison" || before != 0 || got.Again > 100 {
			t.Errorf("refused %+v, with %d repeats before the skip and %d in all", r, before, got.Again)
		}
	})
}
