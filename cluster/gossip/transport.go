package gossip

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// virtualPort is the port in every virtual address. memberlist needs one, but nothing listens on it.
	virtualPort = 7883
	// maxBroadcastBytes is the size up to which memberlist fills a packet. Packets travel over TCP, so no MTU applies.
	maxBroadcastBytes = 12 << 10
	// maxPacketBytes limits a packet with all its headers. Every release accepts this size.
	maxPacketBytes = 16 << 10
	// maxQueuedPackets limits the queue of one peer. When it is full, new packets are dropped.
	maxQueuedPackets = 128
	// idleTimeout is how long a sender keeps an unused packet connection open. The receiver waits twice as long.
	idleTimeout = time.Minute
)

// The first byte of a connection says whether it carries packets or one memberlist stream.
const (
	carriesPackets byte = 'p'
	carriesStream  byte = 's'
)

// virtualIP returns the address by which memberlist knows a node: a hash of its ID in the private range
// fd00::/8. So an address identifies one node, no node can use another's, and it survives a change of host.
func virtualIP(node string) net.IP {
	sum := sha256.Sum256([]byte("mqcluster gossip " + node))
	ip := net.IP(sum[:16])
	ip[0] = 0xfd
	return ip
}

func virtualAddr(node string) string {
	return net.JoinHostPort(virtualIP(node).String(), strconv.Itoa(virtualPort))
}

// joinTarget returns the "name/address" form of a node that memberlist's Join expects.
func joinTarget(node string) string { return node + "/" + virtualAddr(node) }

// transport implements memberlist's network on the mesh. Packets use one connection per peer and direction,
// and each stream has its own connection. It never dials with a lock held.
type transport struct {
	deps    Deps
	metrics *metrics
	packets chan *memberlist.Packet
	streams chan net.Conn
	self    net.IP

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	ids     map[string]string // virtual host:port → node, members only
	senders map[string]*packetSender
	conns   map[net.Conn]struct{}
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(ctx context.Context, deps Deps, met *metrics) *transport {
	t := &transport{
		deps: deps, metrics: met,
		packets: make(chan *memberlist.Packet),
		streams: make(chan net.Conn),
		self:    virtualIP(deps.Node),
		ids:     map[string]string{},
		senders: map[string]*packetSender{},
		conns:   map[net.Conn]struct{}{},
	}
	t.ctx, t.cancel = context.WithCancel(ctx)
	t.refreshMembers()
	return t
}

// refreshMembers reloads and returns the cluster's members, and stops the senders to removed nodes.
func (t *transport) refreshMembers() map[string]string {
	members := t.deps.Members()
	ids := make(map[string]string, len(members))
	for id := range members {
		ids[virtualAddr(id)] = id
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ids = ids
	for id, l := range t.senders {
		if _, ok := members[id]; !ok {
			l.cancel()
			delete(t.senders, id)
		}
	}
	return members
}

// memberAt returns the ID of the member with a virtual address. If there is none, it counts a refusal.
func (t *transport) memberAt(addr string) (string, bool) {
	t.mu.Lock()
	id, ok := t.ids[addr]
	t.mu.Unlock()
	if ok {
		return id, true
	}
	// The node may have joined since the last refresh.
	for id := range t.refreshMembers() {
		if virtualAddr(id) == addr {
			return id, true
		}
	}
	t.metrics.refused.Inc()
	return "", false
}

// FinalAdvertiseAddr implements memberlist.Transport. It returns this node's virtual address.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.self, virtualPort, nil
}

// WriteTo implements memberlist.Transport. It queues a packet for a virtual address, without blocking.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress implements memberlist.NodeAwareTransport. It queues a packet without blocking, and drops it
// if the queue is full or the address is not a member's. A drop is not an error, because memberlist does not
// suspect a node after a local error, so a removed node would stay alive for ever.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	id, ok := t.memberAt(a.Addr)
	if !ok {
		return time.Now(), nil
	}
	if len(b) > maxPacketBytes {
		return time.Time{}, fmt.Errorf("gossip packet of %d bytes exceeds the limit of %d", len(b), maxPacketBytes)
	}
	l := t.senderFor(id)
	if l == nil {
		return time.Time{}, net.ErrClosed
	}
	frame := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(b)), uint16(len(b)))
	select {
	case l.queue <- append(frame, b...):
		t.metrics.sent.Inc()
	default:
		t.metrics.dropped.Inc()
	}
	return time.Now(), nil
}

// PacketCh implements memberlist.Transport. It returns the channel of packets received from members.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport. It returns the channel of streams that members have opened.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout implements memberlist.Transport. It opens a stream to the member with a virtual address.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport. It opens a stream to the member at a.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	id, ok := t.memberAt(a.Addr)
	if !ok {
		return nil, fmt.Errorf("gossip with %s: no member has this address", a.String())
	}
	ctx, cancel := context.WithTimeout(t.ctx, min(timeout, streamTimeout))
	defer cancel()
	return t.dial(ctx, id, carriesStream)
}

// dial opens a mesh connection to a member and sends connType, which is carriesPackets or carriesStream.
func (t *transport) dial(ctx context.Context, id string, connType byte) (net.Conn, error) {
	c, err := t.deps.Network.Dial(ctx, id, Proto)
	if err != nil {
		return nil, err
	}
	c, ok := t.trackConn(c)
	if !ok {
		return nil, net.ErrClosed
	}
	err = c.SetWriteDeadline(time.Now().Add(streamTimeout))
	if err == nil {
		_, err = c.Write([]byte{connType})
	}
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("greet node %s: %w", id, err)
	}
	return c, nil
}

// handleConn passes a member's incoming connection to memberlist as a stream, or reads packets from it.
func (t *transport) handleConn(peer string, raw net.Conn) {
	c, ok := t.trackConn(raw)
	if !ok {
		return
	}
	if !t.beginHandler() {
		_ = c.Close()
		return
	}
	defer t.wg.Done()
	if _, ok := t.memberAt(virtualAddr(peer)); !ok {
		_ = c.Close() // not a member, as far as this node knows
		return
	}
	var connType [1]byte
	err := c.SetReadDeadline(time.Now().Add(streamTimeout))
	if err == nil {
		_, err = io.ReadFull(c, connType[:])
	}
	if err == nil && connType[0] == carriesStream {
		select {
		case t.streams <- c: // memberlist now owns c
			return
		case <-t.ctx.Done():
		}
	}
	if err == nil && connType[0] == carriesPackets {
		t.readPackets(peer, c)
	}
	_ = c.Close()
}

// readPackets passes a peer's packets to memberlist until the connection fails. Their source address is
// derived from the node ID in the peer's certificate.
func (t *transport) readPackets(peer string, c net.Conn) {
	from := &net.TCPAddr{IP: virtualIP(peer), Port: virtualPort}
	addr := from.String()
	var size [2]byte
	for {
		if err := c.SetReadDeadline(time.Now().Add(2 * idleTimeout)); err != nil {
			return
		}
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		n := int(binary.BigEndian.Uint16(size[:]))
		if n == 0 || n > maxPacketBytes {
			t.metrics.refused.Inc()
			return
		}
		buf := make([]byte, n)
		if _, err := io.ReadFull(c, buf); err != nil {
			return
		}
		if _, ok := t.memberAt(addr); !ok {
			return // it has been removed since it connected
		}
		t.metrics.received.Inc()
		select {
		case t.packets <- &memberlist.Packet{Buf: buf, From: from, Timestamp: time.Now()}:
		case <-t.ctx.Done():
			return
		}
	}
}

// beginHandler adds the caller to t.wg, for which Shutdown waits. It returns false after Shutdown.
func (t *transport) beginHandler() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.wg.Add(1)
	return true
}

// trackConn wraps and registers c so that Shutdown closes it. After Shutdown it closes c and returns false.
func (t *transport) trackConn(c net.Conn) (net.Conn, bool) {
	tc := &trackedConn{Conn: c, t: t}
	t.mu.Lock()
	ok := !t.closed
	if ok {
		t.conns[tc] = struct{}{}
	}
	t.mu.Unlock()
	if !ok {
		_ = c.Close()
	}
	return tc, ok
}

// trackedConn counts the bytes written to it, and unregisters itself from the transport when it is closed.
type trackedConn struct {
	net.Conn
	t *transport
}

func (c *trackedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.t.metrics.sentBytes.Add(float64(n))
	return n, err
}

func (c *trackedConn) Close() error {
	c.t.mu.Lock()
	delete(c.t.conns, c)
	c.t.mu.Unlock()
	return c.Conn.Close()
}

// Shutdown implements memberlist.Transport. It closes all connections and waits for their goroutines.
func (t *transport) Shutdown() error {
	t.mu.Lock()
	t.closed = true
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	t.cancel()
	for _, c := range conns {
		_ = c.Close()
	}
	t.wg.Wait()
	return nil
}

// memberFilter makes memberlist ignore a node that is not a member, or whose address does not match its ID.
type memberFilter struct{ t *transport }

var _ memberlist.AliveDelegate = memberFilter{}

// NotifyAlive implements memberlist.AliveDelegate. On an error, memberlist does not accept n as alive.
func (g memberFilter) NotifyAlive(n *memberlist.Node) error {
	if !n.Addr.Equal(virtualIP(n.Name)) || n.Port != virtualPort {
		g.t.metrics.refused.Inc()
		return errors.New("its address does not match its name")
	}
	if n.Name == g.t.deps.Node {
		return nil
	}
	if _, ok := g.t.memberAt(virtualAddr(n.Name)); !ok {
		return errors.New("it is not a member of the cluster")
	}
	return nil
}
