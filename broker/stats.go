package broker

import "sync/atomic"

// counters holds the atomic counters behind Stats and the broker's metrics.
type counters struct {
	connects, refused, kicked, takenOver atomic.Int64
	attempts                             atomic.Uint64
	connected, peak                      atomic.Int64
	subscriptions, sharedSubscriptions   atomic.Int64
	detached                             atomic.Int64    // ended connections that had subscriptions
	in, out                              [3]atomic.Int64 // messages by QoS
	bytesIn, bytesOut, retained          atomic.Int64
	logged                               atomic.Int64 // messages applied, with or without a local subscriber
	retainedUpdates                      atomic.Int64 // those of them with the retain flag
	outcomes                             atomic.Int64 // receipt outcomes not yet known to be in the Raft log
	visits                               atomic.Uint64
}

// Stats holds this node's totals since the Broker started, and its current numbers of clients and
// subscriptions.
type Stats struct {
	Connected, ConnectedMax            int64
	Connects, Refused                  int64
	Subscriptions, SharedSubscriptions int64
	// MessagesIn and MessagesOut are PUBLISH packets by QoS.
	MessagesIn, MessagesOut [3]int64
	BytesIn, BytesOut       int64
	Dropped                 int64
}

// Stats returns the current statistics of this node.
func (b *Broker) Stats() Stats {
	n := &b.n
	s := Stats{
		Connected: n.connected.Load(), ConnectedMax: n.peak.Load(),
		Connects: n.connects.Load(), Refused: n.refused.Load(),
		Subscriptions: n.subscriptions.Load(), SharedSubscriptions: n.sharedSubscriptions.Load(),
		BytesIn: n.bytesIn.Load(), BytesOut: n.bytesOut.Load(),
		Dropped: b.m.drops.Load(),
	}
	for q := range 3 {
		s.MessagesIn[q], s.MessagesOut[q] = n.in[q].Load(), n.out[q].Load()
	}
	return s
}

// ConnectionAttempts counts the calls of Serve, whatever became of them.
func (b *Broker) ConnectionAttempts() uint64 { return b.n.attempts.Load() }

// ConnectionVisits counts the connections that the sweeper and all scans have visited.
func (b *Broker) ConnectionVisits() uint64 { return b.n.visits.Load() }

// MessageCount returns a running total that shows whether traffic is flowing. It counts the PUBLISH packets from
// and to clients, and the messages applied on this node, for which clients of other nodes also wait.
func (b *Broker) MessageCount() (n int64) {
	n = b.n.logged.Load()
	for q := range 3 {
		n += b.n.in[q].Load() + b.n.out[q].Load()
	}
	return n
}
