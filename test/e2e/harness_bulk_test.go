//go:build linux

package e2e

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

// errBulk marks a failure that a node's restart does not explain.
var errBulk = errors.New("broker fault")

// bulkConn is an MQTT 5 client for gigabytes: plain TCP, and no allocation for payloads.
type bulkConn struct {
	net.Conn
	in      *bufio.Reader
	out     *bufio.Writer // flushed by read
	frame   []byte
	present bool
}

func dialBulk(n *Node, o rawmqtt.Connect) (*bulkConn, error) {
	conn, err := dialTCP(n.t, n.Plain)
	if err != nil {
		return nil, err
	}
	c := &bulkConn{Conn: conn, in: bufio.NewReader(conn), out: bufio.NewWriter(conn)}
	o.KeepAlive = 0
	c.send(o.Packet())
	ack, err := c.read()
	if err == nil && ack.Reason != 0 {
		err = fmt.Errorf("connection refused: %v", ack)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.present = ack.SessionPresent
	return c, nil
}

// send leaves its error to the next read.
func (c *bulkConn) send(parts ...[]byte) {
	_ = c.SetWriteDeadline(time.Now().Add(2 * patience))
	for _, p := range parts {
		_, _ = c.out.Write(p)
	}
}

// publish sends a message of QoS 1 whose payload is its number, in 4 bytes, and rest.
func (c *bulkConn) publish(topic string, number int, rest []byte) {
	head := binary.BigEndian.AppendUint16(rawmqtt.AppendString(nil, topic), uint16(number%65535+1))
	head = binary.BigEndian.AppendUint32(rawmqtt.AppendProperties(head, nil), uint32(number))
	c.send(rawmqtt.FrameLen(rawmqtt.PUBLISH<<4|2, len(head)+len(rest), head), rest)
}

// read returns a packet that is valid until the next read. It acknowledges messages.
func (c *bulkConn) read() (*rawmqtt.Packet, error) {
	p, err := c.readPacket()
	const quotaExceeded = 0x97
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, rawmqtt.ErrMalformed):
		return nil, fmt.Errorf("%w: %w", errBulk, err)
	case err != nil:
		return nil, err
	case p.Reason == quotaExceeded, p.Type == rawmqtt.PUBACK && p.Reason >= 0x80:
		return nil, fmt.Errorf("%w: refused: %v", errBulk, p)
	case p.Type == rawmqtt.DISCONNECT:
		return nil, fmt.Errorf("disconnected: %v", p)
	case p.Type == rawmqtt.SUBACK && p.Reasons[0] >= 0x80:
		return nil, fmt.Errorf("subscription refused: %v", p)
	case p.Type == rawmqtt.PUBLISH:
		c.send(rawmqtt.AckPacket(5, rawmqtt.PUBACK, p.ID, 0))
	}
	return p, nil
}

func (c *bulkConn) readPacket() (*rawmqtt.Packet, error) {
	if err := errors.Join(c.SetDeadline(time.Now().Add(2*patience)), c.out.Flush()); err != nil {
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

// skip reads n packets.
func (c *bulkConn) skip(n int) (err error) {
	for ; n > 0 && err == nil; n-- {
		_, err = c.read()
	}
	return err
}

func (c *bulkConn) disconnect() error {
	c.send(rawmqtt.DisconnectPacket(5, 0))
	return c.out.Flush()
}

// bulkNoise is a source of payloads that do not compress.
type bulkNoise []byte

func newBulkNoise() bulkNoise {
	b := make(bulkNoise, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// rest is what follows the number in a payload of size bytes.
func (b bulkNoise) rest(number, size int) []byte {
	return b[number*1_000_003%(len(b)-size):][:size-4]
}

// leaveSession makes a persistent session that subscribes to its own name and is away.
func (n *Node) leaveSession(name string) {
	n.t.Helper()
	c, err := dialBulk(n, persistent(name, 86400))
	setup.Must(n.t, err)
	defer c.Close()
	c.send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub(name, 1)))
	setup.Must(n.t, errors.Join(c.skip(1), c.disconnect()))
}

// publishBulk publishes count messages to the topics in turn. All must be accepted.
func (n *Node) publishBulk(count, size int, topics ...string) {
	n.t.Helper()
	c, err := dialBulk(n, clean("bulk"))
	setup.Must(n.t, err)
	defer c.Close()
	noise, window := newBulkNoise(), min(1+(2<<20)/size, 1000)
	for from := 0; from < count; from += window {
		to := min(from+window, count)
		for i := from; i < to; i++ {
			c.publish(topics[i%len(topics)], i, noise.rest(i, size))
		}
		if err := c.skip(to - from); err != nil {
			n.t.Fatalf("after %d of %d messages: %v", from, count, err)
		}
	}
}

// allocatedBytes is the disk that a directory takes, counting hard links once.
func allocatedBytes(dir string) (bytes int64) {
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

// sizeFromEnv reads a positive number that make passes on.
func sizeFromEnv(t *testing.T, name string, otherwise int) int {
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
