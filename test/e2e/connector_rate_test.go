//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// quotaBroker accepts 100 publishes a second after a burst, as AWS IoT Core does. It ignores the others, or
// answers them with Quota exceeded.
type quotaBroker struct {
	version string
	burst   int
	answers bool

	mu                     sync.Mutex
	got                    []string
	discarded, connections int
}

func (b *quotaBroker) serve(conn net.Conn) {
	c, quota := rawmqtt.New(conn, 5), rate.NewLimiter(100, b.burst)
	for p, err := c.Read(time.Minute); err == nil; p, err = c.Read(time.Minute) {
		b.mu.Lock()
		switch {
		case p.Type == rawmqtt.CONNECT:
			b.connections++
			_ = c.Send(rawmqtt.ConnackPacket(c.Version, b.connections > 1, 0))
		case p.Type == rawmqtt.PINGREQ:
			_ = c.Send(rawmqtt.Frame(rawmqtt.PINGRESP<<4, nil))
		case p.Type != rawmqtt.PUBLISH:
		case quota.Allow():
			b.got = append(b.got, string(p.Payload))
			_ = c.Ack(p)
		case b.answers:
			_ = c.Send(rawmqtt.AckPacket(5, rawmqtt.PUBACK, p.ID, 0x97))
			fallthrough
		default:
			b.discarded++
		}
		b.mu.Unlock()
	}
}

func (c *Cluster) awaitThrottled(name string) {
	c.t.Helper()
	var shown string
	await(c.t, patience, func() bool {
		shown = c.Running()[0].CLI("connector", "show", name)
		return strings.Contains(shown, "holding messages back") && strings.Contains(shown, "running on node")
	}, func() string { return shown })
}

// TestConnectorRateOfTheAWSRecipe delivers a backlog to three brokers that enforce a quota in different ways.
func TestConnectorRateOfTheAWSRecipe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		page, err := os.ReadFile("../../docs/guides/bridges.md")
		recipe := regexp.MustCompile("name: aws\n[^`]*(rate: \\S+)").FindSubmatch(page)
		if recipe == nil {
			t.Fatalf("the AWS recipe has no rate: %v", err)
		}
		c := NewCluster(t, Options{Nodes: 1})
		brokers := map[string]*quotaBroker{
			"drops": {version: "3.1.1", burst: 500}, "strict": {version: "3.1.1", burst: 100}, "answers": {version: "5", burst: 500, answers: true},
		}
		for name, b := range brokers {
			c.setConnector(name, "mqtt: {address: 'tcp://%s', version: '%s', try_private: false, connect_properties: false, %s, topics: [plant/# out 1]}",
				bridgeServer(t, b.serve), b.version, recipe[1])
		}
		var want []string
		speaker(t, c.Nodes[0].Plain).pubMany(0, 800, func(i int) (topic, payload string) {
			want = append(want, strconv.Itoa(i))
			return "plant/a", want[i]
		})
		for name, b := range brokers {
			c.drained(name)
			b.mu.Lock()
			if !slices.Equal(b.got, want) || b.discarded != 0 || b.connections != 1 {
				t.Errorf("%s: %d discarded, %d connections, got %v", name, b.discarded, b.connections, b.got)
			}
			b.mu.Unlock()
		}
	})
}

// TestConnectorRateHoldsOnlyOutgoingMessages: at one message an hour, incoming messages pass, excess QoS 0
// messages are counted, and an edit takes effect.
func TestConnectorRateHoldsOnlyOutgoingMessages(t *testing.T) {
	t.Parallel()
	c, m := NewCluster(t, Options{Nodes: 1}), startMosquitto(t, "")
	n := c.Nodes[0]
	const file = "mqtt: {address: 'tcp://%s', window: 5, rate: %s, topics: [up/# out 2, down/# in 1]}"
	c.setConnector("b", file, m.address, "1/h")
	here, near, far := speaker(t, n.Plain), listen(t, n.Plain, "down/#"), speaker(t, m.address)
	far.Sub(rawmqtt.Sub("up/#", 0)) // Mosquitto's own window could change the order.
	here.Pub("up/a", 1, false, "first")
	c.awaitThrottled("b")
	speaker(t, m.address).pubMany(0, 50, func(i int) (topic, payload string) { return "down/a", strconv.Itoa(i) })
	near.Messages(50, patience)
	says(t, n.CLI("export"), "rate: 1/h")
	for range 51_000 {
		here.Pub("up/a", 0, false, "excess")
	}
	const dropped = `mqcluster_broker_dropped_messages_total{reason="queue_full"}` // beyond a buffer of 50,000
	await(t, patience, func() bool { return n.Metric(dropped) == 1000 }, func() string { return fmt.Sprint(n.Metric(dropped), " dropped") })

	c.setConnector("b", file, m.address, "50/s")
	far.wants("up/a=first")
	arriveInOrder := func(n int) {
		t.Helper()
		for i, got := range far.Messages(n, patience) {
			if string(got.Payload) != strconv.Itoa(i) {
				t.Fatalf("message %d is %s", i, got.Payload)
			}
		}
	}
	here.pubTwice("up/a", 0, 30)
	arriveInOrder(30)
	// This backlog takes longer than QoS 0 would wait for it without a rate.
	here.pubMany(0, 150, func(i int) (topic, payload string) { return "up/a", strconv.Itoa(i) })
	here.Pub("up/a", 0, false, "150")
	arriveInOrder(151)
	c.drained("b")
}

// TestConnectorRateOfAWebhook: a webhook waits for its rate, and an edit releases its backlog.
func TestConnectorRateOfAWebhook(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := NewCluster(t, Options{Nodes: 1}), startQueueHook(t)
		const file = "from: [plant/#]\nwebhook: {url: '%s', rate: %s}"
		c.setConnector("hook", file, h.url, "1/h")
		speaker(t, c.Nodes[0].Plain).pubMany(0, 3, func(i int) (topic, payload string) { return "plant/a", strconv.Itoa(i) })
		c.awaitThrottled("hook")
		h.wants(t)
		c.setConnector("hook", file, h.url, "10")
		c.drained("hook")
		h.wants(t, "0", "1", "2")
	})
}
