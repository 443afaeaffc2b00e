//go:build linux

package harness

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// Client is a raw client that fails its test when a step fails.
type Client struct {
	*rawmqtt.Client
	Present bool
	T       *testing.T
	id      uint16
}

// Dial opens a TLS connection to a node and sends nothing.
func (n *Node) Dial(version byte) (*rawmqtt.Client, error) {
	return rawmqtt.Dial(inprocess.Context(n.T), n.TLS, n.Cluster.ClientTLS, version)
}

// Connect connects as the user; o.Version 0 means 5.
func (n *Node) Connect(o rawmqtt.Connect) *Client {
	n.T.Helper()
	c, ack, err := n.TryConnect(o)
	if err != nil || ack.Reason != 0 {
		n.T.Fatalf("%s connects to %s: %v %v", o.ClientID, n.ID, ack, err)
	}
	return c
}

// TryConnect connects and returns the CONNACK, whatever it says.
func (n *Node) TryConnect(o rawmqtt.Connect) (*Client, *rawmqtt.Packet, error) {
	c, ack, err := Login{n.TLS, n.Cluster.ClientTLS, User, Password}.Connect(n.T, o)
	if err == nil && ack.Reason != 0 {
		c.Close()
	}
	return c, ack, err
}

// Persistent is a CONNECT whose session outlives the connection.
func Persistent(id string, seconds uint32) rawmqtt.Connect {
	return rawmqtt.Connect{Version: 5, ClientID: id, KeepAlive: 60,
		Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.SessionExpiry, seconds)}}
}

// Clean is a CONNECT of a session that ends with the connection.
func Clean(id string) rawmqtt.Connect {
	return rawmqtt.Connect{Version: 5, ClientID: id, KeepAlive: 60, CleanStart: true}
}

func (c *Client) Next() uint16 { c.id++; return c.id }

// Sub subscribes and fails unless everything is granted.
func (c *Client) Sub(subs ...rawmqtt.Subscription) {
	c.T.Helper()
	ack, err := c.Subscribe(c.Next(), subs...)
	setup.Must(c.T, err)
	for i, r := range ack.Reasons {
		if r >= 0x80 {
			c.T.Fatalf("%q was refused with 0x%02x", subs[i].Filter, r)
		}
	}
}

// Pub publishes and takes it to its end.
func (c *Client) Pub(topic string, qos byte, retain bool, payload string) {
	c.T.Helper()
	p, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: qos, ID: c.Next(), Retain: retain, Payload: []byte(payload)})
	if err != nil || p != nil && p.Reason >= 0x80 {
		c.T.Fatalf("publish %q to %s: %v %v", payload, topic, p, err)
	}
}

// Messages reads until n messages have come, and fails after limit.
func (c *Client) Messages(n int, limit time.Duration) (got []*rawmqtt.Packet) {
	c.T.Helper()
	deadline := time.Now().Add(limit)
	for len(got) < n {
		p, err := c.Read(time.Until(deadline))
		if err != nil {
			c.T.Fatalf("%d of %d messages came within %v: %v", len(got), n, limit, err)
		}
		if p.Type == rawmqtt.PUBLISH {
			got = append(got, p)
		}
	}
	return got
}

// Quiet fails if a message comes within d.
func (c *Client) Quiet(d time.Duration) {
	c.T.Helper()
	deadline := time.Now().Add(d)
	for {
		p, err := c.Read(time.Until(deadline))
		switch {
		case errors.Is(err, rawmqtt.ErrTimeout):
			return
		case err != nil:
			c.T.Fatalf("while nothing should come: %v", err)
		case p.Type == rawmqtt.PUBLISH:
			c.T.Fatalf("nothing should come, and %v did", p)
		}
	}
}

// Payloads are the payloads of packets, joined.
func Payloads(got []*rawmqtt.Packet) string {
	var out []string
	for _, p := range got {
		out = append(out, string(p.Payload))
	}
	return strings.Join(out, " ")
}

// Endpoint is where a recorded client connects: first to the given nodes.
func (c *Cluster) Endpoint(first ...*Node) transcript.Endpoint {
	return transcript.Endpoint{Addresses: c.Addresses(first...), TLS: c.ClientTLS, Version: 5, Username: User, Password: Password,
		Stack: sockets.StackOf(inprocess.Context(c.T))}
}

// Run is a recorded run over a cluster.
type Run struct {
	*transcript.Recorder
	T *testing.T
	C *Cluster
}

// Record starts a run.
func (c *Cluster) Record(t *testing.T) *Run {
	t.Helper()
	rec, err := transcript.Open("")
	setup.Must(t, err)
	return &Run{rec, t, c}
}

// Subscribe starts a recorded subscriber.
func (r *Run) Subscribe(cfg transcript.SubscriberConfig) *transcript.Subscriber {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	s, err := transcript.StartSubscriber(ctx, r.Recorder, cfg)
	setup.Must(r.T, err)
	r.T.Cleanup(s.Disconnect)
	return s
}

// Publish starts a recorded publisher.
func (r *Run) Publish(cfg transcript.PublisherConfig) *transcript.Publisher {
	return transcript.StartPublisher(r.T.Context(), r.Recorder, cfg)
}

// Wait waits until a publisher has everything acknowledged.
func (r *Run) Wait(p *transcript.Publisher, limit time.Duration) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := p.Wait(ctx); err != nil {
		r.T.Error(err)
	}
}

// Finish waits until the subscriber has heard nothing for a while, has it leave
// and notes that everything owed must have come.
func (r *Run) Finish(subs ...*transcript.Subscriber) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(len(subs))*Patience)
	defer cancel()
	if err := transcript.AwaitQuiet(ctx, 1500*time.Millisecond, subs...); err != nil {
		r.T.Error(err)
	}
	for _, s := range subs {
		s.Stop()
	}
}

// Judge lets the checker judge the run, fails for what it found and logs the
// figures.
func (r *Run) Judge(o judge.Options) *judge.Report {
	r.T.Helper()
	report := judge.Check(r.Events(), o)
	if !report.OK() {
		r.T.Errorf("%s", report)
	} else {
		r.T.Logf("%s", strings.TrimSpace(report.String()))
	}
	return report
}

// KillNode kills a node and notes it.
func (r *Run) KillNode(n *Node) {
	r.T.Helper()
	r.Kill(n.TLS)
	n.Kill()
}

// Gap is how long a client did not work because of a fault: outage is the longest
// time between two events of the kind that ends within ten seconds after the
// fault; again is the time from its first CONNECT after the fault to the first
// event of the kind after that, or the outage if it kept its connection.
func (r *Run) Gap(client string, fault transcript.Event, kind transcript.Kind) (outage, again time.Duration) {
	r.T.Helper()
	var asked, last time.Duration
	for _, e := range r.Events() {
		if e.Transcript != client || e.At > fault.At+10*time.Second {
			continue
		}
		if e.Kind == transcript.ConnectSent && asked == 0 && e.At > fault.At {
			asked = e.At
		}
		if e.Kind != kind {
			continue
		}
		if last > 0 && e.At > fault.At {
			outage = max(outage, e.At-last)
		}
		last = e.At
		if asked > 0 && again == 0 {
			again = e.At - asked
		}
	}
	if last < fault.At || asked > 0 && again == 0 {
		r.T.Errorf("%s did not work again within ten seconds of the fault: no event %q", client, kind)
	}
	if asked == 0 {
		again = outage
	}
	return outage, again
}

// fault is the newest event of a kind, such as a kill.
func (r *Run) fault(kind transcript.Kind) transcript.Event {
	r.T.Helper()
	events := r.Events()
	for i := len(events) - 1; i >= 0; i-- {
		if events[i].Kind == kind {
			return events[i]
		}
	}
	r.T.Fatalf("the run has no event %q", kind)
	return transcript.Event{}
}

// AwaitAcked waits until a publisher has so many messages acknowledged.
func AwaitAcked(t *testing.T, p *transcript.Publisher, n int, limit time.Duration) {
	t.Helper()
	Await(t, limit, func() bool { return p.Acked() >= n }, func() string {
		return fmt.Sprintf("%d messages are acknowledged, not %d", p.Acked(), n)
	})
}
