package gossip

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"sync"

	"github.com/hashicorp/memberlist"
)

// record is the latest announcement of one node, which replaces its earlier ones. It is encoded as a byte that is 1 if it is
// urgent, the node's incarnation and a counter (8 bytes each), the length of the node's ID (1 byte), that ID, and a body.
type record []byte

const recordHeaderSize = 1 + 8 + 8 + 1

func newRecord(node string, incarnation, counter uint64, urgent bool, body []byte) record {
	r := make(record, 1, recordHeaderSize+len(node)+len(body))
	if urgent {
		r[0] = 1
	}
	r = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(r, incarnation), counter)
	return append(append(append(r, byte(len(node))), node...), body...)
}

func (r record) isValid() bool {
	return len(r) >= recordHeaderSize && len(r) <= maxBroadcastBytes && len(r) >= r.bodyStart() && r[0] <= 1
}

func (r record) isUrgent() bool      { return r[0] == 1 }
func (r record) incarnation() uint64 { return binary.BigEndian.Uint64(r[1:]) }
func (r record) counter() uint64     { return binary.BigEndian.Uint64(r[9:]) }
func (r record) bodyStart() int      { return recordHeaderSize + int(r[recordHeaderSize-1]) }

// isNewerThan reports whether r was announced after old, which is nil or from the same node.
func (r record) isNewerThan(old record) bool {
	return old == nil || cmp.Or(cmp.Compare(r.incarnation(), old.incarnation()), cmp.Compare(r.counter(), old.counter())) > 0
}

var _ memberlist.NamedBroadcast = record{}

// Name implements memberlist.NamedBroadcast. It returns the node's ID, so that the queue holds one record per node.
func (r record) Name() string { return string(r[recordHeaderSize:r.bodyStart()]) }

func (r record) Message() []byte                     { return r }
func (record) Invalidates(memberlist.Broadcast) bool { return false }
func (record) Finished()                             {}

// recordSet holds the newest record of each member.
type recordSet struct {
	queue memberlist.TransmitLimitedQueue // of the records that are still being broadcast

	mu                   sync.Mutex
	newest               map[string]record
	incarnation, counter uint64 // of this node's newest record
}

// Announce spreads body to all nodes, in place of what this node announced before. It takes a few gossip intervals, unless
// it is urgent. It does not block, and returns false if the node has had no incarnation yet.
func (g *Gossip) Announce(body []byte, urgent bool) bool {
	s := &g.records
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.incarnation = max(s.incarnation, g.deps.Incarnation()); s.incarnation == 0 {
		return false
	}
	s.counter++
	g.spread(newRecord(g.deps.Node, s.incarnation, s.counter, urgent, body))
	return true
}

// receiveRecord delivers a record and passes it on, if it is the newest of another member.
func (g *Gossip) receiveRecord(r record) {
	if !r.isValid() {
		g.metrics.malformedRecords.Inc()
		return
	}
	s, node := &g.records, r.Name()
	s.mu.Lock()
	defer s.mu.Unlock()
	if node == g.deps.Node || !r.isNewerThan(s.newest[node]) {
		return
	}
	if _, isMember := g.deps.Members()[node]; !isMember {
		return
	}
	if err := g.deps.OnRecord(node, r[r.bodyStart():]); err != nil {
		g.metrics.malformedRecords.Inc()
		return
	}
	if old := s.newest[node]; old != nil && old.incarnation() != r.incarnation() {
		g.transport.restartSender(node) // The connection to its earlier run may hang, and the node waits for confirmations.
	}
	g.spread(bytes.Clone(r))
}

// spread keeps r and queues it for the next rounds of gossip. It also sends an urgent one to every other member at once, which
// reaches each node that any path leads to. The lock of g.records is held.
func (g *Gossip) spread(r record) {
	node := r.Name()
	g.records.newest[node] = r
	g.records.queue.QueueBroadcast(r)
	if !r.isUrgent() {
		return
	}
	for id := range g.deps.Members() {
		if id != g.deps.Node && id != node {
			_ = g.list.SendToAddress(memberlist.Address{Addr: virtualAddr(id), Name: id}, r) // It fails only after Close.
		}
	}
}

// NotifyMsg implements memberlist.Delegate.
func (d delegate) NotifyMsg(b []byte) { d.g.receiveRecord(b) }

// GetBroadcasts implements memberlist.Delegate.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.records.queue.GetBroadcasts(overhead, limit)
}

// LocalState implements memberlist.Delegate. It gives push/pull all records, each after its length (2 bytes), which repairs a
// lost broadcast. It forgets those of former members.
func (d delegate) LocalState(bool) (state []byte) {
	s, members := &d.g.records, d.g.deps.Members()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.newest, func(node string, _ record) bool {
		_, isMember := members[node]
		return !isMember
	})
	for _, r := range s.newest {
		state = append(binary.BigEndian.AppendUint16(state, uint16(len(r))), r...)
	}
	return state
}

// MergeRemoteState implements memberlist.Delegate. It receives the result of a peer's LocalState.
func (d delegate) MergeRemoteState(state []byte, _ bool) {
	for len(state) > 0 {
		if len(state) < 2 || len(state)-2 < int(binary.BigEndian.Uint16(state)) {
			d.g.metrics.malformedRecords.Inc()
			return
		}
		end := 2 + int(binary.BigEndian.Uint16(state))
		d.g.receiveRecord(state[2:end])
		state = state[end:]
	}
}
