package demo

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/mqcluster/mqcluster/internal/units"
)

// Ten sensors publish 20 messages per second each.
const (
	sensors        = 10
	sensorInterval = 50 * time.Millisecond
	stateInterval  = 250 * time.Millisecond
)

// laptopSensor is the only sensor that the laptop subscribes to.
const laptopSensor = "sensor-01"

// subscriber is a simulated device with a persistent session, which tracks the messages that it must receive.
type subscriber struct {
	client
	tracker *lossTracker
	newest  atomic.Int64 // when the newest message that arrived was first sent, in Unix nanoseconds
}

func newSubscriber(id string, at dialConfig, filter string) *subscriber {
	s := &subscriber{client: client{id: id, dialer: at, filters: []string{filter}}, tracker: newLossTracker()}
	s.client.onPublish = s.onMessage
	return s
}

func (s *subscriber) onMessage(p *paho.Publish) {
	r, ok := parseReading(p)
	if !ok || p.Retain {
		return
	}
	s.tracker.recordArrival(r.Device, r.N, time.Now())
	s.newest.Store(max(s.newest.Load(), r.Sent)) // calls are never concurrent
}

// traffic is the set of simulated devices: two subscribers and the publishers.
type traffic struct {
	balancer *balancer
	dialer   dialConfig

	control    *subscriber // the "control room": subscribes to everything and stays connected
	laptop     *subscriber // subscribes to one sensor, and is offline during the failover
	publishers []*publisher
	state      *publisher // publishes the retained message

	halt             chan struct{} // closed to stop the publishers
	haltOnce         sync.Once
	cancel           context.CancelFunc
	ctx              context.Context
	sending          sync.WaitGroup
	receiving        sync.WaitGroup
	disconnectLaptop func() // keeps its session, and waits for the disconnect
}

func newTraffic(at dialConfig, b *balancer) *traffic {
	t := &traffic{balancer: b, dialer: at, halt: make(chan struct{}), disconnectLaptop: func() {}}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.control = newSubscriber("control-room", at, topicPrefix+"#")
	t.laptop = newSubscriber("laptop", at, sensorTopic(laptopSensor))
	for i := range sensors {
		id := fmt.Sprintf("sensor-%02d", i+1)
		t.addPublisher(newPublisher(id, sensorTopic(id), at, sensorInterval, t.halt))
	}
	t.state = newPublisher("gateway", stateTopic, at, stateInterval, t.halt)
	t.state.retain = true
	t.addPublisher(t.state)
	return t
}

func (t *traffic) addPublisher(p *publisher) {
	p.onAck = func(n uint64, at time.Time) {
		t.control.tracker.recordAck(p.id, n, at)
		if p.id == laptopSensor {
			t.laptop.tracker.recordAck(p.id, n, at)
		}
	}
	t.publishers = append(t.publishers, p)
}

// connectControlRoom starts, in the background, the subscriber that receives all messages.
func (t *traffic) connectControlRoom() { t.receiving.Go(func() { t.control.run(t.ctx) }) }

// connectLaptop starts, in the background, the subscriber that goes offline. disconnectLaptop stops it.
func (t *traffic) connectLaptop() {
	ctx, cancel := context.WithCancel(t.ctx)
	ended := make(chan struct{})
	t.disconnectLaptop = func() { cancel(); <-ended }
	t.receiving.Go(func() {
		defer close(ended)
		t.laptop.run(ctx)
	})
}

func (t *traffic) startPublishers() {
	for _, p := range t.publishers {
		t.sending.Go(func() { p.run(t.ctx) })
	}
}

// stopPublishers stops the publishers once their messages in flight are acknowledged. It returns false if
// ctx is cancelled first.
func (t *traffic) stopPublishers(ctx context.Context) bool {
	t.haltOnce.Do(func() { close(t.halt) })
	done := make(chan struct{})
	go func() {
		t.sending.Wait()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false // Close waits for them
	}
}

// drain stops the publishers and waits for connected subscribers to receive the messages in flight.
func (t *traffic) drain(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	t.stopPublishers(ctx)
	now := time.Now()
	for _, s := range []*subscriber{t.control, t.laptop} {
		s.tracker.pauseGapTimer()
		for s.state().up && s.tracker.pendingBefore(now) > 0 && ctx.Err() == nil {
			time.Sleep(pollInterval)
		}
	}
}

// Close disconnects all devices. It is idempotent.
func (t *traffic) Close() error {
	t.haltOnce.Do(func() { close(t.halt) })
	t.cancel()
	t.sending.Wait()
	t.receiving.Wait()
	return nil
}

// hasFlowedSince reports whether every publisher has a PUBACK for a message first sent after the given time,
// and the subscriber to all topics has received such a message.
func (t *traffic) hasFlowedSince(at time.Time) bool {
	waiting := slices.ContainsFunc(t.publishers, func(p *publisher) bool { return !p.hasAckSince(at) })
	return !waiting && t.control.newest.Load() > at.UnixNano()
}

// location returns "at NODE" for a connected client, and "offline" otherwise.
func (t *traffic) location(c *client) string {
	s := c.state()
	if !s.up {
		return "offline"
	}
	return "at " + t.balancer.nodeOf(s.local)
}

// fillView copies the devices' connection states and message counts into v.
func (t *traffic) fillView(v *view) {
	v.devices = len(t.publishers)
	for _, p := range t.publishers {
		if p.state().up {
			v.online++
		}
	}
	now := time.Now()
	v.subscribers = []subscriberView{
		{"control room", t.location(&t.control.client), t.control.tracker.totals(now), true},
		{"laptop", t.location(&t.laptop.client), t.laptop.tracker.totals(now), false},
	}
}

// readRetained connects directly to n and returns the sequence number of the retained message.
func (t *traffic) readRetained(ctx context.Context, n *node) (uint64, error) {
	at := t.dialer
	at.address, at.beforeTLS = n.Clients, writeOwnProxyHeader
	got := make(chan uint64, 1)
	reader := &client{id: "reader-" + n.Name, dialer: at}
	reader.onPublish = func(p *paho.Publish) {
		if r, ok := parseReading(p); ok && p.Retain {
			select {
			case got <- r.N:
			default:
			}
		}
	}
	conn, err := reader.connect(ctx)
	if err != nil {
		return 0, fmt.Errorf("node %s: %w", n.Name, err)
	}
	defer func() {
		_ = conn.Disconnect(&paho.Disconnect{}) // the result is already known
		<-conn.Done()
	}()
	// QoS 0 needs no Raft log entry, so no newer retained message can be committed with the subscription.
	filter := &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: stateTopic}}}
	if _, err := conn.Subscribe(ctx, filter); err != nil {
		return 0, fmt.Errorf("node %s: %w", n.Name, err)
	}
	select {
	case number := <-got:
		return number, nil
	case <-conn.Done():
		return 0, fmt.Errorf("node %s closed the connection", n.Name)
	case <-ctx.Done():
		return 0, fmt.Errorf("node %s has no retained message: %w", n.Name, ctx.Err())
	}
}

// writeOwnProxyHeader sends the PROXY header that a node requires, for a client that bypasses the balancer.
func writeOwnProxyHeader(c net.Conn) error { return writeProxyHeader(c, c.LocalAddr(), c.RemoteAddr()) }

// checkGuarantees returns errLost, wrapped, if a subscriber lost messages or its session, or saw reordering.
func (t *traffic) checkGuarantees() error {
	var broken []string
	for _, s := range []*subscriber{t.control, t.laptop} {
		sum, state := s.tracker.totals(time.Now()), s.state()
		if sum.lost > 0 {
			broken = append(broken, fmt.Sprintf("%s lost %s acknowledged messages", s.id, units.Thousands(sum.lost)))
		}
		if sum.outOfOrder > 0 {
			broken = append(broken, fmt.Sprintf("%s received %s out of order", s.id, units.Thousands(sum.outOfOrder)))
		}
		if state.sessionsLost > 0 {
			broken = append(broken, fmt.Sprintf("%s lost its session %d times", s.id, state.sessionsLost))
		}
	}
	if len(broken) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", errLost, strings.Join(broken, ", "))
}
