package main

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"time"
)

// counts are the state of a fleet, or of one load process's part of it.
type counts struct {
	Online, Collectors int // connected and subscribed
	// An attempt to connect is refused if it fails before its timeout. Dropped counts the
	// connections that ended although their node was not killed.
	Attempts, Refused, TimedOut, Dropped int
	SessionsLost, Resumed                int // MQTT sessions, and TLS sessions
	Sent, Acknowledged                   int // messages, each counted once
	Received                             int // messages, each counted once for each subscriber
	Missing                              int // acknowledged and not received; known only after the order to stop
	Duplicates, Stray                    int // Stray messages were not sent, or not to their receiver
	Disorder                             int // first arrivals after a later message of their stream
}

func (c *counts) add(o counts) {
	c.Online += o.Online
	c.Collectors += o.Collectors
	c.Attempts += o.Attempts
	c.Refused += o.Refused
	c.TimedOut += o.TimedOut
	c.Dropped += o.Dropped
	c.SessionsLost += o.SessionsLost
	c.Resumed += o.Resumed
	c.Sent += o.Sent
	c.Acknowledged += o.Acknowledged
	c.Received += o.Received
	c.Duplicates += o.Duplicates
	c.Stray += o.Stray
	c.Disorder += o.Disorder
}

// judge fails if the final counts show a broken promise. A broker that stores nothing makes no
// promise about messages and sessions.
func (c counts) judge(devices int, stores bool) error {
	var errs []error
	check := func(broken bool, format string, args ...any) {
		if broken {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.Online < devices, "%d of %d devices are not online", devices-c.Online, devices)
	check(c.Acknowledged == 0, "no reading was acknowledged, so a loss could not show")
	check(c.Stray > 0, "%d messages arrived that no device had sent to their receiver", c.Stray)
	check(stores && c.Missing > 0, "%d of %d acknowledged readings were lost", c.Missing, c.Acknowledged)
	check(stores && c.SessionsLost > 0, "%d sessions were not present when their clients returned", c.SessionsLost)
	return errors.Join(errs...)
}

// ledger accounts for the connections and messages of one load process.
type ledger struct {
	payloadSize int

	mu       sync.Mutex
	counts   counts
	nodes    []nodeAccount
	failures map[string]int // why connections ended or did not begin
	outboxes map[stream]*outbox
	inboxes  []*inbox
	timings  []timing // since they were last taken
	stopped  bool     // no more messages are published
}

// nodeAccount counts the clients of a node. Its generation rises when the node is killed.
type nodeAccount struct{ generation, devices, collectors int }

// attempt is one attempt to log in, and then the connection.
type attempt struct {
	node, generation int
	collector        bool
}

func newLedger(nodes, payloadSize int) *ledger {
	return &ledger{payloadSize: payloadSize, nodes: make([]nodeAccount, nodes), failures: map[string]int{}, outboxes: map[stream]*outbox{}}
}

func (l *ledger) countAttempt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.Attempts++
}

// attempt is called after the dial, because a dial that began before a kill can reach the restarted node.
func (l *ledger) attempt(node int, collector bool) attempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	return attempt{node, l.nodes[node].generation, collector}
}

func (l *ledger) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures[reason(err)]++
	var failure net.Error
	if errors.As(err, &failure) && failure.Timeout() {
		l.counts.TimedOut++
	} else {
		l.counts.Refused++
	}
}

// reason is the text of an error without its addresses, so that equal failures can be counted.
func reason(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return strings.ReplaceAll(err.Error(), op.Error(), op.Op+": "+op.Err.Error())
	}
	return err.Error()
}

func (l *ledger) connect(a attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changeOnline(a, 1)
}

// disconnect records the end of a connection. The inbox is nil unless the client expects messages.
func (l *ledger) disconnect(a attempt, in *inbox, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changeOnline(a, -1)
	l.failures[reason(cause)]++
	if in != nil {
		in.Interrupted = true
	}
}

func (l *ledger) changeOnline(a attempt, by int) {
	n := &l.nodes[a.node]
	switch {
	case n.generation != a.generation:
		return
	case a.collector:
		n.collectors += by
	default:
		n.devices += by
	}
	if by < 0 {
		l.counts.Dropped++
	}
}

// forget counts the clients of killed nodes as offline, before they notice it themselves.
func (l *ledger) forget(nodes []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, i := range nodes {
		l.nodes[i] = nodeAccount{generation: l.nodes[i].generation + 1}
	}
}

func (l *ledger) loseSession() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.SessionsLost++
}

func (l *ledger) resumeTLS() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.Resumed++
}

// publishTo registers a stream that a client of this process publishes.
func (l *ledger) publishTo(s stream, topic string) *outbox {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outboxes[s] = &outbox{Topic: topic, stream: s}
	return l.outboxes[s]
}

// subscribe registers a subscriber of this process. From then on, only the ledger may use the inbox.
func (l *ledger) subscribe(in *inbox) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inboxes = append(l.inboxes, in)
}

// newMessage returns the payload of a stream's next message, or nil after stop.
func (l *ledger) newMessage(out *outbox, now time.Time) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return nil
	}
	h := header{stream: out.stream, sequence: out.sent, sent: now.UnixNano()}
	out.sent++
	l.counts.Sent++
	return h.payload(l.payloadSize)
}

func (l *ledger) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
}

// acknowledge records the PUBACK of a stream's latest message.
func (l *ledger) acknowledge(out *outbox) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out.Acknowledged = out.sent
	l.counts.Acknowledged++
}

// receive records the arrival of a message. The inbox is nil if the client expects none.
func (l *ledger) receive(in *inbox, topic string, payload []byte, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h, a := l.find(in, topic, payload)
	switch {
	case a == nil:
		l.counts.Stray++
	case a.Flow.Record(h.sequence):
		l.counts.Received++
		if h.sequence+1 < a.Flow.Next {
			l.counts.Disorder++
		}
		l.timings = append(l.timings, newTiming(deliveryTime, a.storm, time.Unix(0, h.sent), now))
	default:
		l.counts.Duplicates++
	}
}

// find returns the arrivals that a message belongs to, or nil for a stray message.
func (l *ledger) find(in *inbox, topic string, payload []byte) (header, *arrivals) {
	h, ok := parseHeader(payload, l.payloadSize)
	if !ok || in == nil {
		return h, nil
	}
	a, out := in.Streams[h.stream], l.outboxes[h.stream]
	if a == nil || a.topic != "" && a.topic != topic || out != nil && h.sequence >= out.sent {
		return h, nil
	}
	return h, a
}

func (l *ledger) addTiming(t timing) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timings = append(l.timings, t)
}

// take returns the state of this process, with the timings since the last call.
func (l *ledger) take() update {
	l.mu.Lock()
	defer l.mu.Unlock()
	u := update{Counts: l.counts, Timings: l.timings, Failures: maps.Clone(l.failures)}
	l.timings = nil
	for _, n := range l.nodes {
		u.Counts.Online += n.devices
		u.Counts.Collectors += n.collectors
	}
	if l.stopped {
		u.Messages = copyMessages(l.outboxes, l.inboxes)
	}
	return u
}
