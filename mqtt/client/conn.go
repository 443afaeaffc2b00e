// Package client implements the client side of MQTT 3.1.1 and 5, with which a node talks to another broker or
// to its own. It keeps no session state, and the caller chooses the packet IDs.
package client

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Conn is a connection to a broker. One goroutine reads; any may write.
type Conn struct {
	Version byte

	conn    net.Conn
	in      *bufio.Reader
	timeout time.Duration // for each read and write on conn; 0 means none
	writeMu sync.Mutex
}

const (
	bufSize = 64 << 10
	// maxFrame exceeds the largest message that a node can be configured to accept. A larger packet is cut to
	// truncatedFrame bytes, which include its topic and packet ID.
	maxFrame       = 17 << 20
	truncatedFrame = 256 << 10
)

// ErrTruncated is returned together with the first part of an oversized packet. The connection remains usable.
var ErrTruncated = errors.New("the message is larger than 17 MiB and was truncated")

// New wraps conn for the given MQTT protocol version. It sends nothing; call Connect next.
func New(conn net.Conn, version byte) *Conn {
	c := &Conn{Version: version, conn: conn}
	c.in = bufio.NewReaderSize(deadlineReader{c}, bufSize)
	return c
}

// deadlineReader renews the read deadline before each read, so that a large packet may arrive slowly.
type deadlineReader struct{ *Conn }

func (r deadlineReader) Read(b []byte) (int, error) {
	if r.timeout > 0 {
		if err := r.conn.SetReadDeadline(time.Now().Add(r.timeout)); err != nil {
			return 0, err
		}
	}
	return r.conn.Read(b)
}

// ReadPacket blocks until it has read a packet, and returns it with its fixed header in a new slice.
func (c *Conn) ReadPacket() ([]byte, error) {
	first, err := c.in.ReadByte()
	if err != nil {
		return nil, err
	}
	size, err := binary.ReadUvarint(c.in)
	if err != nil {
		return nil, err
	}
	if size > codec.MaxPacket {
		return nil, errNotMQTT
	}
	keep := size
	if size > maxFrame {
		keep = truncatedFrame
	}
	head := binary.AppendUvarint(append(make([]byte, 0, 5+keep), first), keep)
	frame := head[:len(head)+int(keep)]
	if _, err := io.ReadFull(c.in, frame[len(head):]); err != nil {
		return nil, err
	}
	if keep == size {
		return frame, nil
	}
	if _, err := c.in.Discard(int(size - keep)); err != nil {
		return nil, err
	}
	return frame, ErrTruncated
}

// HasPacket reports whether a whole packet is buffered, so that reading it will not block.
func (c *Conn) HasPacket() bool {
	b, _ := c.in.Peek(c.in.Buffered())
	if len(b) < 2 {
		return false
	}
	size, n := binary.Uvarint(b[1:])
	return n > 0 && size <= uint64(len(b)-1-n)
}

// Write sends b, which holds whole encoded packets. Concurrent calls do not interleave.
func (c *Conn) Write(b []byte) error {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	for len(b) > 0 {
		if c.timeout > 0 {
			if err := c.conn.SetWriteDeadline(time.Now().Add(c.timeout)); err != nil {
				return err
			}
		}
		n, err := c.conn.Write(b[:min(len(b), bufSize)])
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// NetConn returns the network connection, for a caller that inspects its socket.
func (c *Conn) NetConn() net.Conn { return c.conn }

// Close closes the network connection without a DISCONNECT, which unblocks reads and writes.
func (c *Conn) Close() error { return c.conn.Close() }

// frameBody returns what follows the fixed header of a whole packet.
func frameBody(frame []byte) []byte {
	_, n := binary.Uvarint(frame[1:])
	return frame[1+n:]
}

// ParseAck parses a PUBACK, PUBREC, PUBREL or PUBCOMP. Unlike codec.ParseAck it accepts any reason code,
// because Mosquitto refuses a large message with a code that the standard defines only for other packets.
func ParseAck(frame []byte) (a codec.AckPacket, err error) {
	b := frameBody(frame)
	if len(b) < 2 || b[0]|b[1] == 0 {
		return a, errNotMQTT
	}
	a.Type, a.PacketID = codec.FrameType(frame), binary.BigEndian.Uint16(b)
	if len(b) > 2 {
		a.Reason = b[2]
	}
	return a, nil
}
