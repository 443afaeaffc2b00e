//go:build !race

package quiet

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// Socket is a TCP connection that does not announce its system calls to the scheduler. They never
// block: the waiting is done by the runtime's poller, as for any connection. An announced call
// wakes the runtime's monitor thread, which then looks every 20 µs whether it has come back.
type Socket struct {
	*net.TCPConn
	raw syscall.RawConn
}

// NewSocket takes c over.
func NewSocket(c *net.TCPConn) *Socket {
	raw, _ := c.SyscallConn() // it fails for nil only
	return &Socket{c, raw}
}

// What is longer takes the kernel long enough for the scheduler to want the core back.
const (
	longRead  = 64 << 10
	longWrite = 16 << 10
)

// Read implements net.Conn.
func (s *Socket) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > longRead {
		return s.TCPConn.Read(p)
	}
	c := newCall(syscall.SYS_READ, p)
	n, err := s.end(c, "read", s.raw.Read(c.try))
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (s *Socket) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > longWrite {
		return s.TCPConn.Write(p)
	}
	c := newCall(syscall.SYS_WRITE, p)
	return s.end(c, "write", s.raw.Write(c.try))
}

// end returns the outcome of c as package net would.
func (s *Socket) end(c *call, op string, err error) (int, error) {
	n, errno := c.n, c.errno
	*c = call{try: c.try, uses: c.uses}
	calls.Put(c)
	switch {
	case errno != 0:
		err = os.NewSyscallError(op, errno)
	case err == nil:
		return n, nil
	default:
		err = errors.Unwrap(err) // which names a "raw-read"
	}
	return n, &net.OpError{Op: op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: err}
}

// call is a read or a write under way. As a closure it would be allocated each time.
type call struct {
	trap  uintptr
	p     []byte
	n     int
	errno syscall.Errno
	uses  uint8
	try   func(fd uintptr) (done bool)
}

var calls = sync.Pool{New: func() any {
	c := new(call)
	c.try = c.run
	return c
}}

func newCall(trap uintptr, p []byte) *call {
	c := calls.Get().(*call)
	c.trap, c.p = trap, p
	if c.uses++; c.uses%8 == 0 { // often enough to meet each thread at work within milliseconds
		punctual()
	}
	return c
}

func (c *call) run(fd uintptr) (done bool) {
	for {
		n, _, errno := syscall.RawSyscall(c.trap, fd, uintptr(unsafe.Pointer(&c.p[c.n])), uintptr(len(c.p)-c.n)) //nolint:gosec // the rest of p, which is not empty
		switch errno {
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		case 0:
			if c.n += int(n); c.trap == syscall.SYS_READ || c.n == len(c.p) {
				return true
			}
		default:
			c.errno = errno
			return true
		}
	}
}
