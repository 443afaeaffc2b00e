package broker

import (
	"bytes"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// sysPrefix is the root of the topics that SetSys publishes.
const sysPrefix = "$SYS"

// SetSys publishes a $SYS value about this node to its local subscribers. The value is retained in memory,
// and goes neither to the Raft log nor to peers. An empty payload removes it.
func (b *Broker) SetSys(topic string, payload []byte) {
	m := &session.Message{Topic: topic, Payload: bytes.Clone(payload), Retain: true, Stamp: b.clock.millis()}
	b.sysMu.Lock()
	defer b.sysMu.Unlock()
	if len(payload) == 0 {
		delete(b.sys, topic)
	} else {
		b.sys[topic] = m
	}
	b.tracePayload(m)
	b.recordLastValue(m, 0)
	b.deliverQoS0(b.subscribersOf(b.sysMatches.Get(topic)), m)
}

// queueSys queues this node's $SYS values that match the new subscription r. They have no Raft log
// position, so they follow the stored retained messages under $SYS.
func (s *retainedSender) queueSys(r *retainedScan) {
	if !strings.HasPrefix(r.Filter, sysPrefix) {
		return
	}
	b := s.b
	var found []*session.Message
	b.sysMu.RLock()
	for topic, m := range b.sys {
		if topics.Match(r.Filter, topic) {
			found = append(found, m)
		}
	}
	b.sysMu.RUnlock()
	for _, m := range found {
		if !s.conn.enqueueRetained(r, retainedMessage{m: m}) {
			break
		}
	}
}
