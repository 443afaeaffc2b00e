package sockets

import (
	"net"
	"syscall"
)

// Underlying returns the connection below the TLS and other wrappers of conn, or conn if it has none.
func Underlying(conn net.Conn) net.Conn {
	if c, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return Underlying(c.NetConn())
	}
	return conn
}

// Control calls f with the file descriptor underneath conn, and returns false if there is none or it is closed.
func Control(conn net.Conn, f func(fd int)) bool {
	s, ok := Underlying(conn).(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := s.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) { f(int(fd)) }) == nil
}

// Unacknowledged returns how many of the bytes written to conn have not yet reached the peer's machine, or 0 if the
// system does not say. conn may be a TLS connection.
func Unacknowledged(conn net.Conn) (bytes int) {
	if c, ok := Underlying(conn).(interface{ Unacknowledged() int }); ok {
		return c.Unacknowledged()
	}
	Control(conn, func(fd int) { bytes = sendQueueBytes(fd) })
	return bytes
}
