//go:build linux

package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// RetainedOn subscribes on a node and returns what is retained, by topic.
func RetainedOn(t *testing.T, n *Node, filter string) map[string]string {
	t.Helper()
	return AwaitRetained(t, n, filter, 0)
}

// AwaitRetained is RetainedOn, but takes no pause for the end before so many messages have come.
func AwaitRetained(t *testing.T, n *Node, filter string, atLeast int) map[string]string {
	t.Helper()
	s := n.Connect(Clean("retained-" + n.ID))
	defer s.Disconnect(0)
	s.Sub(rawmqtt.Sub(filter, 1))
	out := map[string]string{}
	for {
		timeout := QuietTime
		if len(out) < atLeast {
			timeout = Patience
		}
		p, err := s.Read(timeout)
		if errors.Is(err, rawmqtt.ErrTimeout) {
			return out
		}
		setup.Must(t, err)
		if p.Type != rawmqtt.PUBLISH {
			continue
		}
		if _, twice := out[p.Topic]; twice || !p.Retain {
			t.Errorf("%s: got %v twice, or without the retain flag", n.ID, p)
		}
		out[p.Topic] = string(p.Payload)
	}
}

// LastByTopic reads what a live subscriber got and returns the last values that
// are no clears.
func LastByTopic(c *Client, want int) map[string]string {
	c.T.Helper()
	out := map[string]string{}
	for _, p := range c.Messages(want, Patience) {
		if out[p.Topic] = string(p.Payload); len(p.Payload) == 0 {
			delete(out, p.Topic)
		}
	}
	return out
}

// AsPublished keeps RETAIN as the publisher set it.
const AsPublished = 0x08

// CheckNoneConnected fails if the cluster believes that a client is connected, when all have
// gone: such a session would never end and its will never fire.
func CheckNoneConnected(t *testing.T, c *Cluster) {
	t.Helper()
	var ghosts []string
	Await(t, Patience, func() bool {
		var sessions []struct{ Client, Node string }
		setup.Must(t, json.Unmarshal([]byte(c.Nodes[0].CLI("session", "list", "-o", "json")), &sessions))
		ghosts = nil
		for _, s := range sessions {
			if s.Node != "" {
				ghosts = append(ghosts, s.Client+" on "+s.Node)
			}
		}
		return len(ghosts) == 0
	}, func() string {
		return "all clients have gone, and these count as connected: " + strings.Join(ghosts, ", ")
	})
}

func Subscriptions(filter string, qos byte) []rawmqtt.Subscription {
	return []rawmqtt.Subscription{rawmqtt.Sub(filter, qos)}
}

// ConnectSubscriber connects a client that gets everything of a filter as it was published.
func ConnectSubscriber(t *testing.T, address, filter string) *Client {
	t.Helper()
	o := Clean(fmt.Sprint("listens-", rand.Uint32()))
	o.KeepAlive = 0
	c := Login{Address: address}.Must(t, o)
	c.Sub(rawmqtt.Subscription{Filter: filter, Options: 2 | AsPublished})
	return c
}

// ConnectPublisher connects a client that subscribes to nothing.
func ConnectPublisher(t *testing.T, address string) *Client {
	t.Helper()
	o := Clean(fmt.Sprint("speaks-", rand.Uint32()))
	o.KeepAlive = 0
	return Login{Address: address}.Must(t, o)
}

// Wants reads exactly these messages, written as TOPIC=PAYLOAD, in any order.
func (c *Client) Wants(want ...string) {
	c.T.Helper()
	var got []string
	for _, m := range c.Messages(len(want), Patience) {
		got = append(got, m.Topic+"="+string(m.Payload))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		c.T.Errorf("got %q, want %q", got, want)
	}
	c.Quiet(300 * time.Millisecond)
}

// ConnectWhenServing waits until the node accepts the client. A node refuses clients during an election.
func (n *Node) ConnectWhenServing(connect rawmqtt.Connect) (c *Client) {
	n.T.Helper()
	var ack *rawmqtt.Packet
	var err error
	Await(n.T, Patience, func() bool {
		c, ack, err = n.TryConnect(connect)
		return err == nil && ack.Reason == 0
	}, func() string {
		return fmt.Sprintf("node %s does not accept %s: %v %v", n.ID, connect.ClientID, ack, err)
	})
	return c
}

// emqxEvent is a client event as a program for EMQX reads it.
type emqxEvent struct {
	ClientID, Username, Reason, IPAddress string
	TS                                    int64
	SockPort, KeepAlive                   int32
}

func (c *Client) NextEMQXEvent() (topic string, e emqxEvent) {
	c.T.Helper()
	m := c.Messages(1, 2*Patience)[0]
	if err := json.Unmarshal(m.Payload, &e); err != nil {
		c.T.Fatalf("%s: %v", m.Payload, err)
	}
	return m.Topic, e
}

// QuietTime is how long a client that was owed nothing more must hear nothing until a
// test believes it.
const QuietTime = 200 * time.Millisecond

// CollectAll does that for several clients that get want messages together, and
// returns also how many came to each.
func CollectAll(clients []*Client, want int) (got map[string]int, shares []int) {
	var mu sync.Mutex
	total, last := 0, time.Now()
	got, shares = map[string]int{}, make([]int, len(clients))
	over := func() bool {
		mu.Lock()
		defer mu.Unlock()
		// What is missing gets more time than what would be too much.
		return total >= want && time.Since(last) > QuietTime || time.Since(last) > 3*time.Second
	}
	var wg sync.WaitGroup
	for i, c := range clients {
		wg.Go(func() {
			for !over() {
				p, err := c.Read(QuietTime / 4)
				if errors.Is(err, rawmqtt.ErrTimeout) {
					continue
				}
				if err != nil {
					c.T.Errorf("after %d messages: %v", shares[i], err)
					return
				}
				if p.Type != rawmqtt.PUBLISH {
					continue
				}
				mu.Lock()
				got[string(p.Payload)]++
				shares[i]++
				total++
				last = time.Now()
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return got, shares
}

// ExactlyOnce fails unless each payload came once and no other did.
func ExactlyOnce(t *testing.T, who string, sent []string, got map[string]int) {
	t.Helper()
	var missing, more []string
	for _, s := range sent {
		switch n := got[s]; {
		case n == 0:
			missing = append(missing, s)
		case n > 1:
			more = append(more, fmt.Sprintf("%s×%d", s, n))
		}
		delete(got, s)
	}
	if len(missing)+len(more)+len(got) > 0 {
		t.Errorf("%s: of %d messages %d are missing (%.10v), %d came more than once (%.10v), and %d were never sent",
			who, len(sent), len(missing), missing[:min(10, len(missing))], len(more), more[:min(10, len(more))], len(got))
	}
}

// InParallel calls f for 0 to n-1, on so many goroutines.
func InParallel(n, workers int, f func(i int)) {
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := w; i < n; i += workers {
				f(i)
			}
		})
	}
	wg.Wait()
}

// OrderRound connects a device that sends a random mix of QoS levels and retained messages and
// then loses its connection. It returns the names of the messages, with the will last.
func OrderRound(t *testing.T, connect func(rawmqtt.Connect) *Client, round int, mostQoS int) []string {
	t.Helper()
	random := rand.New(rand.NewPCG(uint64(round), 0))
	o := Clean(fmt.Sprint("edge-", round))
	o.Will = &rawmqtt.Will{Topic: "o/death", Payload: fmt.Append(nil, round, "-will"), QoS: byte(random.IntN(mostQoS + 1)), Retain: random.IntN(2) == 0}
	device := connect(o)
	defer device.Close()
	var names []string
	var stream []byte
	add := func(qos byte, retain bool, size int) {
		names = append(names, fmt.Sprint(round, "-", len(names)))
		p := rawmqtt.Publish{Topic: "o/data", QoS: qos, Retain: retain, Payload: []byte(names[len(names)-1] + " " + strings.Repeat("x", size))}
		if qos > 0 {
			p.ID = device.Next()
		}
		stream = append(stream, p.Packet(5)...)
	}
	send := func() {
		// The answer to the ping shows that the broker has read it all.
		setup.Must(t, device.Send(stream))
		setup.Must(t, device.Ping())
		stream = nil
	}
	for range 1 + random.IntN(4) {
		burst := random.IntN(3)
		if round%25 == 0 {
			burst = 100 // keeps the mesh busy for long enough to be overtaken
		}
		for range burst {
			add(0, false, 2000)
		}
		add(byte(random.IntN(mostQoS+1)), random.IntN(2) == 0, 0)
		if random.IntN(2) == 0 {
			send()
		}
	}
	add(0, false, 0)
	send()
	return append(names, string(o.Will.Payload))
}

func WantInOrder(t *testing.T, s *Client, want []string) {
	t.Helper()
	for i, p := range s.Messages(len(want), Patience) {
		if name, _, _ := strings.Cut(string(p.Payload), " "); name != want[i] {
			t.Fatalf("message %d of %d is %s with QoS %d, want %s", i, len(want), name, p.QoS, want[i])
		}
	}
}

// OfferedAliases returns the Topic Alias Maximum of a node's CONNACK.
func (n *Node) OfferedAliases() uint32 {
	n.T.Helper()
	c, ack, err := n.TryConnect(Clean("aliases"))
	n.Cluster.Must(err)
	defer c.Close()
	count, _ := ack.Int(rawmqtt.TopicAliasMaximum)
	return count
}

// WithWill is a CONNECT with a will, delayed by delay seconds, and a session of
// expiry seconds.
func WithWill(id string, delay, expiry uint32) rawmqtt.Connect {
	o := Persistent(id, expiry)
	o.Will = &rawmqtt.Will{Topic: "will/" + id, Payload: []byte("gone"), QoS: 1}
	if delay > 0 {
		o.Will.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.WillDelay, delay)}
	}
	return o
}

// WillSubscribers subscribe to all wills on the given nodes.
func WillSubscribers(nodes ...*Node) (out []*Client) {
	for _, n := range nodes {
		w := n.Connect(Clean("witness-" + n.ID))
		w.Sub(rawmqtt.Sub("will/#", 1))
		out = append(out, w)
	}
	return out
}
