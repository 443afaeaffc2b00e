package broker

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// hasUnreadData reports whether the socket underneath conn has data or EOF to read, and whether that is
// known.
func hasUnreadData(conn net.Conn) (more, known bool) {
	known = sockets.Control(conn, func(fd int) {
		var one [1]byte
		_, _, err := syscall.Recvfrom(fd, one[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		more = err != syscall.EAGAIN //nolint:errorlint // a bare errno
	})
	return more, known
}

// tcpStateOf reads TCP_INFO from the socket underneath conn. It does not block.
func tcpStateOf(conn net.Conn) (s tcpState, known bool) {
	sockets.Control(conn, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			s = tcpState{acked: info.Bytes_acked, unsent: info.Notsent_bytes > 0, idle: time.Duration(info.Last_data_recv) * time.Millisecond}
			s.peerClosed, known = info.State != unix.BPF_TCP_ESTABLISHED, true
		}
		if s.peerClosed {
			n, _ := unix.IoctlGetInt(fd, unix.SIOCINQ) // on failure, nothing can be read either
			s.unread = n > 0
		}
	})
	return s, known
}

// isSendBufferEmpty reports whether the peer is known to have acknowledged all that was written to conn.
func isSendBufferEmpty(conn net.Conn) (empty bool) {
	sockets.Control(conn, func(fd int) {
		n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		empty = err == nil && n == 0
	})
	return empty
}

// setUserTimeout sets for how long the kernel retransmits unacknowledged data.
func setUserTimeout(conn net.Conn, d time.Duration) {
	sockets.Control(conn, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds())) // on failure the default stays
	})
}
