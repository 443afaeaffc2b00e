package memnet

import (
	"errors"
	"io"
	"net"
	"time"
)

// Conn is one end of a connection.
type Conn struct {
	host          *Host
	peer          string
	local, remote net.Addr
	in, out       *Stream
}

// Host returns the name of the host at this end.
func (c *Conn) Host() string { return c.host.name }

// Peer returns the name of the host at the other end.
func (c *Conn) Peer() string { return c.peer }

// Incoming returns the direction that this end reads.
func (c *Conn) Incoming() *Stream { return c.in }

// Outgoing returns the direction that this end writes.
func (c *Conn) Outgoing() *Stream { return c.out }

// Unacknowledged returns how many of the bytes written have not arrived at the other host. See package sockets.
func (c *Conn) Unacknowledged() int { return c.out.unacknowledged() }

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = opError("read", c.remote, err)
	}
	return n, err
}

// Write implements net.Conn. It blocks while the other end has a full window of data to read.
func (c *Conn) Write(p []byte) (int, error) {
	if c.host.stopped.Load() {
		return 0, opError("write", c.remote, net.ErrClosed)
	}
	n, err := c.out.write(p, func() bool { return c.host.network.isPowered(c.peer) })
	if err != nil {
		err = opError("write", c.remote, err)
	}
	return n, err
}

// CloseWrite ends the outgoing direction. The other end reads what was written, and then io.EOF.
func (c *Conn) CloseWrite() error {
	c.out.closeWriter(c.host.poweredOff.Load())
	return nil
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.close(c.host.poweredOff.Load())
	return nil
}

// close closes this end. If silent, the other end is not told.
func (c *Conn) close(silent bool) {
	c.host.network.mu.Lock()
	delete(c.host.network.conns, c)
	c.host.network.mu.Unlock()
	c.out.closeWriter(silent)
	c.in.update(func(s *Stream) {
		s.readerClosed, s.readerLost, s.segments, s.buffered = true, s.readerLost || silent, nil, 0
	})
}

// Reset breaks the connection for both ends, and discards what is in flight.
func (c *Conn) Reset() {
	for _, s := range []*Stream{c.in, c.out} {
		s.update(func(s *Stream) { s.reset, s.segments, s.buffered = true, nil, 0 })
	}
}

// IsHalfOpen reports whether the other end has lost its power.
func (c *Conn) IsHalfOpen() bool {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return c.out.readerLost
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.reader, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writer, t)
	return nil
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }
