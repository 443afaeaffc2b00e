//go:build linux

package harness

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// QueueCounts are those of connector show.
type QueueCounts struct{ Delivered, Waiting, Rejected, Expired, Dropped int }

func (q QueueCounts) Sum() int { return q.Delivered + q.Waiting + q.Rejected + q.Expired + q.Dropped }

func (c *Cluster) AwaitQueueCounts(name, what string, is func(QueueCounts) bool) QueueCounts {
	c.T.Helper()
	var s struct {
		ConnectorState
		Counts QueueCounts
	}
	Await(c.T, 3*Patience, func() bool {
		c.Ask(&s, "connector", "show", name)
		return is(s.Counts)
	}, func() string { return fmt.Sprintf("connector %s is %+v, want %s", name, s, what) })
	return s.Counts
}

func (c *Cluster) WantQueueCounts(name string, want QueueCounts) {
	c.T.Helper()
	c.AwaitQueueCounts(name, fmt.Sprintf("%+v", want), func(got QueueCounts) bool { return got == want })
}

func (c *Cluster) EditQueueConnector(name, format string, args ...any) {
	c.T.Helper()
	c.Running()[0].CLI("connector", "set", c.File(name+".yaml", "name: "+name+"\n"+fmt.Sprintf(format, args...)))
}

func QueueNumbers(topic string) func(int) (string, string) {
	return func(i int) (string, string) { return topic, strconv.Itoa(i) }
}

// PubQueueExpiring publishes a message that lives for a second.
func (c *Client) PubQueueExpiring(topic, payload string) {
	c.T.Helper()
	m := rawmqtt.Publish{Topic: topic, QoS: 1, ID: c.Next(), Payload: []byte(payload), Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.MessageExpiry, 1)}}
	setup.Must(c.T, c.Send(m.Packet(c.Version)))
	if p, err := c.Read(Patience); err != nil || p.Type != rawmqtt.PUBACK {
		c.T.Fatalf("no PUBACK: %v %v", p, err)
	}
}

// QueueLifetime is a little longer than such a message lives.
const QueueLifetime = 1500 * time.Millisecond

// QueueHook answers 503 to the payload "poison", which blocks the queue, and 400 to "bad", until it is cured.
type QueueHook struct {
	URL   string
	Cured atomic.Bool

	mu  sync.Mutex
	got []string
}

func StartQueueHook(t *testing.T) *QueueHook {
	h := new(QueueHook)
	s := StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if status := map[string]int{"poison": 503, "bad": 400}[string(body)]; status != 0 && !h.Cured.Load() {
			w.WriteHeader(status)
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.got = append(h.got, string(body))
	}))
	h.URL = s.URL
	return h
}

func (h *QueueHook) Wants(t *testing.T, want ...string) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Equal(h.got, want) {
		t.Fatalf("the webhook got %q, want %q", h.got, want)
	}
	h.got = nil
}
