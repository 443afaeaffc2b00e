//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// queueCounts are those of connector show.
type queueCounts struct{ Delivered, Waiting, Rejected, Expired, Dropped int }

func (q queueCounts) sum() int { return q.Delivered + q.Waiting + q.Rejected + q.Expired + q.Dropped }

func (c *Cluster) awaitQueueCounts(name, what string, is func(queueCounts) bool) queueCounts {
	c.t.Helper()
	var s struct {
		connectorState
		Counts queueCounts
	}
	await(c.t, 3*patience, func() bool {
		c.ask(&s, "connector", "show", name)
		return is(s.Counts)
	}, func() string { return fmt.Sprintf("connector %s is %+v, want %s", name, s, what) })
	return s.Counts
}

func (c *Cluster) wantQueueCounts(name string, want queueCounts) {
	c.t.Helper()
	c.awaitQueueCounts(name, fmt.Sprintf("%+v", want), func(got queueCounts) bool { return got == want })
}

func (c *Cluster) awaitQueueRejecting(name string) {
	c.t.Helper()
	c.awaitConnector(name, func(s connectorState) bool {
		return s.State == "waiting" && strings.HasPrefix(s.Problem, "every message is rejected")
	})
}

func (c *Cluster) editQueueConnector(name, format string, args ...any) {
	c.t.Helper()
	c.Running()[0].CLI("connector", "set", c.file(name+".yaml", "name: "+name+"\n"+fmt.Sprintf(format, args...)))
}

func queueNumbers(topic string) func(int) (string, string) {
	return func(i int) (string, string) { return topic, strconv.Itoa(i) }
}

// pubQueueExpiring publishes a message that lives for a second.
func (c *Client) pubQueueExpiring(topic, payload string) {
	c.t.Helper()
	m := rawmqtt.Publish{Topic: topic, QoS: 1, ID: c.next(), Payload: []byte(payload), Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.MessageExpiry, 1)}}
	setup.Must(c.t, c.Send(m.Packet(c.Version)))
	if p, err := c.Read(patience); err != nil || p.Type != rawmqtt.PUBACK {
		c.t.Fatalf("no PUBACK: %v %v", p, err)
	}
}

// queueLifetime is a little longer than such a message lives.
const queueLifetime = 1500 * time.Millisecond

// TestConnectorQueueEdits: neither an edit nor a table that rejects every row
// loses a message, and a retried one keeps its time, position and client.
func TestConnectorQueueEdits(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1})
	d, n := startPostgres(t, c), c.Nodes[0]
	d.psql(`CREATE TABLE h (time timestamptz, source bigint, at bigint, client text, payload bytea CONSTRAINT odd CHECK (payload <> '77'), UNIQUE (source, at, time)) PARTITION BY RANGE (time)`)
	c.setConnector("h", "from: [plant/+/temp]\n%s", d.section(d.address, "h"))
	d.crash()
	p, other := n.Connect(clean("device")), listen(t, n.Plain, "plant/b")
	p.pubMany(0, 200, queueNumbers("plant/a/temp"))
	c.editQueueConnector("h", "from: [plant/#]\n%s", d.section(d.address, "h"))
	p.pubMany(200, 300, queueNumbers("plant/a/temp"))
	d.start()
	c.editQueueConnector("h", "from: [plant/b, plant/+]\n%s", d.section(d.address, "h"))
	c.awaitConnector("h", func(s connectorState) bool {
		return s.State == "waiting" && strings.Contains(s.Problem, "no partition")
	})
	d.psql("CREATE TABLE h1 PARTITION OF h (CONSTRAINT wrong CHECK (client = 'nobody')) FOR VALUES FROM (MINVALUE) TO (MAXVALUE)")
	c.awaitQueueRejecting("h")
	says(t, n.CLI("status"), "every message is rejected", "wrong", "300 messages are queued", "connector skip h")
	if n.Metric("mqcluster_connector_rejecting") != 1 {
		t.Error("the metric does not say it")
	}
	c.wantQueueCounts("h", queueCounts{Waiting: 300})
	d.psql("ALTER TABLE h1 DROP CONSTRAINT wrong")
	c.wantQueueCounts("h", queueCounts{Delivered: 299, Rejected: 1})
	c.drained("h")

	p.Pub("plant/b", 1, false, "77")
	other.wants("plant/b=77")
	c.wantQueueCounts("h", queueCounts{Delivered: 299, Rejected: 2})
	says(t, n.CLI("connector", "refused", "h", "--retry"), "2 messages")
	c.wantQueueCounts("h", queueCounts{Delivered: 299, Rejected: 2})
	var refused []struct {
		Time     time.Time
		Position uint64
	}
	c.ask(&refused, "connector", "refused", "h")
	d.psql("ALTER TABLE h DROP CONSTRAINT odd")
	n.CLI("connector", "refused", "h", "--retry")
	c.wantQueueCounts("h", queueCounts{Delivered: 301})
	d.wants(fmt.Sprintf("SELECT client FROM h WHERE at = %d AND time = '%s'", refused[0].Position, refused[0].Time.Format(time.RFC3339Nano)), "device")
	d.wants("SELECT count(*) FROM (SELECT payload, row_number() OVER (ORDER BY time, at) - 1 AS n FROM h) r WHERE payload = n::text::bytea", "300")
	p.Pub("plant/b", 1, false, "last")
	other.wants("plant/b=last")
}

// queueHook answers 503 to the payload "poison", which blocks the queue, and 400 to "bad", until it is cured.
type queueHook struct {
	url   string
	cured atomic.Bool

	mu  sync.Mutex
	got []string
}

func startQueueHook(t *testing.T) *queueHook {
	h := new(queueHook)
	s := startHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if status := map[string]int{"poison": 503, "bad": 400}[string(body)]; status != 0 && !h.cured.Load() {
			w.WriteHeader(status)
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.got = append(h.got, string(body))
	}))
	h.url = s.URL
	return h
}

func (h *queueHook) wants(t *testing.T, want ...string) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Equal(h.got, want) {
		t.Fatalf("the webhook got %q, want %q", h.got, want)
	}
	h.got = nil
}

// TestConnectorQueueCommands: skip, pause, a limit, an expiry and --clear each show in their count, which
// outlasts a restart and a restore.
func TestConnectorQueueCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := NewCluster(t, Options{Nodes: 1}), startQueueHook(t)
		n := c.Nodes[0]
		c.setConnector("hook", "from: [plant/#]\nqueue: {max_messages: 10}\nwebhook: {url: '%s'}", h.url)
		p := speaker(t, n.Plain)
		for _, payload := range []string{"a", "poison", "b"} {
			p.Pub("plant/x", 1, false, payload)
		}
		c.wantQueueCounts("hook", queueCounts{Delivered: 1, Waiting: 2})
		says(t, n.CLI("connector", "skip", "hook"), "1 message of connector hook set aside")
		c.wantQueueCounts("hook", queueCounts{Delivered: 2, Rejected: 1})
		says(t, n.CLI("connector", "refused", "hook"), "set aside by an operator")
		says(t, n.CLI("connector", "skip", "hook", "--all"), "0 messages")
		h.wants(t, "a", "b")

		n.CLI("connector", "pause", "hook")
		p.pubMany(0, 30, queueNumbers("plant/x"))
		kept := c.awaitQueueCounts("hook", "at most 10 that wait", func(q queueCounts) bool { return q.sum() == 33 && q.Waiting <= 10 }).Waiting
		says(t, n.CLI("status"), "Connector hook is paused", "has reached a queue limit")
		n.Stop()
		n.Restart()
		c.editQueueConnector("hook", "from: [plant/+]\nwebhook: {url: '%s'}", h.url)
		speaker(t, n.Plain).pubQueueExpiring("plant/x", "late")
		time.Sleep(queueLifetime)
		says(t, n.CLI("connector", "show", "hook"), "paused", fmt.Sprintf("2 delivered, %d waiting, 1 rejected, 0 expired, %d dropped", kept+1, 30-kept))
		h.wants(t)
		n.CLI("connector", "resume", "hook")
		want := queueCounts{Delivered: 2 + kept, Rejected: 1, Expired: 1, Dropped: 30 - kept}
		c.wantQueueCounts("hook", want)
		h.wants(t, strings.Fields("20 21 22 23 24 25 26 27 28 29")[10-kept:]...)

		h.cured.Store(true)
		n.CLI("connector", "refused", "hook", "--retry")
		want.Delivered, want.Rejected = want.Delivered+1, 0
		c.wantQueueCounts("hook", want)
		h.wants(t, "poison")
		h.cured.Store(false)
		speaker(t, n.Plain).Pub("plant/x", 1, false, "bad")
		c.awaitQueueCounts("hook", "a rejected one", func(q queueCounts) bool { return q.Rejected == 1 })
		n.CLI("connector", "refused", "hook", "--clear")
		want.Dropped++
		if c.wantQueueCounts("hook", want); n.Metric(`mqcluster_connector_outcome_messages{connector="hook",outcome="dropped"}`) != float64(want.Dropped) {
			t.Error("the metric differs")
		}
		for _, args := range [][]string{{"pause", "none"}, {"skip", "none"}, {"refused", "none", "--retry"}, {"skip", "hook", "--count", "0"}, {"refused", "hook", "--retry", "--clear"}} {
			n.refusesCLI(append([]string{"connector"}, args...))
		}

		c.editQueueConnector("hook", "from: [plant/+]\nmap: {when: 'topic != \"plant/noise\"'}\nwebhook: {url: '%s'}", h.url)
		speaker(t, n.Plain).pubMany(0, 3, queueNumbers("plant/noise"))
		want.Delivered += 3
		c.wantQueueCounts("hook", want)
		n.CLI("connector", "pause", "hook")
		v := newVault(t)
		path, _ := v.take(n, "counts.mqb", "--ca-key")
		n.Kill()
		c = v.restore(path)
		c.wantQueueCounts("hook", want)
		says(t, c.Nodes[0].CLI("connector", "show", "hook"), "paused", "3 of the delivered")
	})
}

func TestConnectorQueueCommandsKeepToTheLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := NewCluster(t, Options{Nodes: 1}), startQueueHook(t)
		n, p := c.Nodes[0], speaker(t, c.Nodes[0].Plain)
		const file = "from: [plant/#]\nqueue: {max_messages: %d}\nwebhook: {url: '%s'}"
		c.setConnector("hook", file, 10, h.url)
		n.CLI("connector", "pause", "hook")
		p.pubMany(0, 8, queueNumbers("plant/x"))
		n.CLI("connector", "skip", "hook", "--all")
		p.pubMany(0, 8, queueNumbers("plant/x"))
		lower := "name: hook\n" + fmt.Sprintf(file, 5, h.url)
		for _, tt := range [][2]string{
			{"refused hook --retry", "7 messages still rejected"}, {"skip hook --all", "6 messages still waiting"},
			{"set - --dry-run", "oldest of 6 waiting"}, {"set -", "oldest of 10 rejected"},
		} {
			out, err := n.TryCLI(lower, strings.Fields("connector "+tt[0])...)
			if err == nil {
				t.Errorf("%s succeeds", tt[0])
			}
			says(t, fmt.Sprint(out, err), tt[1], "queue.max_messages")
		}
		c.wantQueueCounts("hook", queueCounts{Waiting: 6, Rejected: 10})
		if out, err := n.TryCLI(lower, "connector", "set", "-", "--force"); err != nil {
			t.Fatal(out, err)
		}
		c.awaitQueueCounts("hook", "the forced loss", func(q queueCounts) bool { return q.Dropped > 0 })
	})
}

// TestConnectorQueueSparesOtherSessions: at the cluster's limit a connector whose target is down loses its own
// messages, and not the commands that wait for a valve.
func TestConnectorQueueSparesOtherSessions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.total_messages", "2000")
		c.editQueueConnector("h", "from: [plant/#]\nwebhook: {url: 'http://%s'}", freeAddress(t))
		valve, p := n.Connect(persistent("valve", 3600)), speaker(t, n.Plain)
		valve.Sub(rawmqtt.Sub("cmd/valve", 1))
		valve.AutoAck = false
		p.pubMany(0, 5, queueNumbers("cmd/valve"))
		valve.Close()
		for i := range 3000 {
			p.Pub("plant/a", 0, false, strconv.Itoa(i))
		}
		c.awaitQueueCounts("h", "3000, of which 2000 wait at most", func(q queueCounts) bool { return q.sum() == 3000 && q.Waiting <= 2000 && q.Waiting > 1800 })
		n.Connect(persistent("valve", 3600)).Messages(5, patience)
	})
}

// TestConnectorQueueOfABridge: an edit of the rules and a wrong permission at the other broker lose nothing.
func TestConnectorQueueOfABridge(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1})
	n, rights := c.Nodes[0], c.file("rights", "topic read #\n")
	m := startMosquitto(t, "acl_file "+rights+"\n")
	allow := func(lines string) {
		m.write(rights, "topic read #\n"+lines)
		setup.Must(t, m.cmd.Process.Signal(syscall.SIGHUP))
	}
	const file = "mqtt: {address: 'tcp://%s', topics: ['%s']}"
	c.setConnector("up", file, m.address, "# out 2 plant/ old/")
	n.CLI("connector", "pause", "up")
	far, p := listen(t, m.address, "#"), speaker(t, n.Plain)
	p.pubQueueExpiring("plant/a", "late")
	p.pubMany(0, 299, queueNumbers("plant/a"))
	p.Pub("plant/a", 2, false, "299")
	c.editQueueConnector("up", file, m.address, "# out 1 hall/ new/")
	time.Sleep(queueLifetime)
	n.CLI("connector", "resume", "up")
	c.awaitQueueRejecting("up")
	c.wantQueueCounts("up", queueCounts{Waiting: 300, Expired: 1})
	allow("topic write old/#\ntopic write new/good\n")
	c.wantQueueCounts("up", queueCounts{Delivered: 300, Expired: 1})
	seen := 0
	for seen < 300 {
		if got := far.Messages(1, patience)[0]; got.Topic == "old/a" && string(got.Payload) == strconv.Itoa(seen) {
			seen++
		}
	}

	c.drained("up")
	p.pubMany(0, 40, queueNumbers("hall/denied"))
	p.Pub("hall/good", 1, false, "x")
	p.Pub("hall/denied", 1, false, "40")
	c.wantQueueCounts("up", queueCounts{Delivered: 301, Rejected: 41, Expired: 1})
	allow("topic write #\n")
	await(t, patience, func() bool {
		n.CLI("connector", "refused", "up", "--retry")
		return c.drained("up").Refused == 0
	}, func() string { return "messages stay refused" })
	c.wantQueueCounts("up", queueCounts{Delivered: 342, Expired: 1})
}
