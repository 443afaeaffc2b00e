package sockets

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// withSocket calls f with the file descriptor underneath conn, if there is one and it is open.
func withSocket(conn net.Conn, f func(fd int)) {
	if s, ok := underlying(conn).(syscall.Conn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { f(int(fd)) }) // It fails only after Close.
		}
	}
}

func sendStateOf(conn net.Conn) (s sendState, known bool) {
	withSocket(conn, func(fd int) {
		// The size of the queue needs a call of its own. An acknowledgement between the calls would falsify the sum.
		const tries = 8
		for range tries {
			queued := sendQueueBytes(uintptr(fd))
			info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
			if known = err == nil; !known {
				return
			}
			after := sendQueueBytes(uintptr(fd))
			s = sendState{written: info.Bytes_acked + uint64(after), acked: info.Bytes_acked, unanswered: info.Retransmits > 0 || info.Probes > 0}
			if s.sent = s.written - min(uint64(info.Notsent_bytes), uint64(after)); after == queued {
				return
			}
		}
	})
	return s, known
}

// setResetOnClose sets whether closing the socket discards the data that its peer has not acknowledged.
func setResetOnClose(conn net.Conn, on bool) {
	var linger unix.Linger
	if on {
		linger.Onoff = 1
	}
	withSocket(conn, func(fd int) {
		_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &linger) // It cannot fail on an open TCP socket.
	})
}
