package loadgen

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sync/errgroup"
)

// keepAliveSeconds is the keep-alive that clients send in CONNECT. They ping three times as often.
const keepAliveSeconds = 60

// dialTimeout limits a dial, each wait for a CONNACK or SUBACK, and the retries of a refused connection.
const dialTimeout = 30 * time.Second

// clientConn is one MQTT client's connection to the broker.
type clientConn struct {
	net.Conn
	unread         []byte // bytes that roundTrip read besides the response, for the read loop
	receiveMax     int    // the broker's Receive Maximum
	sessionPresent bool
	tlsResumed     bool
}

// connect dials addr, sends the given CONNECT packet and waits for a successful CONNACK.
func connect(ctx context.Context, c *Config, addr string, packet []byte) (*clientConn, error) {
	l, err := dial(ctx, c, addr)
	if err != nil {
		return nil, err
	}
	if err := l.connect(packet, c.Version == 5); err != nil {
		l.Close()
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return l, nil
}

// dial opens a TCP connection and, if c.TLS is set, completes the TLS handshake. It sends no MQTT packet.
func dial(ctx context.Context, c *Config, addr string) (*clientConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var conn net.Conn
	var err error
	if c.TLS != nil {
		conn, err = (&tls.Dialer{Config: c.TLS}).DialContext(ctx, "tcp", addr)
	} else {
		conn, err = (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	l := &clientConn{Conn: conn, receiveMax: 65535}
	if t, ok := conn.(*tls.Conn); ok {
		l.tlsResumed = t.ConnectionState().DidResume
	}
	return l, nil
}

// handshakeAndClose completes a TLS handshake and closes the connection. It waits until the broker has closed
// its side too, because until then the broker may not have finished its part of the handshake.
func handshakeAndClose(ctx context.Context, c *Config, addr string) (resumed bool, err error) {
	l, err := dial(ctx, c, addr)
	if err != nil {
		return false, err
	}
	defer l.Close()
	t, ok := l.Conn.(*tls.Conn)
	if !ok {
		return false, errors.New("a handshake requires TLS")
	}
	if err := errors.Join(t.SetDeadline(time.Now().Add(dialTimeout)), t.CloseWrite()); err != nil {
		return false, fmt.Errorf("close the connection to %s: %w", addr, err)
	}
	if _, err := io.Copy(io.Discard, t); err != nil {
		return false, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return l.tlsResumed, nil
}

func (l *clientConn) connect(packet []byte, v5 bool) error {
	_, body, err := l.roundTrip(packet, packetConnack)
	if err != nil {
		return err
	}
	if len(body) < 2 {
		return errMalformed
	}
	if body[1] != 0 {
		return connackError(body[1])
	}
	l.sessionPresent = body[0]&1 != 0
	if v5 {
		l.receiveMax = parseReceiveMaximum(body[2:])
	}
	return nil
}

// subscribe sends a SUBSCRIBE and waits for its SUBACK.
func (l *clientConn) subscribe(packet []byte, v5 bool) error {
	_, body, err := l.roundTrip(packet, packetSuback)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	at := 2
	if v5 {
		if len(body) < 3 {
			return errMalformed
		}
		at = 3 + int(body[2]) // assumes fewer than 128 bytes of properties
	}
	for ; at < len(body); at++ {
		if body[at] >= 0x80 {
			return fmt.Errorf("the broker refused a subscription with code 0x%02x: check the user's ACL", body[at])
		}
	}
	return nil
}

// roundTrip sends a packet and reads until one of type want arrives, and returns its first byte and body.
// Everything else that it read, such as the messages of a resumed session, is left in l.unread.
func (l *clientConn) roundTrip(packet []byte, want byte) (byte, []byte, error) {
	if err := l.SetDeadline(time.Now().Add(dialTimeout)); err != nil {
		return 0, nil, err
	}
	if _, err := l.Write(packet); err != nil {
		return 0, nil, err
	}
	var in, before []byte
	buf := make([]byte, 4096)
	for {
		head, end := findPacket(in)
		switch {
		case end < 0:
			return 0, nil, errMalformed
		case end > 0 && in[0]>>4 == want:
			l.unread = append(before, in[end:]...)
			return in[0], in[head:end], l.SetDeadline(time.Time{})
		case end > 0 && in[0]>>4 == packetDisconnect:
			return 0, nil, fmt.Errorf("the broker disconnected: % x", in[head:end])
		case end > 0:
			before = append(before, in[:end]...)
			in = in[end:]
			continue
		}
		n, err := l.Read(buf)
		in = append(in, buf[:n]...)
		if errors.Is(err, io.EOF) {
			return 0, nil, fmt.Errorf("the broker closed the connection without responding: %w", io.ErrUnexpectedEOF)
		}
		if err != nil {
			return 0, nil, err
		}
	}
}

// propertySizes maps the ID of each numeric CONNACK property to the size of its value in bytes. The other
// properties are one length-prefixed string, or two for a user property.
var propertySizes = map[byte]int{0x24: 1, 0x25: 1, 0x28: 1, 0x29: 1, 0x2a: 1, 0x13: 2, 0x21: 2, 0x22: 2, 0x11: 4, 0x27: 4}

// parseReceiveMaximum returns the Receive Maximum in the properties of a CONNACK, or 65535 if it is absent.
func parseReceiveMaximum(props []byte) int {
	n, at := parseVarint(props)
	props = props[at:min(at+n, len(props))]
	for len(props) > 0 {
		id, size := props[0], 1+propertySizes[props[0]]
		if id == 0x21 && len(props) >= size {
			return max(1, int(binary.BigEndian.Uint16(props[1:])))
		}
		strings := 0
		switch {
		case id == 0x26:
			strings = 2
		case size == 1:
			strings = 1
		}
		for range strings {
			if len(props) < size+2 {
				return 65535
			}
			size += 2 + int(binary.BigEndian.Uint16(props[size:]))
		}
		props = props[min(size, len(props)):]
	}
	return 65535
}

// forEach calls f for 0 to n-1 on up to parallel goroutines, waits for them and returns the first error.
// An error cancels the context of the other calls and stops further ones.
func forEach(ctx context.Context, n, parallel int, f func(ctx context.Context, i int) error) error {
	group, calls := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for i := 0; i < n && calls.Err() == nil; i++ {
		group.Go(func() error { return f(calls, i) })
	}
	if group.Wait() != nil {
		return context.Cause(calls)
	}
	return context.Cause(ctx)
}

// pingLoop periodically sends PINGREQ on all connections until ctx is cancelled. It needs no lock, because
// concurrent writes to a connection do not interleave.
func pingLoop(ctx context.Context, conns func(yield func(*clientConn) bool)) {
	tick := time.Tick(keepAliveSeconds * time.Second / 3)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		for l := range conns {
			l.Write([]byte{packetPingreq << 4, 0}) // the reader reports a broken connection
		}
	}
}
