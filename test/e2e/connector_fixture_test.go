//go:build linux

package e2e

import (
	"context"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// startMosquitto runs Debian's with a listener for everybody, and more lines.
func startMosquitto(t *testing.T, more string) *realMosquitto {
	t.Helper()
	harness.Need(t, "mosquitto")
	m := &realMosquitto{t: t, dir: t.TempDir(), address: harness.FreeAddress(t)}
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
