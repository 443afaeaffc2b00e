package transcript

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Tenant is the load of one tenant. All tenants use the same client IDs and topics, and each is judged by its own events
// alone. So a message, a retained value or a takeover that crosses from a neighbour is a violation.
type Tenant struct {
	*Recorder
	Name        string
	subscribers []*Subscriber
	senders     []interface{ Stop(context.Context) error }
}

// StartTenant starts a tenant's clients, each at an endpoint from at. Their recorder gets the faults that park records.
func StartTenant(ctx context.Context, park *Recorder, name string, at func() Endpoint, delayed bool) (*Tenant, error) {
	t := &Tenant{Recorder: park.branch(), Name: name}
	for i, filter := range []string{"#", "$share/workers/t/#"} {
		s, err := StartSubscriber(ctx, t.Recorder, SubscriberConfig{
			Endpoint: at(), Name: fmt.Sprint("sub", i), Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(filter, byte(2-i))},
		})
		if err != nil {
			return t, err
		}
		t.subscribers = append(t.subscribers, s)
	}
	ctx = context.WithoutCancel(ctx)
	for i, c := range []PublisherConfig{{QoS: 0}, {QoS: 1}, {QoS: 2}, {QoS: 2, Delay: 1}} {
		c.Endpoint, c.Name, c.ClientID = at(), fmt.Sprint(name, i), fmt.Sprint("pub", i)
		c.Topics, c.Rate, c.Window, c.Size, c.Expiry = []string{fmt.Sprint("t/", i)}, 5, 5, 32, 3600
		if c.Delay > 0 {
			c.Topics = []string{"later/0"}
		}
		if c.Delay == 0 || delayed {
			t.senders = append(t.senders, StartPublisher(ctx, t.Recorder, c))
		}
	}
	retained := []string{"r/0"}
	t.senders = append(t.senders,
		StartRetainedWriter(ctx, t.Recorder, RetainedWriterConfig{Endpoint: at(), Name: name + "-writer", Topics: retained, QoS: 1, Rate: 2}),
		StartRetainedReader(ctx, t.Recorder, RetainedReaderConfig{Endpoint: at(), Name: "reader", Topics: retained, QoS: 1, Rate: 2}))
	return t, nil
}

// Stop ends the publishers once their messages are acknowledged. The subscribers continue until Finish.
func (t *Tenant) Stop(ctx context.Context) (err error) {
	for _, s := range t.senders {
		err = errors.Join(err, s.Stop(ctx))
	}
	return err
}

// Finish ends the subscribers once they have received nothing for the time quiet.
func (t *Tenant) Finish(ctx context.Context, quiet time.Duration) error {
	err := AwaitQuiet(ctx, quiet, t.subscribers...)
	for _, s := range t.subscribers {
		s.Stop()
	}
	return err
}

// branch returns a new recorder that also gets r's events about nodes and faults.
func (r *Recorder) branch() *Recorder {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.branches = append(r.branches, &Recorder{start: r.start})
	return r.branches[len(r.branches)-1]
}

// passToBranches is called by Add, which holds r.mu.
func (r *Recorder) passToBranches(e Event) {
	if slices.Contains([]Kind{Killed, Restarted, Draining, Stopping, Reset, FaultBegin, FaultEnd}, e.Kind) {
		for _, b := range r.branches {
			b.Add(e)
		}
	}
}
