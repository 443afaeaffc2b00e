//go:build linux

package harness

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// MeshProxy is a proxy before every node's mesh port, by which links between nodes
// can be cut without root. Which node dials it finds in /proc, by the process
// that has the other end, so that each direction of each pair is a link of its
// own; what is no node (mqcluster join) is never cut.
//
// A cut link loses no connection: like a cable that is out, it carries nothing,
// until it is healed or one side gives up. New connections are accepted, as by a
// kernel whose process hangs, and carry nothing either.
type MeshProxy struct {
	t         *testing.T
	listeners []net.Listener
	nodes     []*Node
	delay     atomic.Pointer[func(s *MeshStream, request bool, size int)]

	mu      sync.Mutex
	cut     map[Link]bool
	carried map[Link]int64 // bytes
	changed chan struct{}  // closed and replaced when cut changes
	conns   map[net.Conn]bool
	closed  bool
	wg      sync.WaitGroup
}

// MeshStream is what the proxy knows of one encrypted connection.
type MeshStream struct {
	Link // from the node that dialled

	mu       sync.Mutex
	hello    string // the TLS ClientHello names the protocol in clear text
	turns    int    // requests that followed an answer
	answered bool
}

func (s *MeshStream) note(request bool, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hello == "" {
		s.hello = string(data)
	}
	if request && s.answered {
		s.turns++
	}
	s.answered = !request
}

func (s *MeshStream) Speaks(proto string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Contains(s.hello, proto)
}

// Greeted reports whether the TLS handshake and the greeting are over.
func (s *MeshStream) Greeted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.turns > 1
}

// Delay calls f before anything is carried. While f blocks, one direction of one connection waits.
func (w *MeshProxy) Delay(f func(s *MeshStream, request bool, size int)) { w.delay.Store(&f) }

func newMeshProxy(t *testing.T) *MeshProxy {
	w := &MeshProxy{t: t, cut: map[Link]bool{}, carried: map[Link]int64{}, changed: make(chan struct{}), conns: map[net.Conn]bool{}}
	t.Cleanup(w.close)
	return w
}

// before starts the proxy of a node and returns its address.
func (w *MeshProxy) before(n *Node) string {
	w.t.Helper()
	l := setup.FreeListener(w.t)
	w.listeners, w.nodes = append(w.listeners, l), append(w.nodes, n)
	w.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if !w.own(conn) {
				return
			}
			w.wg.Go(func() { w.serve(conn, n) })
		}
	})
	return l.Addr().String()
}

func (w *MeshProxy) setCut(l Link, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[l] = cut
	close(w.changed)
	w.changed = make(chan struct{})
}

func (w *MeshProxy) count(l Link, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.carried[l] += int64(bytes)
}

// Carried is how many bytes went over each link so far, and which are cut.
func (w *MeshProxy) Carried() (bytes map[Link]int64, cut map[Link]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.carried), maps.Clone(w.cut)
}

// open waits until a link is whole; false means that the test is over.
func (w *MeshProxy) open(l Link) bool {
	for {
		w.mu.Lock()
		cut, changed, closed := w.cut[l], w.changed, w.closed
		w.mu.Unlock()
		if closed || !cut {
			return !closed
		}
		<-changed
	}
}

// own notes a connection, to be closed with the proxy.
func (w *MeshProxy) own(c net.Conn) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		c.Close()
		return false
	}
	w.conns[c] = true
	return true
}

func (w *MeshProxy) drop(c net.Conn) {
	c.Close()
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.conns, c)
}

// serve carries what is said between a dialling node and n.
func (w *MeshProxy) serve(in net.Conn, n *Node) {
	defer w.drop(in)
	from := w.dialler(in)
	if !w.open(Link{from, n.ID}) {
		return
	}
	out, err := net.Dial("tcp", n.Mesh)
	if err != nil || !w.own(out) {
		return
	}
	defer w.drop(out)
	var both sync.WaitGroup
	s := &MeshStream{Link: Link{from, n.ID}}
	both.Go(func() { w.carry(out, in, s.Link, s) })
	both.Go(func() { w.carry(in, out, Link{n.ID, from}, s) })
	both.Wait()
}

// carry copies one direction, as long as and whenever the link is whole. The end
// of the connection travels the link as well.
func (w *MeshProxy) carry(to, from net.Conn, l Link, s *MeshStream) {
	buf := make([]byte, 64<<10)
	for {
		k, err := from.Read(buf)
		s.note(l == s.Link, buf[:k])
		if delay := w.delay.Load(); delay != nil {
			(*delay)(s, l == s.Link, k)
		}
		if !w.open(l) {
			return
		}
		if k > 0 {
			w.count(l, k)
			if _, werr := to.Write(buf[:k]); werr != nil {
				err = errors.Join(err, werr)
			}
		}
		if err != nil {
			if errors.Is(err, io.EOF) {
				_ = to.(*net.TCPConn).CloseWrite() // the other direction may go on
				return
			}
			to.Close()
			from.Close()
			return
		}
	}
}

// dialler is the id of the node whose process has the other end, "" if none has.
func (w *MeshProxy) dialler(conn net.Conn) string {
	inode, err := SocketInode(conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr))
	if err != nil {
		w.t.Errorf("find the process that dialled: %v", err)
	}
	if inode == 0 {
		return ""
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	for _, n := range w.nodes {
		pid := n.PID()
		if pid == 0 {
			continue
		}
		fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		if err != nil {
			continue
		}
		for _, fd := range fds {
			if target, err := os.Readlink(fd); err == nil && target == socket {
				return n.ID
			}
		}
	}
	return ""
}

func (w *MeshProxy) close() {
	for _, l := range w.listeners {
		l.Close()
	}
	w.mu.Lock()
	w.closed = true
	for c := range w.conns {
		c.Close()
	}
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	w.wg.Wait()
}
