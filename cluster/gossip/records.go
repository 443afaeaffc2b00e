package gossip

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"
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
func (r record) node() string        { return string(r[recordHeaderSize:r.bodyStart()]) }

// isNewerThan reports whether r was announced after old, which is nil or from the same node.
func (r record) isNewerThan(old record) bool {
	return old == nil || cmp.Or(cmp.Compare(r.incarnation(), old.incarnation()), cmp.Compare(r.counter(), old.counter())) > 0
}

// recordSet holds the newest record of each member.
type recordSet struct {
	mu                   sync.Mutex
	newest               map[string]record
	transmitsLeft        map[string]int // for the nodes whose newest record is still being broadcast
	incarnation, counter uint64         // of this node's newest record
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
	s, node := &g.records, r.node()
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
	node, members := r.node(), g.deps.Members()
	g.records.newest[node] = r
	g.records.transmitsLeft[node] = retransmitMult * int(math.Ceil(math.Log10(float64(len(members)+1))))
	if !r.isUrgent() {
		return
	}
	for id := range members {
		if id != g.deps.Node && id != node {
			_ = g.list.SendToAddress(memberlist.Address{Addr: virtualAddr(id), Name: id}, r) // It fails only after Close.
		}
	}
}

// NotifyMsg implements memberlist.Delegate.
func (d delegate) NotifyMsg(b []byte) { d.g.receiveRecord(b) }

// GetBroadcasts implements memberlist.Delegate. It fills a packet with records, starting with those that were sent least often.
// memberlist's TransmitLimitedQueue does the same, but can overwrite a record with another (hashicorp/memberlist#263).
func (d delegate) GetBroadcasts(overhead, limit int) (records [][]byte) {
	s := &d.g.records
	s.mu.Lock()
	defer s.mu.Unlock()
	mostLeftFirst := func(a, b string) int { return cmp.Compare(s.transmitsLeft[b], s.transmitsLeft[a]) }
	for _, node := range slices.SortedFunc(maps.Keys(s.transmitsLeft), mostLeftFirst) {
		r := s.newest[node]
		if overhead+len(r) > limit {
			continue
		}
		records, limit = append(records, r), limit-overhead-len(r)
		if s.transmitsLeft[node]--; s.transmitsLeft[node] <= 0 {
			delete(s.transmitsLeft, node)
		}
	}
	return records
}

// LocalState implements memberlist.Delegate. It gives push/pull all records, each after its length (2 bytes), which repairs a
// lost broadcast. It forgets those of former members.
func (d delegate) LocalState(bool) (state []byte) {
	s, members := &d.g.records, d.g.deps.Members()
	s.mu.Lock()
	defer s.mu.Unlock()
	for node, r := range s.newest {
		if _, isMember := members[node]; !isMember {
			delete(s.newest, node)
			delete(s.transmitsLeft, node)
			continue
		}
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
