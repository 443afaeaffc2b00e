package broker

import (
	"sync"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// packetSlab encodes consecutive small packets next to each other in memory, so that they merge into one
// entry in the QoS 0 queue of each of their many receivers (qos0Entry.tryExtend).
type packetSlab struct {
	mu   sync.Mutex
	free [encodingCount][]byte // the unused capacity after the last packet, by encoder.encoding
}

const (
	slabBytes      = 2 << 10 // small, because one queued packet keeps the whole slab in memory
	minSlabClients = 16
)

// encode returns m's PUBLISH packet from a slab, or from a separate allocation if s is nil or m is large.
func (s *packetSlab) encode(to *encoder, m *session.Message, o codec.PublishOptions) []byte {
	if s == nil || m.Size() > slabBytes/4 {
		return to.encodePublish(nil, m, o)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v := to.encoding()
	if cap(s.free[v]) < codec.PublishSize(to.version, m, o) { // A tenant's packet is never larger.
		s.free[v] = make([]byte, 0, slabBytes)
	}
	frame := to.encodePublish(s.free[v], m, o)
	s.free[v] = frame[len(frame):]
	return frame
}
