package sim

import (
	"context"
	"math"
	"net"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// These are the delays of a healthy link.
const (
	usualDelay  = 100 * time.Microsecond
	usualJitter = 400 * time.Microsecond
)

// network connects the nodes and the host of the clients.
type network struct {
	*memnet.Network
	clients *memnet.Host
	jams    sync.Map // its keys are the jams that last
}

func newNetwork() *network {
	n := &network{Network: memnet.New(usualDelay, usualJitter)}
	n.SetWindow(math.MaxInt) // A node writes its batches under a mutex, so a write must never wait.
	n.clients = n.NewHost(clientHost)
	n.OnConnect(n.addToJams)
	return n
}

// listenAddress is where a node accepts the connections of one protocol.
func listenAddress(node, proto string) string { return node + "/" + proto }

func dialNode(ctx context.Context, from *memnet.Host, node, proto string) (net.Conn, error) {
	return from.DialContext(ctx, "unix", listenAddress(node, proto))
}

// cut cuts or restores the link from one host to another, in this direction only.
func (n *network) cut(from, to string, cut bool) { n.Link(from, to).SetCut(cut) }

// isHealthy reports whether no link from or to a host is cut, and none of its connections is held.
func (n *network) isHealthy(host string) bool {
	for _, conn := range n.Conns(host, "") {
		if conn.Incoming().IsHeld() || conn.Outgoing().IsHeld() {
			return false
		}
	}
	for ends, link := range n.Links() {
		if (ends[0] == host || ends[1] == host) && link.IsCut() {
			return false
		}
	}
	return true
}

// reset breaks a host's connections to a peer, or to all if peer is empty, as a firewall does that has forgotten them.
func (n *network) reset(host, peer string) {
	for _, conn := range n.Conns(host, peer) {
		conn.Reset()
	}
}

// bytes returns how many bytes the network has delivered.
func (n *network) bytes() (sum int64) {
	for _, link := range n.Links() {
		sum += link.Bytes()
	}
	return sum
}
