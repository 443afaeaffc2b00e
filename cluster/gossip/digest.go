package gossip

import (
	"encoding/binary"
	"errors"

	"github.com/hashicorp/memberlist"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// Digest summarises the topic filters for which a node wants QoS 0 messages (its route log in package
// forward), so that peers can detect a stale copy. The fields are encoded in this order.
type Digest struct {
	LogID, Version, Hash uint64
	_                    [12]byte // unused, but early versions require these bytes
}

// digestFormat is the first byte of an encoded digest. A later format may append fields, which this one skips.
const digestFormat = 1

// digestSize is the encoded size of format 1, in bytes. memberlist allows up to 512.
const digestSize = 1 + 3*8 + 12

var errMalformedDigest = errors.New("the digest of a node is malformed")

func (d Digest) encode() []byte {
	b, _ := binary.Append([]byte{digestFormat}, binary.BigEndian, d) // cannot fail: every field has a fixed size
	return b
}

func decodeDigest(b []byte) (d Digest, err error) {
	if len(b) < digestSize || len(b) > memberlist.MetaMaxSize || b[0] < digestFormat {
		return d, errMalformedDigest
	}
	_, err = binary.Decode(b[1:], binary.BigEndian, &d)
	return d, err
}

// delegate gives memberlist this node's digest as its node metadata, and the nodes' records as its user messages.
type delegate struct{ g *Gossip }

var _ memberlist.Delegate = delegate{}

func (d delegate) NodeMeta(int) []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	return d.g.digest.encode()
}

// eventDelegate receives the digests of other nodes from memberlist. memberlist holds its lock during these
// calls, so they only store the digest for deliverLoop.
type eventDelegate struct{ g *Gossip }

var _ memberlist.EventDelegate = eventDelegate{}

func (e eventDelegate) NotifyUpdate(n *memberlist.Node) {
	d, err := decodeDigest(n.Meta)
	if err != nil || d == (Digest{}) || n.Name == e.g.deps.Node {
		return
	}
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	e.g.received[n.Name] = d
	wakeup.Signal(e.g.digestReceived)
}

func (e eventDelegate) NotifyJoin(n *memberlist.Node) { e.NotifyUpdate(n) }
func (eventDelegate) NotifyLeave(*memberlist.Node)    {}

// deliverLoop passes the digests received from other nodes to Deps.OnDigest, until gossip is closed.
func (g *Gossip) deliverLoop() {
	for {
		select {
		case <-g.digestReceived:
		case <-g.ctx.Done():
			return
		}
		g.mu.Lock()
		received := g.received
		g.received = map[string]Digest{}
		g.mu.Unlock()
		for node, d := range received {
			g.deps.OnDigest(node, d)
		}
	}
}
