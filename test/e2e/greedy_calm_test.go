//go:build linux

package e2e

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// greedyNode is a node alone, with little memory.
type greedyNode struct {
	*harness.Node
	ws, api string // addresses
	token   string // of a viewer
}

// newGreedyNode starts a node with the users greedy and calm, whose passwords are their
// names, and whose rights end at a topic of that name.
func newGreedyNode(t *testing.T, settings ...string) *greedyNode {
	t.Helper()
	g := &greedyNode{ws: harness.FreeAddress(t), api: harness.FreeAddress(t)}
	c := harness.NewListening(t, 1, func(n *harness.Node) []string {
		return []string{
			"--limits.memory", "512MiB", "--limits.topic-alias-maximum", "64", "--api.listen", g.api, "--listener", "tls,address=" + n.TLS,
			"--listener", "tcp,allow_plaintext=true,address=" + n.Plain, "--listener", "ws,allow_plaintext=true,address=" + g.ws,
		}
	})
	g.Node = c.Nodes[0]
	g.CLI("acl", "set", "*", "deny both #")
	for _, s := range settings {
		g.CLI(append([]string{"setting", "set"}, strings.Fields(s)...)...)
	}
	for _, name := range []string{"greedy", "calm"} {
		c.AddUser(name, name)
		g.CLI("acl", "set", "user:"+name, "allow both "+name+"/#")
	}
	g.token = strings.TrimSpace(g.CLI("api-token", "create", "--name", "greedy", "--role", "viewer", "--quiet"))
	return g
}

// calm are clients that want little: a publisher and a subscriber with 100 messages a
// second, and ten times a second a new client.
type calm struct {
	n        *greedyNode
	pub, sub *rawmqtt.Client
	// patience is how long a new client that is refused tries again.
	patience time.Duration
	// The publisher outlives the new clients, who wait for its messages.
	endVisits, endNews context.CancelFunc
	visits, news       sync.WaitGroup

	mu        sync.Mutex
	sent      []time.Time
	late      []time.Duration // by message; 0: it has not come
	newcomers []newcomer
}

// newcomer is how a new client fared.
type newcomer struct {
	took time.Duration
	err  error
}

const calmTopic = "calm/news"

// calmWait is how long a probe or the last message may take before it counts as lost.
const calmWait = 10 * time.Second

func (n *greedyNode) startCalm(patience time.Duration) *calm {
	n.T.Helper()
	at := harness.Login{Address: n.TLS, TLS: n.Cluster.ClientTLS, User: "calm", Pass: "calm"}
	c := &calm{n: n, patience: patience, pub: at.Must(n.T, harness.Clean("calm-pub")).Client, sub: at.Must(n.T, harness.Clean("calm-sub")).Client}
	_, err := c.sub.Subscribe(1, rawmqtt.Sub(calmTopic, 1))
	setup.Must(n.T, err)
	news, endNews := context.WithCancel(n.T.Context())
	visits, endVisits := context.WithCancel(news)
	c.endNews, c.endVisits = endNews, endVisits
	c.news.Go(func() { c.publish(news) })
	for _, one := range []*rawmqtt.Client{c.pub, c.sub} {
		go c.read(one) // ends with the connection
	}
	c.visits.Go(func() { c.welcome(visits) })
	return c
}

func (c *calm) publish(ctx context.Context) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		c.mu.Lock()
		c.sent, c.late = append(c.sent, time.Now()), append(c.late, 0)
		c.mu.Unlock()
		payload := binary.BigEndian.AppendUint32(nil, uint32(i))
		if c.pub.Publish(rawmqtt.Publish{Topic: calmTopic, QoS: 1, ID: uint16(i%60000 + 1), Payload: payload}) != nil {
			return // what does not come is counted
		}
	}
}

func (c *calm) read(one *rawmqtt.Client) {
	for {
		p, err := one.Read(time.Hour)
		if err != nil {
			return
		}
		if p.Type != rawmqtt.PUBLISH {
			continue
		}
		now, i := time.Now(), binary.BigEndian.Uint32(p.Payload)
		c.mu.Lock()
		if c.late[i] == 0 {
			c.late[i] = now.Sub(c.sent[i])
		}
		c.mu.Unlock()
	}
}

// welcome has new clients come, each without waiting for the one before.
func (c *calm) welcome(ctx context.Context) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		c.visits.Go(func() {
			start := time.Now()
			err := c.visit(fmt.Sprintf("newcomer-%d", i))
			for err != nil && time.Since(start) < c.patience {
				time.Sleep(100 * time.Millisecond)
				err = c.visit(fmt.Sprintf("newcomer-%d", i))
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			c.newcomers = append(c.newcomers, newcomer{time.Since(start), err})
		})
	}
}

// visit connects, subscribes, gets one message and leaves.
func (c *calm) visit(id string) error {
	raw, err := rawmqtt.Dial(context.Background(), c.n.TLS, c.n.Cluster.ClientTLS, 5)
	if err != nil {
		return err
	}
	defer raw.Close()
	o, name := harness.Clean(id), "calm"
	o.Username, o.Password = &name, &name
	if ack, err := raw.Connect(o); err != nil || ack.Reason != 0 {
		return cmp.Or(err, fmt.Errorf("%v", ack))
	}
	if _, err := raw.Subscribe(1, rawmqtt.Sub(calmTopic, 0)); err != nil {
		return err
	}
	if _, err := raw.Await(rawmqtt.PUBLISH, 0); err != nil {
		return err
	}
	return raw.Disconnect(0)
}

// stop returns how late the messages were and how the new clients fared, the slowest last.
// A message that has not come is as late as it is by now.
func (c *calm) stop() ([]time.Duration, []newcomer) {
	c.endVisits()
	c.visits.Wait()
	c.endNews()
	c.news.Wait()
	for end := time.Now().Add(calmWait); time.Now().Before(end) && c.missing() > 0; {
		time.Sleep(10 * time.Millisecond)
	}
	c.pub.Close()
	c.sub.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	late := slices.Clone(c.late)
	for i := range late {
		if late[i] == 0 {
			late[i] = time.Since(c.sent[i])
		}
	}
	slices.Sort(late)
	slices.SortFunc(c.newcomers, func(a, b newcomer) int { return cmp.Compare(a.took, b.took) })
	return late, c.newcomers
}

// missing is how many messages have not come.
func (c *calm) missing() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, late := range c.late {
		if late == 0 {
			n++
		}
	}
	return n
}

// wellbeing asks the node what probes and operators ask, and returns what is wrong.
func (n *greedyNode) wellbeing() (faults []string) {
	if !n.Running() {
		return []string{"the node has ended"}
	}
	probe := &http.Client{Timeout: calmWait, Transport: &http.Transport{DisableKeepAlives: true}}
	if _, err := fetched(probe, "http://"+n.Health+"/readyz"); err != nil {
		faults = append(faults, fmt.Sprintf("/readyz: %v", err))
	}
	text, err := fetched(probe, "http://"+n.Health+"/metrics")
	if err != nil {
		faults = append(faults, fmt.Sprintf("/metrics: %v", err))
	}
	for line := range strings.Lines(text) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), " "); strings.Contains(name, "_panics_total") && value != "0" && value[0] >= '0' && value[0] <= '9' {
			faults = append(faults, fmt.Sprintf("%s is %s", name, value))
		}
	}
	operator := &http.Client{Timeout: calmWait, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", n.Path("admin.sock"))
		},
	}}
	if _, err := fetched(operator, "http://node/v1/status"); err != nil {
		faults = append(faults, fmt.Sprintf("status at the socket: %v", err))
	}
	return faults
}

// fetched returns the answer to a GET that is 200.
func fetched(client *http.Client, url string) (string, error) {
	r, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err == nil && r.StatusCode != http.StatusOK {
		err = errors.New(r.Status)
	}
	return string(text), err
}
