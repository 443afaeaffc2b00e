package quiet

import "net"

// Conn returns c as a Socket if it is a TCP connection, and otherwise as it is.
func Conn(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		return NewSocket(tcp)
	}
	return c
}
