//go:build linux

package harness

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// ErrBulk marks a failure that a node's restart does not explain.
var ErrBulk = errors.New("broker fault")

// BulkConn is an MQTT 5 client for gigabytes: plain TCP, and no allocation for payloads.
type BulkConn struct {
	net.Conn
	in      *bufio.Reader
	out     *bufio.Writer // flushed by Read
	frame   []byte
	Present bool
}

func DialBulk(n *Node, o rawmqtt.Connect) (*BulkConn, error) {
	conn, err := DialTCP(n.T, n.Plain)
	if err != nil {
		return nil, err
	}
	c := &BulkConn{Conn: conn, in: bufio.NewReader(conn), out: bufio.NewWriter(conn)}
	o.KeepAlive = 0
	c.Send(o.Packet())
	ack, err := c.Read()
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("connection refused: %v", ack)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.Present = ack.SessionPresent
	return c, nil
}

// Send leaves its error to the next read.
func (c *BulkConn) Send(parts ...[]byte) {
	_ = c.SetWriteDeadline(time.Now().Add(2 * Patience))
	for _, p := range parts {
		_, _ = c.out.Write(p)
	}
}

// Publish sends a message of QoS 1 whose payload is its number, in 4 bytes, and rest.
func (c *BulkConn) Publish(topic string, number int, rest []byte) {
	head := binary.BigEndian.AppendUint16(rawmqtt.AppendString(nil, topic), uint16(number%65535+1))
	head = binary.BigEndian.AppendUint32(rawmqtt.AppendProperties(head, nil), uint32(number))
	c.Send(rawmqtt.FrameLen(rawmqtt.PUBLISH<<4|2, len(head)+len(rest), head), rest)
}

// Read returns a packet that is valid until the next read. It acknowledges messages.
func (c *BulkConn) Read() (*rawmqtt.Packet, error) {
	p, err := c.readPacket()
	const quotaExceeded = 0x97
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, rawmqtt.ErrMalformed):
		return nil, fmt.Errorf("%w: %w", ErrBulk, err)
	case err != nil:
		return nil, err
	case p.Reason == quotaExceeded, p.Type == rawmqtt.PUBACK && p.Reason >= 0x80:
		return nil, fmt.Errorf("%w: refused: %v", ErrBulk, p)
	case p.Type == rawmqtt.DISCONNECT:
		return nil, fmt.Errorf("disconnected: %v", p)
	case p.Type == rawmqtt.SUBACK && p.Reasons[0] >= 0x80:
		return nil, fmt.Errorf("subscription refused: %v", p)
	case p.Type == rawmqtt.PUBLISH:
		c.Send(rawmqtt.AckPacket(5, rawmqtt.PUBACK, p.ID, 0))
	}
	return p, nil
}

func (c *BulkConn) readPacket() (*rawmqtt.Packet, error) {
	if err := errors.Join(c.SetDeadline(time.Now().Add(2*Patience)), c.out.Flush()); err != nil {
		return nil, err
	}
	first, err := c.in.ReadByte()
	if err != nil {
		return nil, err
	}
	size, err := binary.ReadUvarint(c.in)
	if err != nil {
		return nil, err
	}
	head := binary.AppendUvarint(append(c.frame[:0], first), size)
	c.frame = slices.Grow(head, int(size))[:len(head)+int(size)]
	if _, err := io.ReadFull(c.in, c.frame[len(head):]); err != nil {
		return nil, err
	}
	return rawmqtt.Parse(c.frame, 5)
}

// Skip reads n packets.
func (c *BulkConn) Skip(n int) (err error) {
	for ; n > 0 && err == nil; n-- {
		_, err = c.Read()
	}
	return err
}

func (c *BulkConn) Disconnect() error {
	c.Send(rawmqtt.DisconnectPacket(5, 0))
	return c.out.Flush()
}

// BulkNoise is a source of payloads that do not compress.
type BulkNoise []byte

func NewBulkNoise() BulkNoise {
	b := make(BulkNoise, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// Rest is what follows the number in a payload of size bytes.
func (b BulkNoise) Rest(number, size int) []byte {
	return b[number*1_000_003%(len(b)-size):][:size-4]
}

// LeaveSession makes a persistent session that subscribes to its own name and is away.
func (n *Node) LeaveSession(name string) {
	n.T.Helper()
	c, err := DialBulk(n, Persistent(name, 86400))
	setup.Must(n.T, err)
	defer c.Close()
	c.Send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub(name, 1)))
	setup.Must(n.T, errors.Join(c.Skip(1), c.Disconnect()))
}

// PublishBulk publishes count messages to the topics in turn. All must be accepted.
func (n *Node) PublishBulk(count, size int, topics ...string) {
	n.T.Helper()
	c, err := DialBulk(n, Clean("bulk"))
	setup.Must(n.T, err)
	defer c.Close()
	noise, window := NewBulkNoise(), min(1+(2<<20)/size, 1000)
	for from := 0; from < count; from += window {
		to := min(from+window, count)
		for i := from; i < to; i++ {
			c.Publish(topics[i%len(topics)], i, noise.Rest(i, size))
		}
		if err := c.Skip(to - from); err != nil {
			n.T.Fatalf("after %d of %d messages: %v", from, count, err)
		}
	}
}

// AllocatedBytes is the disk that a directory takes, counting hard links once.
func AllocatedBytes(dir string) (bytes int64) {
	seen := map[uint64]bool{}
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err != nil {
			return nil // deleted meanwhile
		}
		if s := info.Sys().(*syscall.Stat_t); !seen[s.Ino] {
			seen[s.Ino] = true
			bytes += s.Blocks * 512
		}
		return nil
	})
	return bytes
}

// SizeFromEnv reads a positive number that make passes on.
func SizeFromEnv(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s is %q: write a whole number from 1", name, text)
	}
	return n
}
