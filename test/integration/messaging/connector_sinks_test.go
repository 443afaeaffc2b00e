//go:build linux

package messaging

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestConnectorWebhook: a server that fails, hangs, drops the connection and answers 429 gets
// everything.
func TestConnectorWebhook(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var posts atomic.Int32
		var quietUntil atomic.Int64
		url, got := harness.StartHook(t, func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.RequestURI() != "/in?key=hush" || r.Header.Get("Idempotency-Key") == "" || time.Now().UnixNano() < quietUntil.Load() {
				t.Errorf("a wrong or an early request: %v %v", r.URL, r.Header)
			}
			switch n := posts.Add(1); {
			case r.Header.Get("Mqtt-Topic") == "plant/b%C3%A4d%0D%0A":
				http.Error(w, "no such\x00\ndevice", http.StatusBadRequest)
			case n == 100, n == 101:
				w.WriteHeader(http.StatusInternalServerError)
			case n == 200:
				<-r.Context().Done()
			case n == 300:
				quietUntil.Store(time.Now().Add(time.Second).UnixNano())
				w.Header().Set("Retry-After", "1")
				w.WriteHeader(http.StatusTooManyRequests)
			case n == 400:
				panic(http.ErrAbortHandler)
			case n == 500:
				http.Redirect(w, r, "/elsewhere", http.StatusFound)
			case n == 600:
				w.WriteHeader(http.StatusUnauthorized)
			default:
				return false
			}
			return true
		})
		c := harness.NewCluster(t, harness.Options{})
		c.SetConnector("hook", "from: [plant/#]\nwebhook: {url: '%s/in?key=hush', timeout: 2s}", url)
		p := harness.ConnectPublisher(t, c.Nodes[0].Plain)
		p.Pub("plant/bäd\r\n", 1, false, "x")
		p.PubMany(0, 1000, harness.TenTopics)
		got.Await(1000)
		if r := c.RefusedMessages("hook"); len(r) != 1 || r[0].Reason != "the server returned 400 Bad Request: no such device" {
			t.Errorf("refused: %+v", r)
		}
		if out := c.Nodes[0].CLI("status"); strings.Contains(out, "hush") || !strings.Contains(out, "could not deliver 1 message") {
			t.Errorf("status:\n%s", out)
		}
		if _, err := c.Nodes[0].TryCLI("", "connector", "rm", "hook"); err == nil {
			t.Error("it was removed with a refused message")
		}
		c.Nodes[0].CLI("connector", "refused", "hook", "--clear")
		if c.AwaitDrained("hook"); len(c.RefusedMessages("hook")) > 0 {
			t.Error("the refused message stays")
		}
		if _, ack, err := c.Nodes[0].TryConnect(harness.Clean("$connect/hook")); err != nil || ack.Reason != 0x85 {
			t.Errorf("a client with the connector's id: %v %v", ack, err)
		}
		c.Nodes[0].CLI("verify")
		c.Nodes[0].CLI("connector", "rm", "hook")
		c.Nodes[0].CLI("connector", "rm", "hook")
	})
}

// TestConnectorTargetAway: while a target is away its messages wait beyond the limit of a session,
// an alarm says so, and nobody else loses anything.
func TestConnectorTargetAway(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var away atomic.Bool
		url, got := harness.StartHook(t, func(w http.ResponseWriter, _ *http.Request) bool {
			down := away.Load()
			if down {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			return down
		})
		c := harness.NewCluster(t, harness.Options{Nodes: harness.Sized(1, 3)})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.max_messages", "1000")
		c.SetConnector("hook", "from: [plant/#]\nwebhook: {url: '%s'}", url)
		other, p := n.Connect(harness.Persistent("other", 3600)), harness.ConnectPublisher(t, n.Plain)
		other.Sub(rawmqtt.Sub("plant/#", 1))
		others := &harness.SequenceCheck{T: t, Next: map[string]int{}}
		away.Store(true)
		length, sent := harness.Sized(7*time.Second, 10*time.Minute), 0
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for ; sent <= 500*int(length/time.Second); sent += 100 {
			p.PubMany(sent, sent+100, harness.TenTopics)
			for _, m := range other.Messages(100, harness.Patience) {
				others.Take(m.Topic, m.Payload)
			}
			<-tick.C
		}
		doctor, _ := harness.CommandBoth(t, "doctor", "--data-dir", n.Dir)
		for _, out := range []string{n.CLI("status"), doctor} {
			harness.Says(t, out, fmt.Sprintf("503 Service Unavailable. %d messages are queued", sent))
		}
		age := n.Metric("mqcluster_connector_backlog_age_seconds")
		if age < length.Seconds()-2 || others.Count() != sent {
			t.Errorf("the oldest message is %v s old; another session got %d of %d", age, others.Count(), sent)
		}
		away.Store(false)
		got.Await(sent)
		t.Logf("%d messages waited for up to %.0f s and arrived", sent, age)
	})
}
