//go:build linux

package messaging

import (
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/test/harness"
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

// TestConnectorRateOfTheAWSRecipe delivers a backlog to three brokers that enforce a quota in different ways.
func TestConnectorRateOfTheAWSRecipe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		page, err := os.ReadFile("../../../docs/guides/bridges.md")
		recipe := regexp.MustCompile("name: aws\n[^`]*(rate: \\S+)").FindSubmatch(page)
		if recipe == nil {
			t.Fatalf("the AWS recipe has no rate: %v", err)
		}
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		brokers := map[string]*quotaBroker{
			"drops": {version: "3.1.1", burst: 500}, "strict": {version: "3.1.1", burst: 100}, "answers": {version: "5", burst: 500, answers: true},
		}
		for name, b := range brokers {
			c.SetConnector(name, "mqtt: {address: 'tcp://%s', version: '%s', try_private: false, connect_properties: false, %s, topics: [plant/# out 1]}",
				harness.BridgeServer(t, b.serve), b.version, recipe[1])
		}
		var want []string
		harness.ConnectPublisher(t, c.Nodes[0].Plain).PubMany(0, 800, func(i int) (topic, payload string) {
			want = append(want, strconv.Itoa(i))
			return "plant/a", want[i]
		})
		for name, b := range brokers {
			c.AwaitDrained(name)
			b.mu.Lock()
			if !slices.Equal(b.got, want) || b.discarded != 0 || b.connections != 1 {
				t.Errorf("%s: %d discarded, %d connections, got %v", name, b.discarded, b.connections, b.got)
			}
			b.mu.Unlock()
		}
	})
}

// TestConnectorRateOfAWebhook: a webhook waits for its rate, and an edit releases its backlog.
func TestConnectorRateOfAWebhook(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, h := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.StartQueueHook(t)
		const file = "from: [plant/#]\nwebhook: {url: '%s', rate: %s}"
		c.SetConnector("hook", file, h.URL, "1/h")
		harness.ConnectPublisher(t, c.Nodes[0].Plain).PubMany(0, 3, func(i int) (topic, payload string) { return "plant/a", strconv.Itoa(i) })
		c.AwaitThrottled("hook")
		h.Wants(t)
		c.SetConnector("hook", file, h.URL, "10")
		c.AwaitDrained("hook")
		h.Wants(t, "0", "1", "2")
	})
}
