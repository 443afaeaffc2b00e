//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// counted takes messages whose payloads count from 0 for each topic. One may come again; none may
// be passed over.
type counted struct {
	t *testing.T

	mu         sync.Mutex
	next       map[string]int
	all, again int
}

func (c *counted) take(topic string, payload []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch n, err := strconv.Atoi(string(payload)); {
	case err != nil || n > c.next[topic]:
		c.t.Errorf("%s: %.20q came where %d was due", topic, payload, c.next[topic])
		c.next[topic] = n + 1
	case n < c.next[topic]:
		c.again++
	default:
		c.next[topic]++
		c.all++
	}
}

func (c *counted) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all
}

func (c *counted) await(n int) {
	c.t.Helper()
	await(c.t, 4*patience, func() bool { return c.count() >= n }, func() string { return fmt.Sprintf("%d of %d messages have come", c.count(), n) })
}

func tenTopics(i int) (topic, payload string) {
	return fmt.Sprintf("plant/%d/telemetry", i%10), strconv.Itoa(i / 10)
}

// startHook takes what fails does not answer itself.
func startHook(t *testing.T, fails func(http.ResponseWriter, *http.Request) bool) (url string, got *counted) {
	got = &counted{t: t, next: map[string]int{}}
	s := startHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil && !fails(w, r) {
			got.take(r.Header.Get("Mqtt-Topic"), body)
		}
	}))
	return s.URL, got
}

// TestConnectorWebhook: a server that fails, hangs, drops the connection and answers 429 gets
// everything.
func TestConnectorWebhook(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var posts atomic.Int32
		var quietUntil atomic.Int64
		url, got := startHook(t, func(w http.ResponseWriter, r *http.Request) bool {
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
		c := NewCluster(t, Options{})
		c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s/in?key=hush', timeout: 2s}", url)
		p := speaker(t, c.Nodes[0].Plain)
		p.Pub("plant/bäd\r\n", 1, false, "x")
		p.pubMany(0, 1000, tenTopics)
		got.await(1000)
		if r := c.refused("hook"); len(r) != 1 || r[0].Reason != "the server returned 400 Bad Request: no such device" {
			t.Errorf("refused: %+v", r)
		}
		if out := c.Nodes[0].CLI("status"); strings.Contains(out, "hush") || !strings.Contains(out, "could not deliver 1 message") {
			t.Errorf("status:\n%s", out)
		}
		if _, err := c.Nodes[0].TryCLI("", "connector", "rm", "hook"); err == nil {
			t.Error("it was removed with a refused message")
		}
		c.Nodes[0].CLI("connector", "refused", "hook", "--clear")
		if c.drained("hook"); len(c.refused("hook")) > 0 {
			t.Error("the refused message stays")
		}
		if _, ack, err := c.Nodes[0].TryConnect(clean("$connect/hook")); err != nil || ack.Reason != 0x85 {
			t.Errorf("a client with the connector's id: %v %v", ack, err)
		}
		c.Nodes[0].CLI("verify")
		c.Nodes[0].CLI("connector", "rm", "hook")
		c.Nodes[0].CLI("connector", "rm", "hook")
	})
}

// TestConnectorMoves tells for how long a target gets nothing when the connector's node stops,
// dies or hangs. The bounds hold on a quiet machine, and so count with E2E_LONG only.
func TestConnectorMoves(t *testing.T) {
	if !long() {
		t.Parallel()
	}
	var last, gap atomic.Int64
	url, got := startHook(t, func(http.ResponseWriter, *http.Request) bool {
		now := time.Now().UnixNano()
		gap.Store(max(gap.Load(), now-last.Swap(now)))
		time.Sleep(10 * time.Millisecond) // so that the backlog lasts
		return false
	})
	c := NewCluster(t, Options{})
	c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s'}", url)
	speaker(t, c.Nodes[0].Plain).pubMany(0, 20_000, tenTopics)
	for i := range whole(2, 9) {
		fault := []struct {
			name     string
			do, undo func(*Node)
			bound    time.Duration
		}{{"stop", (*Node).Stop, (*Node).Start, 2 * time.Second}, {"freeze", (*Node).Pause, (*Node).Resume, 8 * time.Second}, {"kill -9", (*Node).Kill, (*Node).Start, 8 * time.Second}}[i%3]
		got.await(got.count() + 5)
		n := c.owner("hook")
		led := n == c.Leader()
		gap.Store(0)
		fault.do(n)
		got.await(got.count() + 5)
		took := time.Duration(gap.Load())
		if t.Logf("%s, leader %t: a gap of %v", fault.name, led, ms(took)); long() && took > fault.bound {
			t.Errorf("want %v at most", fault.bound)
		}
		fault.undo(n)
		c.WaitWhole()
	}
}

// TestConnectorTargetAway: while a target is away its messages wait beyond the limit of a session,
// an alarm says so, and nobody else loses anything.
func TestConnectorTargetAway(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var away atomic.Bool
		url, got := startHook(t, func(w http.ResponseWriter, _ *http.Request) bool {
			down := away.Load()
			if down {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			return down
		})
		c := NewCluster(t, Options{Nodes: whole(1, 3)})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.max_messages", "1000")
		c.setConnector("hook", "from: [plant/#]\nwebhook: {url: '%s'}", url)
		other, p := n.Connect(persistent("other", 3600)), speaker(t, n.Plain)
		other.Sub(rawmqtt.Sub("plant/#", 1))
		others := &counted{t: t, next: map[string]int{}}
		away.Store(true)
		length, sent := whole(7*time.Second, 10*time.Minute), 0
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for ; sent <= 500*int(length/time.Second); sent += 100 {
			p.pubMany(sent, sent+100, tenTopics)
			for _, m := range other.Messages(100, patience) {
				others.take(m.Topic, m.Payload)
			}
			<-tick.C
		}
		doctor, _ := commandBoth(t, "doctor", "--data-dir", n.Dir)
		for _, out := range []string{n.CLI("status"), doctor} {
			says(t, out, fmt.Sprintf("503 Service Unavailable. %d messages are queued", sent))
		}
		age := n.Metric("mqcluster_connector_backlog_age_seconds")
		if age < length.Seconds()-2 || others.count() != sent {
			t.Errorf("the oldest message is %v s old; another session got %d of %d", age, others.count(), sent)
		}
		away.Store(false)
		got.await(sent)
		t.Logf("%d messages waited for up to %.0f s and arrived", sent, age)
	})
}

// TestConnectorKafka: everything arrives in the order of its topic, by TLS and SCRAM, although Kafka
// drops connections, its leaders move and the node is killed.
func TestConnectorKafka(t *testing.T) {
	t.Parallel()
	const total = 20_000
	c := NewCluster(t, Options{Nodes: 1})
	n := c.Nodes[0]
	cert, key, ca := c.serverCertificate()
	_, _, pair := c.loadCertificate(cert, key)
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
	c.file("lake.password", "secret\n")
	c.setConnector("lake", "from: [plant/+/telemetry]\nkafka:\n  brokers: [%s]\n  ca_file: %s\n  user: mqcluster\n  password_file: lake.password\n  topic: telemetry", strings.Join(k.ListenAddrs(), ", "), ca)
	speaker(t, n.Plain).pubMany(0, total/2, tenTopics)
	n.Kill()
	n.Restart()
	k.ShufflePartitionLeaders()
	p := speaker(t, n.Plain)
	p.Pub("plant/large/telemetry", 1, false, strings.Repeat("x", 1_020_000))
	p.pubMany(total/2, total, tenTopics)
	if s := c.drained("lake"); s.Refused != 1 {
		t.Errorf("%+v, want one refused", s)
	}
	reader, err := kgo.NewClient(kgo.SeedBrokers(k.ListenAddrs()...), kgo.DialTLSConfig(c.ClientTLS), kgo.ConsumeTopics("telemetry"),
		kgo.SASL(scram.Auth{User: "mqcluster", Pass: "secret"}.AsSha512Mechanism()))
	setup.Must(t, err)
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	got := &counted{t: t, next: map[string]int{}}
	for got.count() < total && ctx.Err() == nil {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got.take(string(r.Key), r.Value) })
	}
	if t.Logf("%d records, and %d a second time", got.all, got.again); got.all != total {
		t.Errorf("want %d", total)
	}
}
