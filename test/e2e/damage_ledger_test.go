//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// ledgerSessions is how often a ledger can be read. Each reading empties the queue of one session.
const ledgerSessions = 5

// errInterrupted means that a node refused or closed a connection, which a damaged node may do.
var errInterrupted = errors.New("the node does not serve the client")

// A ledger counts acknowledged against delivered messages. Each message has a topic of its own, is
// retained, and is queued for several offline sessions.
type ledger struct {
	name     string // the first level of the topics
	sizes    []int  // of the acknowledged messages, by their number
	recorded bool   // a history records the messages too
	readings int
}

// newLedger creates the offline sessions.
func newLedger(n *harness.Node, name string) *ledger {
	n.T.Helper()
	l := &ledger{name: name}
	for i := range ledgerSessions {
		s := n.ConnectWhenServing(l.session(i))
		s.Sub(rawmqtt.Sub(name+"/#", 1))
		s.Disconnect(0)
	}
	return l
}

// recordHistory must be called before the first message is published. A segment is sealed every 64 KiB.
func (l *ledger) recordHistory(n *harness.Node) {
	n.T.Helper()
	n.CLI("history", "set", l.name, l.name+"/#", "--max-bytes", "1MiB")
	n.AllowReplay()
	l.recorded = true
}

// clone returns the ledger for a copy of the cluster's data.
func (l *ledger) clone() *ledger {
	c := *l
	c.sizes = slices.Clone(l.sizes)
	return &c
}

func (l *ledger) session(i int) rawmqtt.Connect {
	return harness.Persistent(fmt.Sprint(l.name, "-", i), 86400)
}

func (l *ledger) topic(number int) string { return fmt.Sprint(l.name, "/", number) }

// payload does not compress, so that most bytes of a table or a segment belong to a message.
func (l *ledger) payload(number, size int) []byte {
	var seed [32]byte
	copy(seed[:], l.topic(number))
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(b) // It never fails.
	return b
}

// publish returns when the node has acknowledged count more messages of the given size.
func (l *ledger) publish(n *harness.Node, count, size int) {
	n.T.Helper()
	p := n.ConnectWhenServing(harness.Clean(l.name + "-publisher"))
	defer p.Disconnect(0)
	for range count {
		l.publishOne(p, size)
	}
}

// publishOne publishes the next message and waits for its acknowledgement.
func (l *ledger) publishOne(p *harness.Client, size int) {
	p.T.Helper()
	number := len(l.sizes)
	message := rawmqtt.Publish{Topic: l.topic(number), QoS: 1, ID: p.Next(), Retain: true, Payload: l.payload(number, size)}
	if ack, err := p.PublishAcked(message); err != nil || ack.Reason >= 0x80 {
		p.T.Fatalf("the message on %s is not acknowledged: packet %v, error %v", message.Topic, ack, err)
	}
	l.sizes = append(l.sizes, size)
}

// wantDelivered fails the test unless each node delivers every acknowledged message.
func (l *ledger) wantDelivered(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		n.ConnectWhenServing(harness.Clean("probe")).Disconnect(0)
		// A CONNECT from before a loss of quorum is answered right after the election, before the node has its next lease.
		n.WaitReady(harness.Patience)
		if err := l.read(n); err != nil {
			t.Fatalf("node %s: %v", n.ID, err)
		}
		t.Logf("node %s: %d messages of %s acknowledged, all delivered", n.ID, len(l.sizes), l.name)
	}
}

// read receives the queue of an unused session, the retained messages and the history.
func (l *ledger) read(n *harness.Node) error {
	if l.readings == ledgerSessions {
		n.T.Fatalf("the ledger can be read only %d times", ledgerSessions)
	}
	l.readings++
	if err := l.receive(n, l.session(l.readings-1), ""); err != nil {
		return fmt.Errorf("queued messages: %w", err)
	}
	if err := l.receive(n, harness.Clean(l.name+"-retained"), l.name+"/#"); err != nil {
		return fmt.Errorf("retained messages: %w", err)
	}
	if l.recorded {
		if err := l.receive(n, harness.Clean(l.name+"-history"), "$history/earliest/+/"+l.name+"/#"); err != nil {
			return fmt.Errorf("history: %w", err)
		}
	}
	return nil
}

// receive reads until every acknowledged message has arrived. Without a filter, it resumes a session.
func (l *ledger) receive(n *harness.Node, connect rawmqtt.Connect, filter string) error {
	c, ack, err := n.TryConnect(connect)
	if err != nil || ack.Reason != 0 {
		return fmt.Errorf("%w: CONNACK %v, error %v", errInterrupted, ack, err)
	}
	defer c.Disconnect(0)
	if filter == "" && !c.Present {
		return fmt.Errorf("%d acknowledged, 0 delivered: the session is gone", len(l.sizes))
	}
	if filter != "" {
		if err := c.Send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub(filter, 1))); err != nil {
			return fmt.Errorf("%w: %w", errInterrupted, err)
		}
	}
	for delivered := map[int]bool{}; len(delivered) < len(l.sizes); {
		p, err := c.Read(harness.Patience)
		switch {
		case errors.Is(err, rawmqtt.ErrTimeout):
			return fmt.Errorf("%d acknowledged, %d delivered", len(l.sizes), len(delivered))
		case err != nil, p.Type == rawmqtt.DISCONNECT, p.Type == rawmqtt.SUBACK && p.Reasons[0] >= 0x80:
			return fmt.Errorf("%w after %d messages: packet %v, error %v", errInterrupted, len(delivered), p, err)
		case p.Type != rawmqtt.PUBLISH:
			continue
		}
		_, last, _ := strings.Cut(p.Topic, l.name+"/")
		number, err := strconv.Atoi(last)
		if err != nil || number >= len(l.sizes) || !bytes.Equal(p.Payload, l.payload(number, l.sizes[number])) {
			return fmt.Errorf("the message of %d bytes on %q was not published", len(p.Payload), p.Topic)
		}
		delivered[number] = true
	}
	return nil
}
