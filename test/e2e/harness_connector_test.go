//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// whole picks the size of a test: the short one, or with E2E_LONG the one that the guarantees name.
func whole[T any](short, full T) T {
	if long() {
		return full
	}
	return short
}

// connectorState is what connector show says.
type connectorState struct {
	Node, State, Problem       string
	Backlog, Refused, Unqueued int
}

// file writes one beside the cluster's, and returns its path.
func (c *Cluster) file(name, text string) string {
	c.t.Helper()
	path := filepath.Join(c.files("given"), name)
	setup.Must(c.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// ask runs a verb at a node that is up and reads its JSON.
func (c *Cluster) ask(into any, args ...string) {
	c.t.Helper()
	setup.Must(c.t, json.Unmarshal([]byte(c.Running()[0].CLI(append(args, "-o", "json")...)), into))
}

// setConnector sets one and waits until it runs.
func (c *Cluster) setConnector(name, format string, args ...any) {
	c.t.Helper()
	c.Running()[0].CLI("connector", "set", c.file(name+".yaml", "name: "+name+"\n"+fmt.Sprintf(format, args...)))
	c.owner(name)
}

func (c *Cluster) awaitConnector(name string, is func(connectorState) bool) (s connectorState) {
	c.t.Helper()
	await(c.t, 3*patience, func() bool {
		s = connectorState{}
		c.ask(&s, "connector", "show", name)
		return is(s)
	}, func() string { return fmt.Sprintf("connector %s is %+v", name, s) })
	return s
}

// owner waits until a connector runs and returns its node.
func (c *Cluster) owner(name string) *Node {
	c.t.Helper()
	return c.Node(c.awaitConnector(name, func(s connectorState) bool { return s.State == "running" }).Node)
}

func (c *Cluster) drained(name string) connectorState {
	c.t.Helper()
	return c.awaitConnector(name, func(s connectorState) bool { return s.State == "running" && s.Backlog == 0 })
}

type refusedMessage struct {
	Topic, Reason string
	Payload       []byte
}

func (c *Cluster) refused(name string) (all []refusedMessage) {
	c.t.Helper()
	c.ask(&all, "connector", "refused", name, "--limit", "10000")
	return all
}

// serverCertificate issues one for 127.0.0.1, for a server beside the cluster.
func (c *Cluster) serverCertificate() (certFile, keyFile, caFile string) {
	c.t.Helper()
	dir := c.files("server")
	c.Running()[0].CLI("cert", "issue", "127.0.0.1", "--server", "--force", "--dir", dir)
	return filepath.Join(dir, "127.0.0.1.pem"), filepath.Join(dir, "127.0.0.1.key"), filepath.Join(dir, "ca.pem")
}

// pubMany publishes messages from..to at QoS 1, a hundred at a time, and waits for all PUBACKs.
func (c *Client) pubMany(from, to int, message func(i int) (topic, payload string)) {
	c.t.Helper()
	for from < to {
		var b []byte
		n := min(100, to-from)
		for i := range n {
			topic, payload := message(from + i)
			b = append(b, rawmqtt.Publish{Topic: topic, QoS: 1, ID: uint16(i + 1), Payload: []byte(payload)}.Packet(c.Version)...)
		}
		setup.Must(c.t, c.Send(b))
		for range n {
			if p, err := c.Read(patience); err != nil || p.Type != rawmqtt.PUBACK || p.Reason >= 0x80 {
				c.t.Fatalf("no PUBACK: %v %v", p, err)
			}
		}
		from += n
	}
}

// startMosquitto runs Debian's with a listener for everybody, and more lines.
func startMosquitto(t *testing.T, more string) *realMosquitto {
	t.Helper()
	need(t, "mosquitto")
	m := &realMosquitto{t: t, dir: t.TempDir(), address: freeAddress(t)}
	m.write(filepath.Join(m.dir, "m.conf"), "user root\nallow_anonymous true\nmax_queued_messages 100000\n"+listenerLine(m.address)+more)
	m.start()
	t.Cleanup(func() {
		if m.cmd.ProcessState == nil {
			m.stop()
		}
	})
	return m
}

func listenerLine(address string) string {
	host, port, _ := strings.Cut(address, ":")
	return "listener " + port + " " + host + "\n"
}

// wire leads to a server and can be cut, or made to swallow everything.
type wire struct {
	address string
	// cutAfter, while above 0, is how many more bytes pass before the connection is cut.
	cutAfter atomic.Int64
	cuts     atomic.Int32
	accepted atomic.Int32
	down     atomic.Bool // connections end at once
	hangs    atomic.Bool
	slow     atomic.Bool // at most 6 MB a second pass
	// downAfterCut makes a cut set down.
	downAfterCut atomic.Bool
	// halfOpen keeps the server from noticing that a connection has ended.
	halfOpen atomic.Bool
}

func newWire(t *testing.T, to string) *wire {
	t.Helper()
	l := inprocess.Listen(t)
	w := &wire{address: l.Addr().String()}
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			w.accepted.Add(1)
			far, err := net.DialTimeout("tcp", to, time.Second)
			if err != nil {
				_ = near.Close()
				continue
			}
			context.AfterFunc(t.Context(), func() { _ = near.Close() })
			if w.halfOpen.Load() {
				context.AfterFunc(t.Context(), func() { _ = far.Close() })
				wg.Go(func() { w.carry(near, drainedConn{far}) })
				wg.Go(func() { w.carry(drainedConn{far}, near) })
				continue
			}
			wg.Go(func() { w.carry(near, far) })
			wg.Go(func() { w.carry(far, near) })
		}
	})
	return w
}

// drainedConn is a connection that Close leaves open. What arrives afterwards is discarded.
type drainedConn struct{ net.Conn }

func (c drainedConn) Close() error {
	go func() { _, _ = io.Copy(io.Discard, c.Conn) }() // It ends when the server or the test closes the connection.
	return nil
}

func (w *wire) carry(to, from io.ReadWriteCloser) {
	defer to.Close()
	defer from.Close()
	for buf := make([]byte, 32<<10); ; {
		n, err := from.Read(buf)
		if err != nil || w.down.Load() {
			return
		}
		if w.hangs.Load() {
			continue
		}
		if w.slow.Load() {
			time.Sleep(time.Duration(n) * time.Second / (6 << 20))
		}
		if left := w.cutAfter.Add(int64(-n)); left <= 0 && left > int64(-n) {
			_, _ = to.Write(buf[:n+int(left)]) // in the middle of a packet, mostly
			w.cuts.Add(1)
			w.down.CompareAndSwap(false, w.downAfterCut.Load())
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}
