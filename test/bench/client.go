package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	keepAlive      = 60 * time.Second
	connectTimeout = 30 * time.Second // from dialling until the CONNACK
)

// errWriteTimeout differs from the error of a read deadline, after which a connection is still usable.
var errWriteTimeout = errors.New("a write timed out")

// client connects, logs in, subscribes and receives for one member of a fleet, and reports all that to
// the ledger. It has one goroutine, and a smaller buffer than rawmqtt.Client, because a hundred
// thousand share the broker's machine.
type client struct {
	g         *generator
	login     rawmqtt.Connect
	source    net.IP
	tls       *tls.Config // nil for plain TCP
	filters   []string
	inbox     *inbox // nil if the client expects no messages
	collector bool

	subscribeTimeout time.Duration
	writeTimeout     time.Duration // 0 means none

	accepted, subscribed bool // at any time so far

	conn     net.Conn
	socket   atomic.Value // the TCP connection below conn, for other goroutines
	buffer   []byte
	unread   []byte // the part of buffer that is not yet parsed
	unsent   []byte // sent before the next read
	lastSent time.Time
}

// visit connects to a node, logs in, and calls serve, which returns when the connection has failed.
// It reports whether the client was online.
func (c *client) visit(ctx context.Context, node int, serve func() error) bool {
	l := c.g.ledger
	l.countAttempt()
	deadline := time.Now().Add(connectTimeout)
	dialer := net.Dialer{Deadline: deadline, LocalAddr: &net.TCPAddr{IP: c.source}, KeepAlive: -1, Control: sharePorts}
	conn, err := dialer.DialContext(ctx, "tcp", c.g.Addrs[node])
	if err != nil {
		l.fail(err)
		return false
	}
	defer conn.Close()
	attempt := l.attempt(node, c.collector)
	c.conn, c.unread, c.unsent = conn, nil, nil
	c.socket.Store(conn)
	if err = c.startTLS(ctx, deadline); err == nil {
		err = c.logIn(deadline)
	}
	if err != nil {
		l.fail(err)
		return false
	}
	l.connect(attempt)
	l.disconnect(attempt, c.inbox, serve())
	return true
}

// drop closes the connection without a DISCONNECT, so that the client's will is published.
func (c *client) drop() {
	if conn, ok := c.socket.Load().(net.Conn); ok {
		_ = conn.Close() // It may have ended already.
	}
}

// interrupt makes the current read time out.
func (c *client) interrupt() {
	if conn, ok := c.socket.Load().(net.Conn); ok {
		_ = conn.SetReadDeadline(time.Now()) // It may have ended already.
	}
}

// startTLS does nothing for a client without TLS.
func (c *client) startTLS(ctx context.Context, deadline time.Time) error {
	if c.tls == nil {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn := tls.Client(c.conn, c.tls)
	if err := conn.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS: %w", err)
	}
	if c.conn = conn; conn.ConnectionState().DidResume {
		c.g.ledger.resumeTLS()
	}
	return nil
}

// logIn sends the CONNECT, and subscribes unless the session has the subscriptions.
func (c *client) logIn(deadline time.Time) error {
	ack, err := c.request(c.login.Packet(), rawmqtt.CONNACK, deadline)
	if err != nil {
		return fmt.Errorf("waiting for CONNACK: %w", err)
	}
	if ack.Reason != 0 {
		return fmt.Errorf("refused with code %d", ack.Reason)
	}
	if c.accepted && !ack.SessionPresent && !c.login.CleanStart {
		c.g.ledger.loseSession()
	}
	c.accepted, c.subscribed = true, c.subscribed && ack.SessionPresent
	if c.subscribed || len(c.filters) == 0 {
		return nil
	}
	var all []rawmqtt.Subscription
	for _, filter := range c.filters {
		all = append(all, rawmqtt.Sub(filter, 1))
	}
	subscribe := rawmqtt.SubscribePacket(c.login.Version, 1, nil, all...)
	if ack, err = c.request(subscribe, rawmqtt.SUBACK, time.Now().Add(c.subscribeTimeout)); err != nil {
		return fmt.Errorf("waiting for SUBACK: %w", err)
	}
	if c.subscribed = slices.Equal(ack.Reasons, slices.Repeat([]byte{1}, len(all))); !c.subscribed {
		return fmt.Errorf("the subscription was answered with %v", ack.Reasons)
	}
	return nil
}

func (c *client) send(packets []byte) error {
	c.lastSent = time.Now()
	if c.writeTimeout > 0 {
		if err := c.conn.SetWriteDeadline(c.lastSent.Add(c.writeTimeout)); err != nil {
			return err
		}
	}
	_, err := c.conn.Write(packets)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errWriteTimeout
	}
	return err
}

// flush sends the packets in unsent, if there are any.
func (c *client) flush() error {
	if len(c.unsent) == 0 {
		return nil
	}
	err := c.send(c.unsent)
	c.unsent = c.unsent[:0]
	return err
}

func (c *client) request(packet []byte, answer byte, deadline time.Time) (*rawmqtt.Packet, error) {
	if err := c.send(packet); err != nil {
		return nil, err
	}
	return c.await(answer, deadline)
}

func (c *client) await(kind byte, deadline time.Time) (*rawmqtt.Packet, error) {
	if err := c.conn.SetReadDeadline(deadline); err != nil {
		return nil, err
	}
	return c.readUntil(kind)
}

// readUntil reads until a packet of the given type arrives. It records and acknowledges messages meanwhile.
func (c *client) readUntil(kind byte) (*rawmqtt.Packet, error) {
	for {
		frame, err := c.nextFrame()
		if err != nil {
			return nil, err
		}
		switch p, err := rawmqtt.Parse(frame, c.login.Version); {
		case err != nil || p.Type == kind:
			return p, err
		case p.Type == rawmqtt.PUBLISH:
			c.receive(p)
		case p.Type == rawmqtt.DISCONNECT:
			return nil, fmt.Errorf("disconnected with code %d", p.Reason)
		}
	}
}

func (c *client) receive(p *rawmqtt.Packet) {
	if !p.Retain { // A retained message answers a subscription, and is not a delivery.
		c.g.ledger.receive(c.inbox, p.Topic, p.Payload, time.Now())
	}
	if p.QoS == 1 {
		c.unsent = append(c.unsent, rawmqtt.AckPacket(c.login.Version, rawmqtt.PUBACK, p.ID, 0)...)
	}
}

// nextFrame returns a packet that is valid until the next call.
func (c *client) nextFrame() ([]byte, error) {
	for {
		if frame, err := rawmqtt.SplitFrame(c.unread); frame != nil || err != nil {
			c.unread = c.unread[len(frame):]
			return frame, err
		}
		if err := c.flush(); err != nil {
			return nil, err
		}
		kept := copy(c.buffer, c.unread)
		if kept == len(c.buffer) {
			c.buffer = append(c.buffer, make([]byte, kept)...)
		}
		n, err := c.conn.Read(c.buffer[kept:])
		if c.unread = c.buffer[:kept+n]; err != nil {
			return nil, err
		}
	}
}
