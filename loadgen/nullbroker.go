package loadgen

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// NullConfig configures a NullBroker, the built-in no-op broker.
type NullConfig struct {
	Address string      // host:port; port 0 for any
	TLS     *tls.Config // nil for plain TCP
	// Copies, if set, returns how many times to deliver a message, so that tests can inject loss and duplicates.
	Copies func(payload []byte) int
}

// NullBroker is a minimal MQTT broker, for measuring the limits of the load generator itself. It acknowledges
// everything at once and forwards messages to matching subscribers. It keeps no sessions and checks nothing.
type NullBroker struct {
	listener net.Listener
	workers  sync.WaitGroup

	mu    sync.Mutex
	conns map[*nullConn]struct{}
	// routes is replaced as a whole, under mu, when a subscription changes.
	routes atomic.Pointer[nullRoutes]
	copies func(payload []byte) int
}

// nullRoutes is an immutable list of the null broker's subscriptions, with a cache of the matches by topic.
type nullRoutes struct {
	subs  []nullSub
	cache sync.Map // string → []nullTarget
}

type nullSub struct {
	conn   *nullConn
	filter string
	group  string
	qos    byte
}

// nullTarget receives one copy of a message: a subscription, or a share group whose members take turns.
type nullTarget struct {
	members    []nullSub
	roundRobin *atomic.Uint32
}

// OpenNullBroker starts a no-op broker, which serves clients in the background until Close.
func OpenNullBroker(ctx context.Context, c NullConfig) (*NullBroker, error) {
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", c.Address)
	if err != nil {
		return nil, fmt.Errorf("the null broker cannot listen: %w", err)
	}
	if c.TLS != nil {
		ln = tls.NewListener(ln, c.TLS)
	}
	n := &NullBroker{listener: ln, conns: map[*nullConn]struct{}{}, copies: c.Copies}
	n.routes.Store(&nullRoutes{})
	n.workers.Go(n.acceptLoop)
	return n, nil
}

// Addr returns the host:port that the broker listens on.
func (n *NullBroker) Addr() string { return n.listener.Addr().String() }

// Close closes the listener and all connections, and waits for their goroutines.
func (n *NullBroker) Close() error {
	err := n.listener.Close()
	n.mu.Lock()
	for c := range n.conns {
		c.Close()
	}
	n.mu.Unlock()
	n.workers.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (n *NullBroker) acceptLoop() {
	for {
		conn, err := n.listener.Accept()
		if err != nil {
			return
		}
		c := &nullConn{Conn: conn, null: n}
		n.mu.Lock()
		n.conns[c] = struct{}{}
		n.mu.Unlock()
		n.workers.Go(func() {
			c.readLoop()
			n.removeConn(c)
		})
	}
}

func (n *NullBroker) removeConn(c *nullConn) {
	c.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.conns, c)
	n.updateRoutes(c)
}

// updateRoutes drops the subscriptions of the connection gone, if it is not nil, and adds new ones. The caller holds mu.
func (n *NullBroker) updateRoutes(gone *nullConn, add ...nullSub) {
	old := n.routes.Load()
	next := &nullRoutes{subs: slices.DeleteFunc(slices.Clone(old.subs), func(f nullSub) bool { return f.conn == gone })}
	if len(add) == 0 && len(next.subs) == len(old.subs) {
		return
	}
	next.subs = append(next.subs, add...)
	n.routes.Store(next)
}

// match returns the subscriptions and share groups that match a topic, and caches the result.
func (t *nullRoutes) match(topic []byte) []nullTarget {
	if v, ok := t.cache.Load(string(topic)); ok {
		return v.([]nullTarget)
	}
	var targets []nullTarget
	groups := map[string]int{}
	for _, f := range t.subs {
		if !topics.Match(f.filter, string(topic)) {
			continue
		}
		if f.group == "" {
			targets = append(targets, nullTarget{members: []nullSub{f}})
		} else if i, ok := groups[f.group]; ok {
			targets[i].members = append(targets[i].members, f)
		} else {
			groups[f.group] = len(targets)
			targets = append(targets, nullTarget{members: []nullSub{f}, roundRobin: new(atomic.Uint32)})
		}
	}
	t.cache.Store(string(topic), targets)
	return targets
}

// A read buffer grows from the minimum as needed, so that an idle connection costs as in a bare server.
const (
	minNullReadBuffer = 1 << 10
	maxNullReadBuffer = 64 << 10
)

// nullConn is a client connection of the null broker. All its methods run on the goroutine of readLoop.
type nullConn struct {
	net.Conn
	null       *NullBroker
	v5         bool
	nextID     atomic.Uint32
	replies    []byte
	batches    map[*nullConn]*[]byte // by recipient, the messages to forward at the next flush
	recipients []*nullConn
}

func (c *nullConn) readLoop() {
	buf, have := make([]byte, minNullReadBuffer), 0
	for {
		n, err := c.Read(buf[have:])
		if err != nil {
			return
		}
		have += n
		used, err := forEachPacket(buf[:have], c.handlePacket)
		if err != nil {
			return
		}
		c.flush()
		full := have == len(buf)
		if have = copy(buf, buf[used:have]); full && len(buf) < maxNullReadBuffer || have == len(buf) {
			buf = append(buf, make([]byte, len(buf))...)
		}
	}
}

// flush writes the buffered messages to their subscribers, and then the buffered replies to this client.
func (c *nullConn) flush() {
	for _, to := range c.recipients {
		b := c.batches[to]
		to.Write(*b) // a subscriber's broken connection must not affect the publisher
		*b = (*b)[:0]
	}
	c.recipients = c.recipients[:0]
	if len(c.replies) > 0 {
		c.Write(c.replies)
		c.replies = c.replies[:0]
	}
}

// handlePacket processes one packet from the client. An error closes the connection.
func (c *nullConn) handlePacket(first byte, body []byte) error {
	switch first >> 4 {
	case 1:
		if len(body) < 9 {
			return errMalformed
		}
		at := 2 + int(binary.BigEndian.Uint16(body))
		c.v5 = at < len(body) && body[at] == 5
		c.replies = append(c.replies, packetConnack<<4, 2, 0, 0)
		if c.v5 {
			c.replies[len(c.replies)-3]++
			c.replies = append(c.replies, 0)
		}
	case packetPublish:
		return c.handlePublish(first, body)
	case packetPubrec:
		if len(body) < 2 {
			return errMalformed
		}
		c.replies = appendAck(c.replies, packetPubrel, binary.BigEndian.Uint16(body))
	case packetPubrel:
		if len(body) < 2 {
			return errMalformed
		}
		c.replies = appendAck(c.replies, packetPubcomp, binary.BigEndian.Uint16(body))
	case packetSubscribe:
		return c.handleSubscribe(body)
	case packetPingreq:
		c.replies = append(c.replies, packetPingresp<<4, 0)
	case packetDisconnect:
		return io.EOF
	}
	return nil
}

func (c *nullConn) handleSubscribe(body []byte) error {
	if len(body) < 3 {
		return errMalformed
	}
	suback := []byte{body[0], body[1]}
	at := 2
	if c.v5 {
		suback = append(suback, 0)
		at += 1 + int(body[2])
	}
	var add []nullSub
	for at+2 < len(body) {
		n := int(binary.BigEndian.Uint16(body[at:]))
		at += 2
		if at+n >= len(body) {
			return errMalformed
		}
		f := nullSub{conn: c, filter: string(body[at : at+n]), qos: body[at+n] & 3}
		if rest, ok := strings.CutPrefix(f.filter, "$share/"); ok {
			f.group, f.filter, _ = strings.Cut(rest, "/")
		}
		add = append(add, f)
		suback = append(suback, f.qos)
		at += n + 1
	}
	c.null.mu.Lock()
	c.null.updateRoutes(nil, add...)
	c.null.mu.Unlock()
	c.replies = appendPacket(c.replies, packetSuback<<4, suback)
	return nil
}

func (c *nullConn) handlePublish(first byte, body []byte) error {
	id, payload, ok := parsePublish(first, body, c.v5)
	if !ok {
		return errMalformed
	}
	qos := first >> 1 & 3
	switch qos {
	case 1:
		c.replies = appendAck(c.replies, packetPuback, id)
	case 2:
		c.replies = appendAck(c.replies, packetPubrec, id)
	}
	topic := body[2 : 2+binary.BigEndian.Uint16(body)]
	for _, t := range c.null.routes.Load().match(topic) {
		f := t.members[0]
		if t.roundRobin != nil {
			f = t.members[t.roundRobin.Add(1)%uint32(len(t.members))]
		}
		copies := 1
		if c.null.copies != nil {
			copies = c.null.copies(payload)
		}
		for range copies {
			c.bufferMessage(f.conn, min(qos, f.qos), topic, payload)
		}
	}
	return nil
}

// bufferMessage encodes a PUBLISH for the subscriber to, which the next flush sends.
func (c *nullConn) bufferMessage(to *nullConn, qos byte, topic, payload []byte) {
	b := c.batches[to]
	if b == nil {
		b = new([]byte)
		if c.batches == nil {
			c.batches = map[*nullConn]*[]byte{}
		}
		c.batches[to] = b
	}
	if len(*b) == 0 {
		c.recipients = append(c.recipients, to)
	}
	size := 2 + len(topic) + len(payload)
	if qos > 0 {
		size += 2
	}
	if to.v5 {
		size++
	}
	out := binary.AppendUvarint(append(*b, packetPublish<<4|qos<<1), uint64(size))
	out = append(out, byte(len(topic)>>8), byte(len(topic)))
	out = append(out, topic...)
	if qos > 0 {
		out = binary.BigEndian.AppendUint16(out, uint16(to.nextID.Add(1)%65535)+1)
	}
	if to.v5 {
		out = append(out, 0)
	}
	*b = append(out, payload...)
}
