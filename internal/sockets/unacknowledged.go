package sockets

import (
	"net"
	"syscall"
)

// Unacknowledged returns how many of the bytes written to conn have not yet reached the peer's machine, or 0 if the
// system does not say. conn may be a TLS connection.
func Unacknowledged(conn net.Conn) (bytes int) {
	switch c := conn.(type) {
	case interface{ Unacknowledged() int }:
		return c.Unacknowledged()
	case interface{ NetConn() net.Conn }:
		return Unacknowledged(c.NetConn())
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { bytes = sendQueueBytes(fd) }) // It fails only after Close.
		}
	}
	return bytes
}
