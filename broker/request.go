package broker

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// ReplyMatch identifies the reply to a request: a message on Topic for which KeyOf returns Key.
type ReplyMatch struct {
	Topic, Key string
	// KeyOf must not block, because it can run on the apply goroutine. Matches with the same Method must have
	// equivalent functions, so that a message is parsed once however many requests wait.
	KeyOf  func(*session.Message) string
	Method string
}

type replyWaiter struct {
	ReplyMatch
	replies chan *session.Message
}

// replyWaiters holds the requests that wait for a reply on this node. No other lock is taken under mu.
type replyWaiters struct {
	count   atomic.Int32 // lets messages pass without the lock while no request waits
	mu      sync.RWMutex
	byTopic map[string][]*replyWaiter
}

// ExpectReply returns a channel for the matching messages that are published from now on, on any node. The channel holds
// one message, and further ones are dropped. ExpectReply blocks until the peers forward the topic, as Routes.Synced
// does. The caller must call stop once.
func (b *Broker) ExpectReply(match ReplyMatch) (replies <-chan *session.Message, stop func()) {
	w := &replyWaiter{ReplyMatch: match, replies: make(chan *session.Message, 1)}
	b.requests.add(w)
	b.subMu.Lock()
	b.addObserver(w.Topic)
	b.subMu.Unlock()
	<-b.deps.Routes.Synced()
	return w.replies, func() {
		b.requests.remove(w)
		b.subMu.Lock()
		defer b.subMu.Unlock()
		b.removeObserver(w.Topic)
	}
}

func (r *replyWaiters) add(w *replyWaiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byTopic == nil {
		r.byTopic = map[string][]*replyWaiter{}
	}
	r.byTopic[w.Topic] = append(r.byTopic[w.Topic], w)
	r.count.Add(1)
}

func (r *replyWaiters) remove(w *replyWaiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byTopic[w.Topic] = slices.DeleteFunc(r.byTopic[w.Topic], func(other *replyWaiter) bool { return other == w })
	if len(r.byTopic[w.Topic]) == 0 {
		delete(r.byTopic, w.Topic)
	}
	r.count.Add(-1)
}

// offer passes a copy of m, which may alias a read buffer, to the requests that it answers. It does not block.
func (r *replyWaiters) offer(m *session.Message) {
	if r.count.Load() == 0 || m.Deadline != 0 { // Another request is not a reply.
		return
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	var reply *session.Message
	keys := map[string]string{}
	for _, w := range r.byTopic[m.Topic] {
		if _, known := keys[w.Method]; !known {
			keys[w.Method] = w.KeyOf(m)
		}
		if keys[w.Method] != w.Key {
			continue
		}
		if reply == nil {
			reply = &session.Message{
				Topic: w.Topic, Payload: bytes.Clone(m.Payload), Properties: bytes.Clone(m.Properties),
				QoS: m.QoS, Publisher: strings.Clone(m.Publisher),
			}
		}
		select {
		case w.replies <- reply:
		default:
		}
	}
}

// isExpired reports whether the expiry interval of m, or the deadline of a request, has passed. A request has both,
// so that its expiry still limits it on a node whose wall clock is behind.
func (b *Broker) isExpired(m *session.Message) bool {
	return m.ExpiresAt != 0 && (m.ExpiresAt <= b.clock.millis() || m.Deadline != 0 && m.Deadline <= time.Now().UnixMilli())
}

// watchRequest withdraws a request that is about to be written if the client's link is down until its deadline. The
// kernel would otherwise deliver it whenever the link returns, and only resetting the connection prevents that. A
// client that is merely slow stays connected. It does nothing for other messages. The caller holds mu.
func (c *client) watchRequest(m *session.Message) {
	if m.Deadline == 0 || c.inProcess != nil {
		return
	}
	if c.sock.requests == nil {
		c.sock.requests = &sockets.Withdrawer{Conn: c.sock.conn, OnReset: func() {
			c.disconnect(closeInfo{
				reason: codec.ReasonUnspecifiedError, will: true, cause: fsm.ReasonStalled,
				detail: "its link was down until the deadline of a request, which must not arrive later",
			})
		}}
	}
	// The size of the next write is not known yet. Its first byte shows whether the link has worked since.
	c.sock.requests.Watch(1, time.UnixMilli(m.Deadline))
}

// dropLateRequest drops a message from the pendingQueue if it is a request whose deadline passed while it waited
// there, and reports whether it did. The caller holds mu.
func (c *client) dropLateRequest(m *outMessage) bool {
	if m.m.Deadline == 0 || !c.b.isExpired(m.m) {
		return false
	}
	if m.qos > 0 {
		c.out.inflight.remove(m.id)
	}
	c.dropMessage(dropExpired, m)
	return true
}
