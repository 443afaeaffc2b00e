//go:build linux

package dashboard

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// device is a client with as much of MQTT 3.1.1 as this test needs.
type device struct {
	conn net.Conn
	mu   sync.Mutex
}

func text(s string) []byte { return append(binary.BigEndian.AppendUint16(nil, uint16(len(s))), s...) }

func packet(kind byte, body ...[]byte) []byte {
	n := 0
	for _, b := range body {
		n += len(b)
	}
	out := []byte{kind}
	for rest := n; ; {
		b := byte(rest % 128)
		if rest /= 128; rest > 0 {
			b |= 128
		}
		out = append(out, b)
		if rest == 0 {
			break
		}
	}
	for _, b := range body {
		out = append(out, b...)
	}
	return out
}

// dialMQTT returns when the node has accepted the client. An empty user is anonymous.
func dialMQTT(address, id, user, password string, clean bool) (net.Conn, error) {
	conn, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		return nil, err
	}
	flags, names := byte(0), text(id)
	if clean {
		flags = 2
	}
	if user != "" {
		flags, names = flags|0xc0, append(append(names, text(user)...), text(password)...)
	}
	_ = conn.SetDeadline(time.Now().Add(patience))
	_, err = conn.Write(packet(0x10, text("MQTT"), []byte{4, flags, 0, 0}, names))
	connack := make([]byte, 4)
	if _, readErr := io.ReadFull(conn, connack); err != nil || readErr != nil || connack[0] != 0x20 || connack[3] != 0 {
		return nil, errors.Join(fmt.Errorf("CONNACK %x", connack), err, readErr, conn.Close())
	}
	_ = conn.SetDeadline(time.Time{})
	return conn, nil
}

// connect connects an anonymous client that discards what it receives.
func connect(address, id string, clean bool) (*device, error) {
	conn, err := dialMQTT(address, id, "", "", clean)
	if err != nil {
		return nil, err
	}
	go func() { _, _ = io.Copy(io.Discard, bufio.NewReader(conn)) }()
	return &device{conn: conn}, nil
}

// publish sends a message of QoS 0.
func (d *device) publish(topic, payload string, retain bool) error {
	kind := byte(0x30)
	if retain {
		kind |= 1
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.conn.Write(packet(kind, text(topic), []byte(payload)))
	return err
}

func (d *device) subscribe(filter string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.conn.Write(packet(0x82, []byte{0, 1}, text(filter), []byte{1}))
	return err
}

// devices connects many clients, spread over the nodes; they stay until the test ends.
func (c *cluster) devices(n int) []*device {
	c.t.Helper()
	all := make([]*device, n)
	errs := make(chan error, n)
	room := make(chan struct{}, 64)
	for i := range n {
		room <- struct{}{}
		go func() {
			defer func() { <-room }()
			var err error
			all[i], err = connect(c.nodes[i%3].Clients, fmt.Sprintf("dev-%05d", i), i%4 != 0)
			errs <- err
		}()
	}
	for range n {
		setup.Must(c.t, <-errs)
	}
	c.t.Cleanup(func() {
		for _, d := range all {
			_ = d.conn.Close()
		}
	})
	return all
}

// connect connects a client to the first node until the test ends.
func (c *cluster) connect(id string, clean bool) *device {
	c.t.Helper()
	d, err := connect(c.nodes[0].Clients, id, clean)
	setup.Must(c.t, err)
	c.t.Cleanup(func() { _ = d.conn.Close() })
	return d
}
