//go:build !linux || race

package quiet

import "net"

// Socket is a plain TCP connection here. The race detector learns from package syscall that a
// write comes before its read.
type Socket struct{ *net.TCPConn }

// NewSocket takes c over.
func NewSocket(c *net.TCPConn) *Socket { return &Socket{c} }
